# One helm command, and the first claim binds. With SERVERS=chart, the nodes have nothing of blockrepl before it.
if [ "$servers" = chart ] && ! helm status blockrepl-csi --namespace kube-system &>/dev/null; then
	for node in $(nodes); do is "" on "$node" 'find /etc /run /usr /var/lib -name containerd -prune -o -name "*blockrepl*" -print'; done
	unset node
fi
install_chart
claim data 100Mi
pod first data
patience=600 timed "from the install until a pod runs" ready first
inside first 'echo one >/data/file; sync'
rolled_out
await 120 whole
is 3 of data '.in_sync | length'

say "status names the claim"
admin status --name install/ | grep install/data

[ "$servers" = chart ] || exit 0
say "servers have the name and zone of their nodes"
list=$(admin server list)
echo "$list"
for name in $(nodes); do
	is "$name z${name#node}" ask ".servers[] | select(.server == \"$name\") | .place.host + \" \" + .place.zone"
	grep -q "$name.*zone=z${name#node}" <<<"$list"
done

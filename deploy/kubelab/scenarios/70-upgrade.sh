# Only with SERVERS=chart.
# An upgrade restarts one server at a time under a writer, and none while a volume is degraded.
claim data 100Mi
node=node1 run=$writer pod writer data
ready writer
writes writer
await 120 whole
all=($(nodes))
last=${all[-1]}
process() { on "$1" 'pgrep -P $(pidof blockrepl-agent)'; }
processes() { process node1 && process node2; }

# watch notes each moment at which two servers refuse connections.
watch() {
	local name down
	while sleep 0.3; do
		down=()
		for name in "${all[@]}"; do { : <>"/dev/tcp/$(address "$name")/10812"; } 2>/dev/null || down+=("$name"); done
		[ ${#down[@]} -lt 2 ] || say "${down[*]}"
		[ ${#down[@]} = 0 ] || touch "$state/one-down"
	done >"$state/two-down"
}
rm -f "$state/one-down"
watch &
trap "kill $!" EXIT

say "an upgrade, while the server of $last is down"
before=$(processes)
stop_server KILL "$last"
await 60 is degraded of data .state
level=debug
! helm get values blockrepl-csi --namespace kube-system | grep -q debug || level=info
install_chart --set servers.logLevel=$level
# Kubernetes may begin with the pod of the stopped server, which would leave nothing for an agent to hold back.
ending() { kubectl -n kube-system get pod -l app.kubernetes.io/component=server -o json | jq -er '.items[] | select(.metadata.deletionTimestamp) | .spec.nodeName'; }
await 60 ending
[ "$(ending)" != "$last" ] || kubectl -n kube-system delete "$(ours server node2)" --wait=false >/dev/null
sleep 30
is "$before" processes
start_server "$last"
timed "the upgrade" rolled_out
for name in node1 node2; do not grep -qx "$(process $name)" <<<"$before"; done
writes writer
await 120 whole
test -e "$state/one-down"
is "" cat "$state/two-down"

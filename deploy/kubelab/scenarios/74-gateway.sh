# A pod on each node writes to a ReadWriteMany file system and holds a lock, while the gateway's node dies, is drained and is
# upgraded. The pods must see no error, keep their locks, and pause for at most 20 seconds, plus the lease if a node is dead.
all=($(nodes))
trap 'kubectl uncordon "${all[@]}" >/dev/null' EXIT
# Each round writes through the locked descriptor, which fails once the lock is lost, and opens, writes and verifies a file.
# While /tmp/idle exists, the pod only holds its lock.
sharer='exec 3>>/data/$HOSTNAME.lock; flock 3; n=0; while :; do n=$((n + 1)); if [ ! -e /tmp/idle ]; then echo $n | dd conv=fsync status=none >&3;
 echo $n | dd of=/data/$HOSTNAME conv=fsync status=none; read got </data/$HOSTNAME; [ $got = $n ]; fi; read t _ </proc/uptime; echo $t; sleep 1; done'
# The pods request CPU, so that the scenario measures the share and not a busy node. In this lab, a pod without a request
# pauses for seconds while other pods start on its node, even if it does not touch the volume.
mount_and_cpu='volumeMounts: [{name: v, mountPath: /data}], resources: {requests: {cpu: 300m}}'
declare -A lines
# join NODE...: their pods have their names.
join() {
	local name
	for name; do node=$name run=$sharer use=$mount_and_cpu pod_image=$image pod "$name" files; done # busybox lacks flock
	ready "$@"
	for name; do seen=1; writes "$name"; lines[$name]=$seen; done
}
# unharmed NODE...: their pods write, hold their locks, and have not paused for too long since the last call.
unharmed() {
	local name other
	for name; do
		seen=${lines[$name]}
		pause_max=$((20 + ${awaited:-0})) writes "$name"
		lines[$name]=$seen
		for other; do
			[ "$other" != "$name" ] || continue
			inside "$other" "! flock -n /data/$name.lock true" || { show_locks; fail "pod $other is not refused the lock of pod $name"; }
			# The pod's other file is empty for a moment in each round.
			inside "$other" "test \$(tail -n 1 /data/$name.lock) -ge $seen" || fail "pod $other does not see round $seen of pod $name"
		done
	done
}
# show_locks: the pods, and each node's locks and delegations, which are gone once the scenario has ended.
show_locks() {
	local name
	kubectl get pods -o wide || true
	for name in "${all[@]}"; do
		echo "$name:"
		on "$name" 'cat /proc/locks; dmesg | grep -i nfs | tail -n 20' || true
	done
}
others() { printf '%s\n' "${all[@]}" | grep -vx "$1"; }
# mount_is_refused NODE: a mount by hand, without the proof that the driver gives.
mount_is_refused() {
	local service
	service=$(command kubectl -n blockrepl-shares get "service/share-$(share files .serial)" -o jsonpath='addr={.spec.clusterIP},port={.spec.ports[0].port}')
	on "$1" "dmesg --clear; ! timeout -s KILL 60 mount -i -t nfs4 -o vers=4.2,$service share:/ /mnt && dmesg | grep 'requires stronger authentication'"
}

class brief-lease 'lease: 10s'
class=brief-lease access=ReadWriteMany claim files 100Mi
timed "the first pod writes" join node1
say "a node without a pod cannot mount the share"
mount_is_refused node2
join $(others node1)
is "${all[*]}" share files '.initiators | join(" ")'
await 120 whole

# node1 runs the most pods of the chart, so the slow lab does better without its death.
victim=${all[-1]}
[ "$servers" = hosts ] || [ "$(master files)" = "$victim" ] || at "$victim" volume promote "$(volume files)"
[ "$(gateway files)" = "$victim" ] || admin share move "$(volume files)" "csi-$victim"
unharmed "${all[@]}"
say "$victim dies with the gateway"
is "$victim" gateway files
on "$victim" sync -f /var/lib/cni # containerd cannot delete a pod whose network file a power cut has emptied
# Keep a third node idle until node1 writes again, because the new gateway opens no file until all nodes have noticed it.
idle=$(others "$victim" | sed -n 2p)
[ -z "$idle" ] || { inside "$idle" 'touch /tmp/idle'; unharmed "$idle"; }
power_off "$victim"
awaited=10 unharmed node1
[ -z "$idle" ] || inside "$idle" 'rm /tmp/idle'
awaited=10 unharmed $(others "$victim")
kubectl delete pod "$victim" --wait=false >/dev/null
power_on "$victim"
kubectl wait --for delete --timeout 5m "pod/$victim" >/dev/null
await 600 whole
rolled_out
join "$victim"

# The status may name no gateway while the master of the volume moves.
victim=$(gateway files) || victim=$(await 30 gateway files && gateway files)
say "$victim is drained"
# Servers from packages do not learn of a node's cordon.
[ "$servers" = chart ] || admin server cordon "$(share files '.gateway as $g | .gateways[] | select(.name == $g) | .server')"
kubectl drain "$victim" --ignore-daemonsets --delete-emptydir-data --force --timeout 5m >/dev/null
moved() { [[ $(gateway files) =~ ^node && $(gateway files) != "$victim" ]]; }
await 60 moved
unharmed $(others "$victim")
kubectl uncordon "$victim" >/dev/null
[ "$servers" = chart ] || admin server uncordon "$(ask '.servers[] | select(.cordoned) | .server')"
join "$victim"

say "the servers and the driver are upgraded"
since=$(share files .since)
level=debug
! helm get values blockrepl-csi --namespace kube-system | grep -q debug || level=info
upgrade --set servers.logLevel=$level
kubectl -n kube-system rollout restart daemonset/blockrepl-csi-node >/dev/null
timed "the upgrade" rolled_out
unharmed "${all[@]}"
not is "$since" share files .since

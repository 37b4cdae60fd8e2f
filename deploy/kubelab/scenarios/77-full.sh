# Only with SERVERS=chart.
# On a node that runs its maximum number of pods, another pod takes the place of the restarted server. A budget protects
# that pod, so Kubernetes evicts a writer, which cannot stop without the server and the driver. The controller must delete
# the pod that took the place, and the node's other writer must go on.
claim data 100Mi
claim other 100Mi
evictable() { node=node1 grace=1800 run="trap exit TERM; $writer" pod evicted data && ready evicted; }
node=node1 run=$writer pod writer other
# The controller may delete this pod too, but must choose the one that came later.
kubectl run bystander --image localhost/busybox:lab --overrides '{"spec": {"nodeName": "node1", "terminationGracePeriodSeconds": 1}}' -- sleep infinity >/dev/null
evictable
ready writer bystander
kubectl label pod writer bystander protected=yes >/dev/null
kubectl create poddisruptionbudget protected --selector protected=yes --min-available 3 >/dev/null
writes writer
await 120 whole

# The number of pods must be final: the pods of earlier scenarios are gone, and the guards have come.
# So do not play other scenarios before this one with KEEP=1.
namespaces() { command kubectl get pods -A --field-selector spec.nodeName=node1 --no-headers | awk '{ print $1 }' | sort -u | xargs; }
running() { command kubectl get pods "$@" --field-selector spec.nodeName=node1,status.phase=Running -o name | wc -l; }
await 300 is "blockrepl-guards full kube-system" namespaces
await 120 is 2 running -n blockrepl-guards
max_pods() {
	on node1 "sed -i /^maxPods/d /etc/kubernetes/kubelet.yaml; echo maxPods: $1 >>/etc/kubernetes/kubelet.yaml; systemctl restart kubelet"
	await 180 is "$1" field node/node1 .status.allocatable.pods
}
trap 'kubectl -n kube-system get pods -o wide; max_pods 110; rolled_out' EXIT
max_pods "$(running -A)"

nominated() { kubectl -n kube-system get pods -l "app.kubernetes.io/component=$1" --field-selector spec.nodeName= -o jsonpath='{.items[*].status.nominatedNodeName}'; }
deletions() {
	kubectl -n kube-system logs -l app.kubernetes.io/component=controller -c driver --tail -1 --since-time "$1" |
		sed -n 's/.*deleted a pod to make room.* pod=\([^ ]*\) .* for=\(.*\)-[a-z0-9]*$/\1 for \2/p' | sort -u
}

# restart DAEMONSET COMPONENT...: restarts those on node1, one after the other. A pod must be deleted for that DaemonSet's.
restart() {
	local component since
	# The taker's volume is staged already, so the taker would start and hang if the driver published it without the server.
	node=node1 run=$writer pod taker other
	kubectl label pod taker protected=yes >/dev/null
	await 120 is 3 field poddisruptionbudget/protected .status.expectedPods
	rolled_out
	since=$(date -u +%FT%TZ)
	for component in "${@:2}"; do
		kubectl -n kube-system delete "$(ours "$component" node1)" --wait=false >/dev/null
		await 120 is node1 nominated "$component"
	done
	timed "back on the node: ${*:2}" rolled_out
	is "full/taker for $1" deletions "$since"
	await 180 is "bystander writer" field pods '.items[*].metadata.name'
	writes writer
	await 120 whole
}

restart blockrepl-server server
kubectl get events --field-selector reason=MakeRoom,involvedObject.name=taker | grep "to make room on the node node1"
# As in an upgrade, the driver restarts too. The waiting server then takes the driver's place, and the driver must wait.
evictable
restart blockrepl-csi-node server node

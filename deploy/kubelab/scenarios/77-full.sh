# Only with SERVERS=chart.
# On a node that runs its maximum number of pods, another pod takes the place of the restarted server. A budget protects
# that pod, so Kubernetes evicts a writer, which cannot stop without the server and the driver. The waiting pod must get an
# event, and once the operator has deleted the pod that took the place, the node's other writer must go on.
claim data 100Mi
claim other 100Mi
evictable() { node=node1 grace=1800 run="trap exit TERM; $writer" pod evicted data && ready evicted; }
node=node1 run=$writer pod writer other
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
# advised DAEMONSET: a pod of it that waits now has the event.
advised() {
	local pod
	pod=$(kubectl -n kube-system get pods --field-selector spec.nodeName= -o name | sed -n "s|^pod/\($1-.*\)|\1|p")
	kubectl -n kube-system get events --field-selector "reason=NodeFull,involvedObject.name=$pod" -o jsonpath='{.items[*].message}' | grep -q "the node node1 is full"
}

# restart DAEMONSET COMPONENT...: restarts those on node1, one after the other. That DaemonSet's pod must then wait.
restart() {
	local component
	# The taker's volume is staged already, so the taker would start and hang if the driver published it without the server.
	node=node1 run=$writer pod taker other
	kubectl label pod taker protected=yes >/dev/null
	await 120 is 3 field poddisruptionbudget/protected .status.expectedPods
	rolled_out
	for component in "${@:2}"; do
		kubectl -n kube-system delete "$(ours "$component" node1)" --wait=false >/dev/null
		await 120 is node1 nominated "$component"
	done
	await 300 advised "$1"
	is "" field pod/taker .metadata.deletionTimestamp
	kubectl delete pod taker --wait=false >/dev/null
	timed "back on the node: ${*:2}" rolled_out
	await 180 is "bystander writer" field pods '.items[*].metadata.name'
	writes writer
	await 120 whole
}

restart blockrepl-server server
# As in an upgrade, the driver restarts too. The waiting server then takes the driver's place, and the driver must wait.
evictable
restart blockrepl-csi-node server node

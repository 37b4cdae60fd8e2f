# Only with SERVERS=chart.
# The chart and image of 0.6.0 are upgraded under a writer, and rolled back.
timed "an empty cluster is up" lose_cluster
kubectl create namespace "$NAMESPACE" >/dev/null
helm install blockrepl-csi "$cache/previous/deploy/csi/chart" --namespace kube-system --set image=localhost/previous:lab,snapshots=true,groupSnapshots=true >/dev/null
rolled_out
await 120 kubectl get serviceaccount default
claim data 100Mi
node=node1 run=$writer pod writer data
ready writer
writes writer
# guards counts the running pods of drain guards, and their budgets.
guards() { echo "$(kubectl -n blockrepl-guards get pods --field-selector status.phase=Running -o name | wc -l) $(kubectl -n blockrepl-guards get pdb -o name | wc -l)"; }
# runs TRUE|FALSE: checks whether all servers run 0.6.0, that each has its drain guard, and that the writer writes.
runs() {
	await 120 whole
	is "[$1]" ask '[.servers[].version | startswith("0.6.0")] | unique | tojson'
	await 180 is "6 3" guards
	writes writer
}
runs true

upgrade --set "image=$image"
timed "the upgrade" rolled_out
runs false
timed "the older claim is recorded" await 120 driver claims "$NAMESPACE/data"

rollback
timed "the rollback" rolled_out
runs true

upgrade --set "image=$image"
timed "the second upgrade" rolled_out
runs false
say "every confirmed write is there"
confirmed=$(kubectl logs writer)
kubectl delete pod writer >/dev/null
node=node2 pod reader data
ready reader
is "$confirmed" inside reader "head -n $(wc -l <<<"$confirmed") /data/log"

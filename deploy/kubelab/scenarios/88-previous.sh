# Only with SERVERS=chart.
# The chart and image of 0.7.0 are upgraded under a writer, rolled back before the last server, and upgraded for good.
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
old_servers() { ask '[.servers[] | select(.version | startswith("0.7.0")) | .server] | sort | join(" ")'; }
# runs SERVER...: checks that just these run 0.7.0, that each server has its drain guard, and that the writer writes.
runs() {
	await 120 whole
	is "$*" old_servers
	await 180 is "6 3" guards
	writes writer
}
runs node1 node2 node3

# Once all servers are upgraded, 0.7.0 refuses their data. So this copy of the chart replaces only the servers' pods that
# the scenario deletes.
cp -rT "$repo/deploy/csi/chart" "$state/stepwise"
sed -i 's/type: RollingUpdate/type: OnDelete/' "$state/stepwise/templates/servers.yaml"
chart_dir=$state/stepwise upgrade --set "image=$image"
kubectl -n kube-system rollout status --timeout 10m daemonset/blockrepl-csi-node deployment/blockrepl-csi-controller >/dev/null
kubectl -n kube-system delete --timeout 10m "$(ours server node1)" >/dev/null
await 300 is "node2 node3" old_servers
kubectl -n kube-system delete --timeout 10m "$(ours server node2)" >/dev/null
await 300 is node3 old_servers
runs node3

rollback
timed "the rollback" rolled_out
runs node1 node2 node3

upgrade --set "image=$image"
timed "the upgrade" rolled_out
runs
timed "the older claim is recorded" await 120 driver claims "$NAMESPACE/data"
say "every confirmed write is there"
confirmed=$(kubectl logs writer)
kubectl delete pod writer >/dev/null
node=node2 pod reader data
ready reader
is "$confirmed" inside reader "head -n $(wc -l <<<"$confirmed") /data/log"

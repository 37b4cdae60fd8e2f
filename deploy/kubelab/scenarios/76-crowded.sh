# Only with SERVERS=chart.
# An upgrade raises the servers' CPU request beyond the room on a node. Kubernetes evicts a writer there, which cannot stop
# without the server. The server must start anyway and get its whole request, and the node's other writer must go on.
claim data 100Mi
claim other 100Mi
# Like a database, the evicted pod has a long grace period, and stops as soon as its write has ended.
node=node1 grace=1800 run="trap exit TERM; $writer" use='volumeMounts: [{name: v, mountPath: /data}], resources: {requests: {cpu: 600m}}' pod large data
node=node1 run=$writer pod writer other
ready large writer
writes writer
await 120 whole
since=$(date -u +%FT%TZ)
upgrade --set servers.resources.requests.cpu=500m
trap 'kubectl -n kube-system get pods -o wide; rollback; rolled_out' EXIT
timed "the upgrade" rolled_out
# If no controller has logged this, the evicted pod has stopped by itself, and the scenario has tested nothing.
kubectl -n kube-system logs -l app.kubernetes.io/component=controller -c driver --tail -1 --since-time "$since" | grep "lowered the requests.*node=node1"
await 120 is "" kubectl get pod large -o name --ignore-not-found
granted() { kubectl -n kube-system get "$(ours server node1)" -o json | jq -r '.status.containerStatuses[0].resources.requests | .cpu + " " + .memory'; }
await 120 is "500m 128Mi" granted
writes writer
await 120 whole

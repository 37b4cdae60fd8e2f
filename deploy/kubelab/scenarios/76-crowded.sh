# Only with SERVERS=chart.
# An upgrade raises the servers' CPU request beyond the room on a node. Kubernetes evicts a writer there, which cannot stop
# without the server. The server's pod must get an event, and after the rollback that the event advises, the node's other
# writer must go on.
claim data 100Mi
claim other 100Mi
# Like a database, the evicted pod has a long grace period, and stops as soon as its write has ended.
node=node1 grace=1800 run="trap exit TERM; $writer" use='volumeMounts: [{name: v, mountPath: /data}], resources: {requests: {cpu: 600m}}' pod large data
node=node1 run=$writer pod writer other
ready large writer
writes writer
await 120 whole
upgrade --set servers.resources.requests.cpu=500m
trap 'kubectl -n kube-system get pods -o wide; rollback; rolled_out' EXIT
advised() { kubectl -n kube-system get events --field-selector reason=NodeFull -o jsonpath='{.items[*].message}' | grep -q "the node node1 is full.*helm rollback"; }
await 600 advised
trap - EXIT
rollback
timed "the rollback" rolled_out
await 120 is "" kubectl get pod large -o name --ignore-not-found
writes writer
await 120 whole

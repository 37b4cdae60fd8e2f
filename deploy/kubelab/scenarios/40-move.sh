# A volume moves to another node: gracefully, and away from a node that hangs and later wakes up.
claim data 100Mi
node=node1 run=$writer pod first data
ready first
writes first
kubectl delete pod first >/dev/null
node=node2 run=$writer pod second data 'restartPolicy: Never'
timed "a graceful move" ready second
seen=1 writes second

say "node2 hangs"
told=$(kubectl logs second --tail 1)
signal STOP node2
trap 'signal CONT node2; kubectl taint node node2 node.kubernetes.io/out-of-service- &>/dev/null || true' EXIT
timed "Kubernetes notices" kubectl wait --for condition=Ready=Unknown --timeout 200s node/node2
node=node1 pod third data
kubectl taint node node2 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute >/dev/null
timed "from the taint until the pod runs" ready third
inside third "grep -qx $told /data/log"
sum=$(inside third 'md5sum /data/log')

say "node2 wakes up"
signal CONT node2
await 200 on node2 'dmesg | grep -q "I/O error"'
sleep 20
kubectl taint node node2 node.kubernetes.io/out-of-service- >/dev/null
kubectl delete pod third >/dev/null
node=node2 pod fourth data
patience=500 timed "the volume is back on node2" ready fourth
is "$sum" inside fourth 'md5sum /data/log'

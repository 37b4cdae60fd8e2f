# The node's driver and server are restarted under a pod, which must only pause.
claim data 100Mi
node=node1 run=$writer pod writer data
ready writer
writes writer
driver() { kubectl -n kube-system "$1" pod -l app.kubernetes.io/component=node --field-selector spec.nodeName=node1 "${@:2}" >/dev/null; }
say "restart the driver"
driver delete
await 200 driver wait --for condition=Ready
writes writer
for signal in TERM KILL; do
	say "restart the server with SIG$signal"
	stop_server $signal node1
	start_server node1
	writes writer
done
say "stop the server, restart the driver, start the server after 40 s"
stop_server TERM node1
driver delete
sleep 40
start_server node1
writes writer
await 400 driver wait --for condition=Ready
kubectl delete pod writer >/dev/null
await 200 is "" on node1 "grep -l $(volume data) /sys/block/nbd*/backend 2>/dev/null"

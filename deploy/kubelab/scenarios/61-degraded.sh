# One of three servers is down, as during its upgrade. Claims must still be created, used, copied and deleted.
claim old 100Mi
node=node1 pod old old
ready old
stop_server TERM "$(storers | tail -n 1)"
snapshot snap old
kubectl delete pod old >/dev/null
node=node2 pod old old
timed "an existing claim is attached" ready old
claim new 100Mi
node=node1 pod new new
patience=120 timed "a new claim runs" ready new

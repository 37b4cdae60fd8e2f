# Only with SERVERS=chart.
# An upgrade to an image that does not exist stops one server, and no more. `helm rollback` brings it back.
claim data 100Mi
node=node1 run=$writer pod writer data
ready writer
writes writer
await 120 whole
waiting() { kubectl -n kube-system get pod -l app.kubernetes.io/component=server -o json | jq '[.items[].status.containerStatuses[]?.state.waiting.reason // "" | select(test("Image"))] | length'; }
upgrade --set image=localhost/missing:lab
await 300 is 1 waiting
rollback
timed "the rollback" rolled_out
await 120 whole
writes writer

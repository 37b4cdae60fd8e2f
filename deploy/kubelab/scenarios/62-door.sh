# The server on the node of the leading controller is down. The other controller must take over.
holder() { kubectl -n kube-system get lease csi-blockrepl-github-io -o jsonpath='{.spec.holderIdentity}' | grep -o 'node[0-9]'; }
leader=$(holder)
stop_server TERM "$leader"
claim data 100Mi
node=$(nodes | grep -vx "$leader" | sed -n 1p) pod user data
patience=200 timed "a new claim runs" ready user
not is "$leader" holder
start_server "$leader"
timed "the chart is ready" rolled_out
await 120 whole

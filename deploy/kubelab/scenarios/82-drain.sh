# Only with SERVERS=chart.
# A drain waits while a volume cannot do without its node.
chart --set drainGuard.enabled=true
class drain-single 'copies: "1"'
claim data 100Mi
node=node1 pod first data
ready first
kubectl delete pod first >/dev/null
all=($(nodes))
last=${all[-1]}
trap 'kubectl uncordon "${all[@]}" >/dev/null' EXIT
guarded() { kubectl -n blockrepl-guards get pods --field-selector status.phase=Running -o jsonpath='{.items[*].spec.nodeName}' | xargs -n 1 | sort | xargs; }
drain() { kubectl drain "$1" --ignore-daemonsets --delete-emptydir-data --pod-selector app.kubernetes.io/name=blockrepl-guard --timeout "$2"; }
# held NODE WHY
held() {
	[[ $(drain "$1" 45s 2>&1 || true) == *"disruption budget"*"timeout"* ]] || fail "the drain of $1 has not waited"
	[[ $(kubectl -n kube-system logs -l app.kubernetes.io/component=controller -c driver --tail -1) == *"node=$1 why="*"$2"* ]] || fail "no log has: $2"
}
await 300 whole
await 300 is "${all[*]}" guarded

say "while another server is down"
stop_server KILL "$last"
await 60 is degraded of data .state
held node2 majority
start_server "$last"
timed "the drain, once that is back" drain node2 5m

say "while another node is drained"
held node1 majority
kubectl uncordon node1 node2 >/dev/null
await 300 is "${all[*]}" guarded

say "the only copy"
class=drain-single claim single 100Mi
node=node1 pod second single
ready second
kubectl delete pod second >/dev/null
held "$(master single)" "last copy"
kubectl delete pvc single >/dev/null
timed "the guard leaves with the volume" await 300 is 2 eval 'guarded | wc -w'
install_chart

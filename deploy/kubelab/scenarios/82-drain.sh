# Only with SERVERS=chart.
# With the default values, a drain waits while a volume cannot do without its node.
class drain-single 'copies: "1"'
claim data 100Mi
node=node1 pod first data
ready first
kubectl delete pod first >/dev/null
all=($(nodes))
last=${all[-1]}
trap 'kubectl uncordon "${all[@]}" >/dev/null' EXIT
guarded() { kubectl -n blockrepl-guards get pods --field-selector status.phase=Running -o jsonpath='{.items[*].spec.nodeName}' | xargs -n 1 | sort | xargs; }
drain() { kubectl drain "$1" --ignore-daemonsets --delete-emptydir-data --force --timeout "$2"; }
cordoned() { ask "[.servers[] | select(.cordoned) | .place.host] | sort | join(\" \")"; }
told() { kubectl -n default get events --field-selector "reason=DrainGuard,involvedObject.name=$1" -o jsonpath='{range .items[*]}{.message}{"\n"}{end}' | grep "^the drain waits: $2;"; }
# held NODE WHY: the drain still waits after the controller has judged it.
held() {
	kubectl -n default delete events --field-selector reason=DrainGuard >/dev/null
	kubectl cordon "$1" >/dev/null
	await 120 told "$1" "$2"
	[[ $(drain "$1" 30s 2>&1 || true) == *"disruption budget"*"timeout"* ]] || fail "the drain of $1 has not waited"
	grep -qw "$1" <<<"$(guarded)"
}
majority="volume [^ ]* would lose its majority"
await 300 whole
await 300 is "${all[*]}" guarded

say "while another server is down"
stop_server KILL "$last"
await 60 is degraded of data .state
held node2 "$majority"
start_server "$last"
timed "the drain, once that is back" drain node2 5m
is "" ours controller node2

say "a cordoned node gets no new copies"
await 60 is node2 cordoned
class=drain-single claim single 100Mi
node=node2 pod second single 'tolerations: [{operator: Exists}]'
ready second
is false of single 'any(.roster[]; .server == "node2") | tostring'
kubectl delete pod second >/dev/null

say "while another node is drained"
other=$(nodes | grep -vx -e node2 -e "$(master single)" | sed -n 1p)
held "$other" "$majority"
kubectl uncordon "$other" node2 >/dev/null
await 300 is "${all[*]}" guarded
await 60 is "" cordoned

say "the only copy"
only=$(master single)
held "$only" "the node has the last copy in sync of volume $(volume single)"
kubectl delete pvc single >/dev/null
timed "the drain, once the volume is deleted" drain "$only" 5m
kubectl uncordon "$only" >/dev/null
rolled_out
await 60 is "" cordoned

# Only with SERVERS=chart.
# A new node joins as a door and gains storage. An old one dies and is deleted; its copies heal, and its server is retired.
old=$(nodes | tail -n 1)
new=node$((${old#node} + 1))
taint=node-role.kubernetes.io/control-plane
server() { ask ".servers[] | select(.place.host == \"$1\" and .answers) | if .door then \"door\" else \"storage\" end"; }
claim data 100Mi
node=node1 run=$writer pod writer data
timed "$new is ready" new_node "$new" --register-with-taints $taint:NoSchedule
timed "it is a door" await 400 is door server "$new"
claim guest 100Mi
node=$new run=$writer pod guest guest 'tolerations: [{operator: Exists}]'
ready writer guest
seen=1 writes guest
is false of guest "any(.roster[]; .server == \"$new\")"

kubectl taint node "$new" $taint- >/dev/null
timed "it accepts copies" await 300 is storage server "$new"
await 120 whole
seen=1 writes guest

say "$old dies and is deleted"
destroy "$old"
kubectl delete node "$old" >/dev/null
members() { of "$1" '.in_sync | sort | join(" ")'; }
id=$(ask ".servers[] | select(.place.host == \"$new\" and .answers) | .server")
for name in data guest; do timed "$name is healed" await 400 is "$(printf '%s\n' node1 node2 "$id" | sort | xargs)" members $name; done
timed "$old is retired" await 400 ask "all(.servers[]; .server != \"$old\")"
await 120 whole
for name in writer guest; do seen=1 writes $name; done

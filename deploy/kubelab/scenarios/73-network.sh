# Only with SERVERS=chart.
# Under a writer the servers move to a storage network, where one gets another address. `helm rollback` moves them back.
claim data 100Mi
node=node1 run=$writer pod writer data
ready writer
writes writer
storage() { echo "10.79.0.${1#node}"; }
# links NODE: its own addresses in the connections between servers.
links() { on "$1" "ss -Htn state established '( sport = 10810 or dport = 10810 )'" | awk '{ sub(/:[0-9]*$/, "", $3); print $3 }' | sort -u; }
for name in $(nodes); do on "$name" "ip address replace $(storage "$name")/24 dev vec0"; done
upgrade --set servers.network=10.79.0.0/24
timed "the move" rolled_out
await 120 whole
for name in $(nodes); do await 60 is "$(storage "$name")" links "$name"; done
writes writer

say "node2 gets another address"
on node2 'ip address delete 10.79.0.2/24 dev vec0 && ip address add 10.79.0.22/24 dev vec0'
timed "its server follows" await 120 is 10.79.0.22 links node2
await 120 whole
writes writer

rollback
timed "the rollback" rolled_out
await 120 whole
for name in $(nodes); do await 60 is "$(address "$name")" links "$name"; done
writes writer

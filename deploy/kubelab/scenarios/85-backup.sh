# Only with SERVERS=chart.
# The chart's values turn the archive on. Claims are made from its backups, beside the living one.
archived_chart
claim data 100Mi
pod living data
ready living
inside living 'echo monday >/data/file; sync'
snapshot monday data
inside living 'echo tuesday >/data/file; sync'
archived data
# Each node has a clock of its own, and any may date a write.
clocks() { for name in $(nodes); do on "$name" date -u +%FT%TZ -d "'$1'"; done | sort; }
tuesday=$(clocks '1 second' | tail -n 1)
passed() { [[ $(clocks now | sed -n 1p) > $tuesday ]]; }
await 60 passed
inside living 'echo wednesday >/data/file; sync'
archived data

monday=csi-snapshot-$(field volumesnapshot/monday .metadata.uid)
bring_back restore backup/monday --source "backup/data@$monday"
bring_back restore backup/tuesday --source backup/data --at "$tuesday"
for name in monday tuesday; do pod $name $name; done
ready monday tuesday
for name in monday tuesday; do is $name inside $name 'cat /data/file'; done
is wednesday inside living 'cat /data/file'

say "the objects of a living claim can be applied over it"
bring_back claims backup/data
is Bound field pvc/data .status.phase

say "a restored claim grows, and its volume is deleted with it"
kubectl patch pvc monday -p '{"spec": {"resources": {"requests": {"storage": "200Mi"}}}}' >/dev/null
await 300 is 200Mi field pvc/monday .status.capacity.storage
restored=$(volume monday)
kubectl delete pod/monday pvc/monday >/dev/null
await 300 ask "all(.cluster_volumes[]; .name != \"$restored\")"

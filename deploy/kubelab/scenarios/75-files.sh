# A ReadWriteMany file system does what any claim does, and leaves nothing behind.
# With SERVERS=hosts the lab has no archive.
[ "$servers" = hosts ] || archived_chart
services() { command kubectl -n blockrepl-shares get services -o json | jq --arg volume "$(volume "$1")" '[.items[].metadata | select(any(.annotations[]; . == $volume))]'; }
example encrypted
passphrase
access=ReadWriteMany claim files 100Mi
access=ReadWriteMany class=blockrepl-encrypted claim secret 100Mi
node=node1 pod user files 'securityContext: {runAsUser: 1000, fsGroup: 2000}'
node=node2 pod reader 'files, readOnly: true'
node=node1 pod secret1 secret
node=node2 pod secret2 secret
timed "four pods run" ready user reader secret1 secret2

say "fsGroup, a read-only pod, and encryption"
is 2000 inside user 'echo monday >/data/file; stat -c %g /data/file'
is monday inside reader 'cat /data/file; ! touch /data/other 2>/dev/null'
inside secret1 'echo payroll >/data/file'
is payroll inside secret2 'cat /data/file'
on "$(gateway secret)" 'grep -q blockrepl-nbd /sys/block/dm-*/dm/name'

say "a snapshot into ReadWriteMany, a clone into ReadWriteOnce, and expansion"
snapshot monday files
inside user 'echo tuesday >/data/file'
access=ReadWriteMany claim restored 100Mi "$(from monday)"
claim cloned 100Mi 'dataSource: {kind: PersistentVolumeClaim, name: files}'
for name in restored cloned; do pod $name $name; done
ready restored cloned # before the expansion, because Kubernetes refuses a clone that is smaller than its source
for name in files secret; do kubectl patch pvc $name -p '{"spec": {"resources": {"requests": {"storage": "400Mi"}}}}' >/dev/null; done
is monday inside restored 'cat /data/file'
is tuesday inside cloned 'cat /data/file'
for name in files secret; do await 300 is 400Mi field pvc/$name .status.capacity.storage; done
for name in reader secret2; do await 60 inside $name 'df -Pm /data | awk "NR > 1 && \$2 < 300 { exit 1 }"'; done
used() { kubectl get --raw /api/v1/nodes/node1/proxy/stats/summary | jq -e '.pods[].volume[]? | select(.pvcRef.name == "files") | .capacityBytes > 0'; }
await 150 used

if [ "$servers" = chart ]; then
	say "a claim from the archive"
	archived files
	bring_back restore "$NAMESPACE/archived" --source "$NAMESPACE/files"
	for n in 1 2; do node=node$n pod archived$n archived; done
	ready archived1 archived2
	is tuesday inside archived1 'cat /data/file; echo wednesday >/data/file'
	is wednesday inside archived2 'cat /data/file'
fi

say "a Service that is deleted comes back"
command kubectl -n blockrepl-shares delete "service/share-$(share restored .serial)" >/dev/null
await 120 is 1 eval 'services restored | jq length'
[ "$(gateway restored)" = node1 ] && to=node2 || to=node1
admin share move "$(volume restored)" "csi-$to"
is again inside restored 'timeout 120 sh -c "echo again >/data/file; cat /data/file"'

say "a pod whose share is gone gets errors, and can be deleted"
admin share remove "$(volume restored)" --disconnect
inside restored '! dd if=/dev/zero of=/data/late bs=4k count=1 conv=fsync 2>/dev/null'
timed "all pods are gone" kubectl delete pod --all --timeout 3m >/dev/null
for name in files secret restored; do await 180 is "[]" services $name; done
for name in $(nodes); do await 60 is "" on "$name" 'ls /run/blockrepl-csi/keys 2>/dev/null'; done
kubectl delete volumesnapshot monday >/dev/null
gone=$(field pvc/files .spec.volumeName)
kubectl delete pvc files >/dev/null
kubectl wait --for delete --timeout 300s "pv/$gone" >/dev/null

# Only with SERVERS=chart.
# An uninstall keeps the data, and the next install finds it.
claim data 100Mi
node=node1 pod first data
ready first
inside first 'head -c 5m /dev/urandom >/data/file; sync'
sum=$(inside first 'md5sum /data/file')
kubectl delete pod first >/dev/null
await 300 is "" kubectl get volumeattachments -o name
helm uninstall blockrepl-csi --namespace kube-system
timed "the pods are gone" await 200 is "" kubectl -n kube-system get pods -o name
kubectl -n kube-system get secret/blockrepl-ca configmap/blockrepl-servers >/dev/null
for name in $(nodes); do not on "$name" pidof blockrepl; done
timed "the chart is ready" chart
node=node2 pod second data
ready second
is "$sum" inside second 'md5sum /data/file'
await 120 whole

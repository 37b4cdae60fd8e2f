# Only with SERVERS=hosts.
# The doors get a `place`, one with fewer labels than the other, and their drivers are restarted as the manual says.
on node1 "sed -i '1i place = { zone = \"z1\", host = \"node1\" }' /etc/blockrepl/blockrepl.toml; systemctl restart blockrepl"
on node2 "sed -i '1i place = { zone = \"z2\" }' /etc/blockrepl/blockrepl.toml; systemctl restart blockrepl"
kubectl -n kube-system delete pod -l app.kubernetes.io/component=node >/dev/null
for n in 1 2; do await 200 is "z$n" field "node/node$n" '.metadata.labels.csi\.blockrepl\.github\.io/zone'; done
binding=Immediate class place-immediate
class=place-immediate claim early 100Mi
for n in 1 2; do
	claim late$n 100Mi
	node=node$n pod late$n late$n
done
patience=90 ready late1 late2
await 30 is Bound field pvc/early .status.phase

# Only with SERVERS=chart.
# A node dies with the master and a copy, while a pod on another node writes. Then it returns.
class stays 'follow: "off"'
class=stays claim data 100Mi
node=node1 run=$writer pod writer data
ready writer
writes writer
victim=$(away data)
say "$victim dies"
power_off "$victim"
writes writer
await 60 is degraded of data .state
power_on "$victim"
timed "its copy is in sync" await 600 is healthy of data .state
writes writer
at "$victim" volume scrub "$(volume data)"

say "every confirmed write is there"
confirmed=$(kubectl logs writer)
kubectl delete pod writer >/dev/null
node=$victim pod reader data
ready reader
is "$confirmed" inside reader "head -n $(wc -l <<<"$confirmed") /data/log"

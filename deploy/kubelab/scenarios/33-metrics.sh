# The service for Prometheus leads to each node's server, and the metrics name the claim.
claim data 100Mi
pod user data
ready user
targets=$(kubectl -n kube-system get endpointslices -l kubernetes.io/service-name=blockrepl-metrics -o json |
	jq -r '.items[] | .ports[0].port as $port | .endpoints[].addresses[] | "\(.)/\($port)"')
is "$(nodes | wc -l)" wc -l <<<"$targets"
scrape() { { printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && cat <&3; } 3<>"/dev/tcp/$1"; }
for target in $targets; do
	metrics=$(scrape "$target")
	grep -q '^blockrepl_' <<<"$metrics"
	[ "$servers" = hosts ] || grep -q '^blockrepl_volume_info.*"metrics/data"' <<<"$metrics"
done

# lib.sh - what scenarios may use, beside kubectl, helm and the functions of cluster.sh.

logs=$cache/logs state=/run/lab unfit=77
export PATH=$cache/kube/bin:$cache/bin:$PATH KUBECONFIG=$state/kubeconfig HOME=$state

say() { echo "$(date +%T) $*"; }
fail() { say "FAILED: $*"; exit 1; }

# await SECONDS COMMAND...: until it succeeds.
await() {
	local end=$((SECONDS + $1)) said
	until said=$("${@:2}" 2>&1); do
		[ $SECONDS -lt $end ] || fail "not within $1 s: ${*:2}: $said"
		sleep 1
	done
}

# timed TEXT COMMAND...
timed() {
	local began=$SECONDS
	"${@:2}"
	say "$1: $((SECONDS - began)) s"
}

# play SCENARIO: in a namespace of its name, which is deleted afterwards, unless KEEP is set.
play() {
	local began=$SECONDS status fits
	fits=$(sed -n 's/^# Only with SERVERS=\([a-z]*\).*/\1/p' scenarios/*-"$1".sh)
	if [ "${fits:-$servers}" != "$servers" ]; then
		say "== $1 is skipped: it needs SERVERS=$fits"
		return $unfit
	fi
	say "== $1"
	command kubectl delete namespace "$1" --ignore-not-found --timeout 5m >/dev/null
	kubectl create namespace "$1" >/dev/null || return
	(
		export NAMESPACE=$1
		set -eE
		trap '[ $BASH_SUBSHELL != 1 ] || say "FAILED: ${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND"' ERR
		await 120 kubectl get serviceaccount default
		. scenarios/*-"$1".sh
	) &
	wait $! # `set -e` has no effect in a condition
	status=$?
	[ $status = 0 ] || { status=1 && evidence "$1"; }
	(mend) || status=1
	[ -n "${KEEP:-}" ] || command kubectl delete namespace "$1" --wait=false >/dev/null
	say "== $1 $([ $status = 0 ] && echo passed || echo FAILED) after $((SECONDS - began)) s"
	return $status
}

# evidence SCENARIO: of its failure.
evidence() {
	local pod
	# User-mode Linux can crash, which looks like a failure of the chart.
	grep -aH '^Kernel panic' "$logs"/node?.log | sed 's/^/since the lab started: /'
	kubectl -n "$1" get events --field-selector type=Warning
	kubectl -n kube-system get pods -o wide
	{
		admin status
		for pod in $(kubectl -n kube-system get pods -o name); do
			kubectl -n kube-system logs --all-containers --prefix --tail 300 --request-timeout 10s "$pod"
		done
	} >"$logs/$1.failed.log" 2>&1
}

kubectl() { command kubectl --namespace "${NAMESPACE:-default}" "$@"; }

# on NODE COMMAND: in a shell of that node.
on() {
	local reply fd
	exec {fd}<>"/dev/tcp/$(address "$1")/99" || return
	printf '%s\0' "${*:2}" >&$fd
	reply=$(cat <&$fd)
	exec {fd}>&-
	sed '$d' <<<"$reply" | sed '${/^$/d}'
	reply=${reply##*$'\n'}
	return "${reply:-1}"
}

nodes() { kubectl get nodes -o name | cut -d / -f 2; }

# ours COMPONENT NODE: the chart's pod there.
ours() { kubectl -n kube-system get pod -l "app.kubernetes.io/component=$1" --field-selector "spec.nodeName=$2" -o name; }

# at WHERE ARGUMENTS: blockrepl, on the server a, b or c, or on that of a node.
at() {
	case $servers-$1 in
	chart-*) kubectl -n kube-system exec "$(ours server "$1")" -c server -- blockrepl "${@:2}" ;;
	hosts-node*) on "$1" "blockrepl ${*:2}" ;;
	*) as "$1" blockrepl "${@:2}" ;;
	esac
}

# storers lists where the servers with copies are.
storers() { if [ "$servers" = chart ]; then nodes; else printf '%s\n' a b c; fi; }

# admin ARGUMENTS: blockrepl, on a server without a fault.
admin() { at "$(storers | grep -vxFf <(marked down && marked cut && marked off) | sed -n 1p)" "$@"; }

# ask FILTER: jq, on the cluster's status. It fails on false and null.
ask() { { admin status --json 2>/dev/null || true; } | jq -ern "input | $1"; }

# of CLAIM FILTER: the same, on its volume.
of() { ask ".cluster_volumes[] | select(.name == \"$(volume "$1")\") | $2"; }

whole() { ask 'all(.servers[]; .answers) and all(.cluster_volumes[]?; .state == "healthy")'; }

# install_chart [OPTIONS]: installs or upgrades it. Values that are not named return to their defaults.
install_chart() {
	local values=image=$image,snapshots=true,groupSnapshots=true
	[ "$servers" = chart ] || values+=,servers.enabled=false
	values+=',servers.settings=metrics_from = ["0.0.0.0/0"]'
	[ ! -e "$state/name" ] || values+=,servers.cluster=$(<"$state/name")
	helm upgrade --install blockrepl-csi "$repo/deploy/csi/chart" --namespace kube-system --set "$values" "$@" &>"$logs/helm.log" ||
		fail "helm: $(<"$logs/helm.log")"
}

rolled_out() { kubectl -n kube-system rollout status --timeout 10m $(kubectl -n kube-system get daemonset,deployment -o name) >/dev/null; }

# chart [OPTIONS]: also waits for its pods.
chart() { install_chart "$@" && rolled_out; }

# [chart_dir=…] upgrade [OPTIONS]: as in the manual, keeping the values. rollback undoes the last one. Neither waits for the pods.
upgrade() { helm upgrade blockrepl-csi "${chart_dir:-$repo/deploy/csi/chart}" --namespace kube-system --reset-then-reuse-values "$@" >/dev/null; }
rollback() { helm rollback blockrepl-csi --namespace kube-system; }

# example NAME: applies one of the project's, with the lab's image.
example() { sed 's#image: busybox#image: localhost/busybox:lab#' "$repo/deploy/csi/examples/$1.yaml" | kubectl apply -f - >/dev/null; }

apply() { kubectl apply -f - >/dev/null; }
field() { kubectl get "$1" -o jsonpath="{$2}"; }

# is WANTED COMMAND...: it prints that.
is() {
	local said
	said=$("${@:2}" 2>&1) || true
	[ "$said" = "$1" ] || fail "${*:2}: got '$said', want '$1'"
}

# not COMMAND...: `set -e` overlooks a plain negation.
not() { ! ("$@") >/dev/null 2>&1 || fail "$* succeeded"; }

# class NAME PARAMETERS
class() {
	apply <<<"---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: $1}, provisioner: csi.blockrepl.github.io,
 allowVolumeExpansion: true, volumeBindingMode: ${binding:-WaitForFirstConsumer}, parameters: {${2:-}}}"
}

# [class=…] [access=…] claim NAME SIZE [MORE OF ITS SPEC]
claim() {
	apply <<<"---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $1}, spec: {storageClassName: ${class:-blockrepl},
 accessModes: [${access:-ReadWriteOnce}], resources: {requests: {storage: $2}}, ${3:-}}}"
}

# [node=…] [use=…] [run=…] [pod_image=…] [grace=…] pod NAME CLAIM [MORE OF ITS SPEC]
pod() {
	local mount='volumeMounts: [{name: v, mountPath: /data}]'
	apply <<<"---
{apiVersion: v1, kind: Pod, metadata: {name: $1}, spec: {terminationGracePeriodSeconds: ${grace:-1}, automountServiceAccountToken: false,
 nodeSelector: {${node:+kubernetes.io/hostname: $node}}, volumes: [{name: v, persistentVolumeClaim: {claimName: $2}}],
 containers: [{name: c, image: '${pod_image:-localhost/busybox:lab}', command: [sh, -ec, '${run:-sleep infinity}'], ${use:-$mount}}], ${3:-}}}"
}

ready() { kubectl wait --for condition=Ready --timeout "${patience:-300}s" "${@/#/pod/}" >/dev/null; }
inside() { kubectl exec "$1" -- sh -ec "$2"; }
volume() { echo "csi-$(field "pvc/$1" .spec.volumeName)"; }
master() { of "$1" .master; }

# share CLAIM FILTER: jq, on its share. gateway CLAIM: the node that serves that share.
share() { ask ".shares[] | select(.volume == \"$(volume "$1")\") | $2"; }
gateway() { share "$1" '.gateway | ltrimstr("csi-")'; }

# away CLAIM: leaves the master to a server that is not on node1, and prints where. Its class needs follow=off.
away() {
	local where
	where=$(storers | tail -n 1)
	await 120 is healthy of "$1" .state >&2
	at "$where" volume promote "$(volume "$1")" >&2 && echo "$where"
}

# A pod with run=$writer appends its uptime to /data/log, durably, and prints it then. It ends at the first error.
writer='while :; do read t _ </proc/uptime; echo $t | dd of=/data/log oflag=append conv=notrunc,fsync status=none; echo $t; sleep 0.3; done'

# [pause_max=SECONDS] writes POD: it makes progress, and never had an error. Tells its longest pause since the last call,
# and when that pause ended.
writes() {
	local before times
	before=$(kubectl logs "$1" | wc -l)
	more() { [ "$(kubectl logs "$1" | wc -l)" -gt $((before + 2)) ]; }
	await "${patience:-120}" more "$1"
	is 0 field "pod/$1" '.status.containerStatuses[0].restartCount'
	times=$(kubectl logs --timestamps "$1")
	tail -n "+${seen:-1}" <<<"$times" | awk -v limit="${pause_max:-0}" 'NR > 1 && $2 - last > max { max = $2 - last; ended = substr($1, 12, 8) } { last = $2 }
		END { printf "   longest pause %.1f s, until %s\n", max, ended; exit limit && max > limit }' || fail "pod $1 has paused for more than $pause_max s"
	seen=$(wc -l <<<"$times")
}

# snapshot NAME CLAIM
snapshot() {
	apply <<<"---
{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: $1},
 spec: {volumeSnapshotClassName: blockrepl, source: {persistentVolumeClaimName: $2}}}"
	await 120 is true field "volumesnapshot/$1" .status.readyToUse
}

# from SNAPSHOT: for a claim.
from() { echo "dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: $1}"; }

# archived_chart [URL]: installs the chart with that archive, or a new one, and leaves its address in $archive.
archived_chart() {
	start_s3
	[ -e "$state/archive.key" ] || openssl rand -hex 32 >"$state/archive.key"
	kubectl -n kube-system create secret generic blockrepl-archive --from-file key="$state/archive.key" \
		--from-literal AWS_ACCESS_KEY_ID=lab --from-literal AWS_SECRET_ACCESS_KEY=lab-secret --dry-run=client -o yaml | command kubectl apply -f - >/dev/null
	archive=${1:-s3://backups/$NAMESPACE-$(date +%s)?endpoint=http://10.77.0.1:9000}
	chart --set "servers.archive.url=$archive"
	await 300 whole
}

# archived CLAIM...: waits until the archive has their data and their records.
archived() {
	local name
	recorded() { driver claims "$NAMESPACE/$1"; }
	for name; do
		await 120 recorded "$name"
		admin backup wait "$(volume "$name")" --timeout 5m
	done
}

# driver ARGUMENTS: blockrepl-csi, in the controller.
driver() { kubectl -n kube-system exec deploy/blockrepl-csi-controller -c driver -- blockrepl-csi "$@"; }

# bring_back ARGUMENTS: the same, and applies what it prints.
bring_back() {
	local objects
	objects=$(driver "$@")
	command kubectl apply --server-side --field-manager blockrepl -f - <<<"$objects"
}

passphrase() { kubectl create secret generic blockrepl-luks --from-literal passphrase=lab >/dev/null; }

# before_disaster: fills a plain, an encrypted, a ReadWriteMany and a raw claim, and waits for the archive. after_disaster checks them.
before_disaster() {
	example encrypted
	passphrase
	claim plain 100M
	class=blockrepl-encrypted claim secret 100Mi
	access=ReadWriteMany claim files 100Mi
	access=ReadWriteMany claim raw 16Mi 'volumeMode: Block'
	disaster_pods
	for name in plain secret files; do inside $name "echo $name >/data/file; sync"; done
	inside raw 'echo raw | dd of=/dev/v bs=4k conv=sync,fsync status=none'
	archived plain secret files raw
	claims_before=$(claim_specs)
}

after_disaster() {
	is "$claims_before" claim_specs
	passphrase
	await 120 kubectl get serviceaccount default
	disaster_pods
	for name in plain secret files; do is $name inside $name 'cat /data/file; echo more >>/data/file; sync'; done
	is raw inside raw 'head -n 1 /dev/v'
	for name in plain secret files raw; do is 3 of $name '.in_sync | length'; done
}

claim_specs() { kubectl get pvc -o json | jq -cS '.items[] | [.metadata.name, .spec]'; }

disaster_pods() {
	pod plain plain
	pod secret secret
	pod files files
	use='volumeDevices: [{name: v, devicePath: /dev/v}]' pod raw raw
	ready plain secret files raw
}

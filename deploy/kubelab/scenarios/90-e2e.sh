# Kubernetes' own suite "External.Storage". FOCUS and SKIP are patterns of its names, PROCS the tests at a time.
[ -e "$cache/e2e/image.tar" ] || fail "the suite is not built; type: $PWD/build.sh e2e"
[ -e "$state/ssh" ] || ssh-keygen -q -t ed25519 -N '' -f "$state/ssh"

# prepare NODE: with the suite's images, and with ssh, by which disruptive tests stop kubelet.
prepare() {
	load "$1" "$cache/e2e/image.tar"
	on "$1" 'set -e; tag() { ctr -n k8s.io images tag --force "localhost/$1:lab" "localhost/e2e/$2" >/dev/null; }
		tag busybox busybox:1.37.0-1; tag pause pause:3.10.2; tag pause nginx:1.15-4; tag e2e agnhost:2.63.0; tag e2e glibc-dns-testing:2.0.0
		install -D -m 600 /lab/ssh.pub /root/.ssh/authorized_keys; systemctl start ssh'
}
together prepare $(nodes)
export KUBE_TEST_REPO_LIST=$PWD/e2e/images.yaml KUBE_SSH_KEY_PATH=$state/ssh KUBE_SSH_USER=root

# "Any volume data source" tests a populator, whose images the lab lacks.
never="Windows|ntfs|SELinux|stress|performance|any volume data source${SKIP:+|$SKIP}"
alone='Disruptive || Serial'

# Each of these tests starts five clones and five pods at once. Beside other tests, that starves the nodes, and the pods miss
# the suite's three minutes to start. Only their name selects them, and ginkgo runs whatever matches any --focus,
# so a run with FOCUS leaves them among the others.
clones='pvc data source in parallel'

# [FOCUS=…] [also_skip=…] suite NAME PROCESSES LABELS
suite() {
	"$cache/e2e/ginkgo" --no-color --silence-skips -v --timeout 3h --procs "$2" --label-filter "$3" \
		--focus "External Storage \[Driver.*${FOCUS:-}" --skip "$never${also_skip:+|$also_skip}" "$cache/e2e/e2e.test" -- \
		-kubeconfig "$KUBECONFIG" -storage.testdriver "$PWD/e2e/driver.yaml" >"$logs/e2e-$1.log" 2>&1 || status=1
	sed -n '/^Summarizing\|^Ran /,$p' "$logs/e2e-$1.log"
}
status=0
if [ -z "${FOCUS:-}" ]; then
	FOCUS=$clones suite clones 1 "!($alone)"
	also_skip=$clones suite parallel "${PROCS:-4}" "!($alone)"
else
	suite parallel "${PROCS:-4}" "!($alone)"
fi
suite serial 1 "$alone"
grep -q '^Ran [1-9]' "$logs"/e2e-{parallel,serial}.log || fail "no test ran"
exit $status

#!/usr/bin/env bash
# build.sh [STEP...] - gets and builds what the lab needs, into its cache. Nothing is installed on this host.
# Without arguments it takes the steps whose results are missing, and always `driver` and `disk`, which hold our code.
# The step `e2e` is only taken by name.
set -euo pipefail
cd "$(dirname "$0")"
. ./host.sh
needs go buildah mmdebstrap mkfs.ext4
[ -e "$cache/kube.done" ] || hash micromamba 2>/dev/null || refuse "micromamba is missing; it fetches Kubernetes, etcd and helm from conda-forge"
# mmdebstrap and buildah mount things.
[ -n "${KUBELAB_INSIDE:-}" ] || KUBELAB_INSIDE=1 exec flock -o "$cache/build.lock" nice unshare --mount ./build.sh "$@"
containerfile=$repo/deploy/csi/Containerfile
release=545554410 # 0.7.0
export CGO_ENABLED=0
mkdir -p "$cache/images"

buildah() { command buildah --root "$cache/containers" --runroot "$cache/containers-run" --storage-driver vfs "$@"; }
buildah rm --all >/dev/null # an interrupted build leaves its container, which pins an image

# debian TARGET PACKAGES: Debian 12, from this host's mirror.
debian() {
	local mirror
	mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Identifier: Packages' 'Codename: bookworm' | sed -n 1p)
	[ -n "$mirror" ] || refuse "apt knows no mirror of Debian 12; on such a host, type: apt-get update"
	rm -rf "$1"
	mmdebstrap --quiet --variant=apt --include="$2" --dpkgopt='path-exclude=/usr/share/'{doc,man,locale}'/*' bookworm "$1" "$mirror"
}

# image NAME SOURCE DESTINATION [OPTIONS OF buildah config]: an image of one file, folder or archive.
image() {
	local c
	c=$(buildah from scratch)
	buildah add -q "$c" "$2" "$3"
	buildah config --env PATH=/usr/local/go/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "${@:4}" "$c"
	buildah commit -q --rm "$c" "$1" >/dev/null
}

# save NAME [FILE]: by default for the nodes' disk.
save() {
	local name=${1##*/}
	local file=${2:-$cache/images/${name%:*}.tar}
	rm -f "$file"
	buildah push -q "$1" "docker-archive:$file:$1"
}

base() { awk -v name="$1" '$1 == "FROM" && $2 ~ name { print $2 }' "$containerfile"; }
sidecar_names() { awk '$2 ~ /sig-storage/ { print $2 }' "$repo/deploy/csi/chart/values.yaml"; }

kube() { micromamba create -q -y -p "$cache/kube" -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm etcd; }

kernel() { "$repo/.ci/kernel" "$cache/kernel" new; }

sidecars() {
	install -D -m 644 sidecars.mod "$cache/sidecars/go.mod"
	cd "$cache/sidecars"
	GOBIN=$PWD/bin go install -mod=mod -trimpath -ldflags=-s tool
	install -D -m 644 -t crd "$(go list -m -f '{{.Dir}}' github.com/kubernetes-csi/external-snapshotter/client/v8)"/config/crd/*_*.yaml
}

s3_server() { awk '$1 == "S3SERVER" { print $3 }' "$repo/Makefile"; }
s3() { GOBIN=$cache/bin go install "$(s3_server)"; }

root() {
	debian "$cache/root" systemd-sysv,dbus,udev,kmod,mount,iproute2,procps,openssh-server,containerd,runc,containernetworking-plugins,busybox-static
	rm -f "$cache/disk"
}

# bases stands in for the images that the Containerfile starts from.
bases() {
	debian "$cache/bases.tar" mount
	image "$(base debian)" "$cache/bases.tar" /
	image "$(base golang)" "$cache/bases.tar" / \
		--env GOMODCACHE=/go/mod --env GOCACHE=/go/cache --env GOPROXY=off --env GOFLAGS=-buildvcs=false
}

# images are the sidecars', under the names that the chart uses.
images() {
	local name program
	for name in $(sidecar_names); do
		program=${name##*/} program=${program%:*}
		image "$name" "$cache/sidecars/bin/$program" / --entrypoint "[\"/$program\"]"
		save "$name"
	done
}

busybox() {
	rm -rf "$cache/busybox"
	install -D "$cache/root/bin/busybox" "$cache/busybox/bin/busybox"
	mkdir -m 1777 "$cache/busybox/tmp"
	chroot "$cache/busybox" /bin/busybox --install -s /bin
	image localhost/pause:lab "$cache/busybox" / --entrypoint '["sh", "-c", "trap exit TERM; sleep infinity & wait"]'
	image localhost/busybox:lab "$cache/busybox" /
	save localhost/pause:lab
	save localhost/busybox:lab
}

# e2e builds Kubernetes' tests for CSI drivers, and one image that serves for all that they start.
e2e() {
	local c
	install -D -m 644 -t "$cache/e2e" e2e/e2e_test.go
	{ cat e2e/go.mod && grep ^replace sidecars.mod; } >"$cache/e2e/go.mod"
	go test -C "$cache/e2e" -mod=mod -c -trimpath -vet=off -ldflags=-s -o e2e.test
	go build -C "$cache/e2e" -mod=mod -trimpath -ldflags=-s -o . k8s.io/kubernetes/test/images/agnhost github.com/onsi/ginkgo/v2/ginkgo
	c=$(buildah from --pull-never "$(base debian)")
	buildah add -q "$c" "$cache/e2e/agnhost" /
	buildah add -q "$c" "$cache/busybox/bin" /busybox
	# One test needs oflag=nocache, which only GNU dd has.
	buildah run --isolation chroot "$c" sh -ec 'ln -s /busybox/busybox /bin/busybox; rm /busybox/dd'
	buildah config --env PATH=/busybox:/usr/sbin:/usr/bin --entrypoint '["/agnhost"]' --cmd pause "$c"
	buildah commit -q --rm "$c" localhost/e2e:lab >/dev/null
	save localhost/e2e:lab "$cache/e2e/image.tar"
}

# driver builds the project's Containerfile as it is, with this host's Go.
driver() {
	go mod download -C "$repo"
	go mod download -C "$repo/deploy/csi"
	make -s -C "$repo" image IMAGE="$image" BUILDER="buildah --root $cache/containers --runroot $cache/containers-run --storage-driver vfs" \
		BUILDFLAGS="-q --layers --isolation chroot --pull-never -v $(go env GOROOT):/usr/local/go:ro -v $(go env GOMODCACHE):/go/mod -v $(go env GOCACHE):/go/cache" >/dev/null
	save "$image"
	buildah rmi --prune >/dev/null
	[ "$servers" = chart ] || go build -C "$repo" -trimpath -ldflags '-s -w' -o "$cache/bin/blockrepl" ./cmd/blockrepl
}

# previous is the last release: its chart, and its programs in the present image.
previous() {
	local c dir=$cache/previous
	rm -rf "$dir"
	mkdir -p "$dir/out"
	git -C "$repo" archive "$release" | tar -x -C "$dir"
	go build -C "$dir" -buildvcs=false -trimpath -ldflags '-s -w' -o out/blockrepl ./cmd/blockrepl
	go build -C "$dir/deploy/csi" -buildvcs=false -trimpath -ldflags '-s -w' -o "$dir/out/blockrepl-csi" .
	go build -C "$dir/deploy/csi" -buildvcs=false -trimpath -ldflags '-s -w' -o "$dir/out/blockrepl-agent" ./agent
	c=$(buildah from --pull-never "$image")
	buildah add -q "$c" "$dir/out" /usr/local/bin
	buildah commit -q --rm "$c" localhost/previous:lab >/dev/null
	save localhost/previous:lab
}

# disk is that of a new node: Debian with systemd and udev, containerd with the images, and kubelet.
disk() {
	local file new=()
	cp -r node/. "$cache/root"
	cd "$cache"
	install -C -t root/usr/bin kube/bin/kubelet
	mkdir -p root/lib/modules
	cp -au kernel/new/usr/lib/uml/modules/* root/lib/modules
	chroot root sh -ec 'depmod -A $(ls /lib/modules); systemctl -q enable lab; systemctl -q disable ssh; systemctl -q mask getty.target timers.target'
	for file in images/*.tar; do [ disk -nt "$file" ] || new+=("../$file"); done
	unshare --net --pid --fork --mount-proc bash -ec '
		mount --rbind root root && cd root
		mount -t proc proc proc && mount --rbind /dev dev && mount -t tmpfs run run
		echo "disabled_plugins = [\"cri\"]" >run/config.toml
		chroot . containerd --config /run/config.toml 2>/dev/null &
		for file; do chroot . ctr --connect-timeout 2m -n k8s.io images import - <$file >/dev/null; done
		kill $! && wait' - "${new[@]}"
	rm -f disk.new
	mkfs.ext4 -q -N 200000 -J size=32 -E lazy_itable_init=0 -d root disk.new 32G >/dev/null
	mv disk.new disk
}

# inputs STEP: a step is taken again when this changes.
inputs() {
	case $1 in
	sidecars) cat sidecars.mod ;;
	images) cat sidecars.mod && sidecar_names ;;
	bases) base . ;;
	s3) s3_server ;;
	previous) echo "$release" ;;
	esac
}

steps=$*
if [ -z "$steps" ]; then
	for step in kube kernel sidecars s3 root bases images busybox driver previous disk; do
		[[ ! $step =~ ^(driver|disk)$ ]] && [ -e "$cache/$step.done" ] && [ "$(inputs $step)" = "$(<"$cache/$step.done")" ] || steps+=" $step"
	done
fi
for step in $steps; do
	echo "$(date +%T) building $step"
	rm -f "$cache/$step.done"
	("$step")
	inputs "$step" >"$cache/$step.done"
done

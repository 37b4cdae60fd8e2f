# host.sh - the lab's folders and settings, and what it needs of this host.

refuse() { echo "kubelab: $*" >&2; exit 1; }

# needs PROGRAM...
needs() {
	local program
	for program; do hash "$program" 2>/dev/null || refuse "$program is missing; \`make kube\` installs the Debian packages that the lab needs"; done
}

[ "$(id -u)" = 0 ] || refuse "the lab needs root, for its namespaces and images"
[ "$(uname -sm)" = "Linux x86_64" ] || refuse "the lab needs Linux on x86_64, for User-mode Linux"

repo=$(realpath ../..)
cache=$(cd "$repo" && realpath -m "${KUBELAB_CACHE:-bin/kube}")
servers=${SERVERS:-chart} image=localhost/blockrepl:lab
[[ $servers =~ ^(chart|hosts)$ ]] || refuse "SERVERS is $servers; it must be chart or hosts"
mkdir -p "$cache"

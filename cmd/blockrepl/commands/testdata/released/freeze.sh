#!/bin/bash
# freeze.sh OUTPUT.tar.xz PROGRAM [LATER] lets the program of a release write the files of a small cluster, and packs them.
# With LATER, that program takes the servers over before the last writes. It needs root, ip and qemu-io.
# Run it once for each release, and never again.
#
#	a b c d          the data directories; d has joined by command, and c has missed the last writes
#	a.toml …         the configuration files
#	a-d0 a-d1 b-d0   the disks; a-fast has the journal of a
#	archive          the archive
#	want/V, want/V@S what volume V and its snapshot S hold
#	time             when the servers were killed
set -euo pipefail
[ "$(hostname)" = frozen ] || exec unshare --uts --net sh -c 'hostname frozen && ip link set lo up && exec "$@"' - "$0" "$@"
out=$(realpath "$1") program=$2 later=${3:-} root=/tmp/frozen
minor=$("$program" version | sed -nE '1s/^blockrepl 0\.([0-9]+).*/\1/p')
since() { [ "$minor" -ge "$1" ]; }
mkdir $root $root/want
cd $root
declare -A host=([a]=127.0.0.1 [b]=127.0.0.2 [c]=127.0.0.3 [d]=127.0.0.4) pid
trap 'status=$?; [ $status = 0 ] || tail -n 8 ./*.log; kill -9 "${pid[@]}" 2>/dev/null || true; rm -r $root; exit $status' EXIT

configure() {
	local id=$1 s
	echo -e "cluster = \"lab\"\nid = \"$id\"\ndata = \"$root/$id\"\npeer_timeout = \"5s\""
	echo -e "nbd = [\"${host[$id]}:10809\"]\npeers = \"${host[$id]}:10810\"\nadmin = \"${host[$id]}:10811\""
	if since 3 && [ "$id" = a ]; then mkdir -p a-fast && echo "journal = \"$root/a-fast\""; fi
	for s in $(echo a b c "$id" | xargs -n1 | sort -u); do echo -e "[[server]]\nid = \"$s\"\naddr = \"${host[$s]}:10810\""; done
	[ "$id" = d ] || echo -e '[[volume]]\nname = "vol0"\nsize = "1MiB"\nservers = ["a", "b", "c"]\non_degraded = "majority"'
	if since 2; then mkdir -p archive && echo -e "[archive]\nurl = \"file://$root/archive\""; fi
	for s in a-d0 a-d1 b-d0; do
		if since 3 && [ "${s%-*}" = "$id" ]; then mkdir -p $s && echo -e "[[disk]]\nname = \"${s#*-}\"\npath = \"$root/$s\""; fi
	done
}
start() { for s; do "$program" serve --config "$s.toml" >>"$s.log" 2>&1 & pid[$s]=$!; done; sleep 10; }
stop() { local signal=$1 s; shift; for s; do kill "-$signal" "${pid[$s]}"; done; for s; do wait "${pid[$s]}" || true; unset "pid[$s]"; done; }
run() { "$program" "$@" --admin "${host[a]}:10811"; }
# put VOLUME COMMAND gives a command of qemu-io to the volume, and to the file with the expected content.
put() { for to in "want/$1" "nbd://${host[a]}/$1"; do timeout 60 qemu-io -f raw -c "$2" "$to" >/dev/null; done; }
create() { run volume create "$1" 1MiB "${@:2}"; truncate -s 1M "want/$1"; }
snapshot() { if since 4; then run snapshot create "$1@$2"; else run bookmark "$1" "$2"; fi; cp "want/$1" "want/$1@$2"; }

head -c 132k /dev/urandom >noise # long enough for a payload file
truncate -s 1M want/vol0
servers="a b c"
if since 2; then # only a join needs certificates, which would expire
	for s in a b c; do configure $s >$s.toml; done
	if since 4; then "$program" cert create --dir pki --config a.toml; else "$program" cert --dir pki --config a.toml; fi
	for s in a b c; do
		keys=$root/$(dirname "$(find pki -path "*[/-]$s/server-cert.pem")")
		echo -e "[peer_tls]\ncert = \"$keys/server-cert.pem\"\nkey = \"$keys/server-key.pem\"\nca = \"$keys/ca-cert.pem\"" >>$s.toml
	done
	start a b c
	invitation=$(run $(since 4 && echo server) invite d "${host[d]}" --dir pki | grep -om1 'blockrepl join .*')
	"$program" ${invitation#blockrepl } --dir joined >/dev/null
	sleep 3
	stop INT a b c
	servers="a b c d"
fi
for s in $servers; do configure "$s" >"$s.toml"; done
start $servers

put vol0 'write -P 1 0 64k'
put vol0 'write -s noise 256k 132k'
if since 5; then run project create shop --volumes 'db*' --quota 1GiB; fi
if since 2; then
	snapshot vol0 first
	create db --servers a,b --witness$(since 4 && echo es) c --history 24h
	put db 'write -P 2 0 128k'
	put db 'write -s noise 512k 132k'
	snapshot db first
	put db 'write -P 3 60k 8k'
	put db 'write -z 516k 8k'
	run $(since 4 && echo volume) resize db 2MiB
	truncate -s 2M want/db
	put db 'write -P 4 1536k 4k'
	snapshot db second
	put db 'write -P 5 0 4k'
	run volume clone db@first clone
	cp want/db@first want/clone
	put clone 'write -P 6 4k 4k'
	create site --servers d,a
	put site 'write -P 7 0 64k'
	run volume rename site web
	mv want/site want/web
	create gone --servers a,c
	put gone 'write -P 8 0 64k'
	snapshot gone first
	put gone 'write -P 9 0 4k'
	for v in vol0 db clone web gone; do
		if since 4; then run backup wait $v; else run archive wait $v 2>/dev/null || sleep 20; fi # the preview of 0.2.0 cannot wait
	done
	run volume remove gone --yes
fi
sleep 8 # for a checkpoint
if [ -n "$later" ]; then
	stop INT $servers
	program=$later
	start $servers
fi
stop KILL c
put vol0 'write -P 10 4k 8k' # kept for c, and applied again by the next start
put vol0 'write -s noise 300k 132k'
stop KILL "${!pid[@]}"
date -u +%FT%TZ >time
rm -rf pki joined noise ./*.log
find . -name 'payload.*' -size +8M -exec fallocate --dig-holes {} \; # 0.2.0 has allocated them in full
XZ_OPT=-9 tar --sparse --owner=0 --group=0 --numeric-owner --exclude=BALLAST --exclude=reserve -cJf "$out" ./*

#!/bin/sh
# How disks-0.5.0.tar.gz was made: disks-0.5.0.sh PROGRAM ARCHIVE. Never make it again.
set -eu
program=$1 archive=$2 root=$(mktemp -d)
cd "$root"
mkdir a d0 d1 fast
cat >config.toml <<END
cluster = "lab"
id = "a"
data = "$root/a"
journal = "$root/fast"
nbd = ["127.0.97.1:10809"]
admin = "127.0.97.1:10811"
peers = "127.0.97.1:10810"
[[server]]
id = "a"
addr = "127.0.97.1:10810"
[[disk]]
name = "d0"
path = "$root/d0"
[[disk]]
name = "d1"
path = "$root/d1"
END
"$program" serve --config config.toml >log 2>&1 &
server=$!
trap 'kill $server 2>/dev/null || true; tail -3 log; rm -r "$root"' EXIT
run() { "$program" "$@" --admin 127.0.97.1:10811; }
fill() { qemu-io -f raw -c "write -P $2 $3 64k" "nbd://127.0.97.1:10809/$1"; }
sleep 5
for name in db web gone; do
	run volume create $name 1MiB
	fill $name 1 0
	run snapshot create $name@first
	fill $name 2 0
done
run snapshot create db@second
run volume clone db@first clone
fill clone 4 64k
run volume remove gone --yes
sleep 7     # for a checkpoint
fill db 3 0 # after it, so that the next start has a record to redo
kill -9 $server
wait $server || true
rm -f fast/records/BALLAST fast/records/ballast
tar --owner=0 --group=0 --transform "s,^$root,," -czf "$archive" a d0 d1 fast

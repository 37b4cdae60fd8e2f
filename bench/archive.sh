#!/bin/bash
# Times a base and a restore through an S3 server on loopback, beside restic and qemu-img convert.
set -euo pipefail

if [[ $# != 1 || $1 == -* ]]; then
	cat >&2 <<-END
		usage: bench/archive.sh SIZE     such as 1G or 100G; a multiple of 128M

		Half of the volume is incompressible data, in stripes of 64 MiB. Both backups are encrypted.
		Each step starts with its input evicted from the page cache and ends with a sync.
		At most two copies of the data exist at a time, so DIR needs SIZE plus the journal (up to 6 GiB).

		  BIN    the program (default bin/blockrepl)
		  DIR    where to work (default /var/tmp)
		  PORT   the first of four loopback ports (default 19400)

		Needs versitygw (make s3), restic 0.15 or newer, qemu-img, nbdcopy and openssl.
	END
	exit 2
fi
die() { echo "archive.sh: $*" >&2; exit 1; }

root=$(cd "$(dirname "$0")/.." && pwd)
PATH=$PATH:$root/bin/s3
bin=${BIN:-$root/bin/blockrepl} dir=${DIR:-/var/tmp} port=${PORT:-19400}
size=$(numfmt --from=iec "${1%iB}")
stripe=$((64 << 20))
((size > 0 && size % (2 * stripe) == 0)) || die "$1 is not a multiple of 128M"
for tool in "$bin" versitygw restic qemu-img nbdcopy openssl; do
	command -v "$tool" >/dev/null || die "$tool is missing"
done
[[ $(restic restore --help) == *--sparse* ]] || die "restic 0.15 or newer is needed, for restore --sparse"
need=$((size + (6 << 30)))
(($(df -B1 --output=avail "$dir" | tail -1) >= need)) || die "$dir needs $(numfmt --to=iec $need) of free space"

work=$(realpath "$(mktemp -d "$dir/archive-bench.XXXXXX")")
cleanup() {
	(($? == 0)) || tail -20 "$work/log" >&2
	for pid in $(jobs -p); do kill "$pid" 2>/dev/null || true; done
	wait
	rm -rf "$work"
}
trap cleanup EXIT
trap 'exit 130' INT TERM
exec 3>&1 >>"$work/log"

s3=127.0.0.1:$port nbd=127.0.0.1:$((port + 1)) admin=127.0.0.1:$((port + 2)) peers=127.0.0.1:$((port + 3))
url="s3://blockrepl/bench?endpoint=http://$s3"
export AWS_ACCESS_KEY_ID=bench AWS_SECRET_ACCESS_KEY=bench-secret AWS_DEFAULT_REGION=us-east-1
export RESTIC_REPOSITORY=s3:http://$s3/restic RESTIC_PASSWORD=bench RESTIC_CACHE_DIR=$work/cache
unset AWS_SESSION_TOKEN

ask() { "$bin" "$@" --admin "$admin"; }

await() {
	for _ in {1..600}; do
		if "$@" 2>&1; then return; fi
		sleep 0.1
	done
	die "timed out: $*"
}

# serve starts a single server, with $1 appended to its configuration.
serve() {
	cat >"$work/a.toml" <<-END
		cluster = "bench"
		id = "a"
		data = "$work/data"
		nbd = ["$nbd"]
		admin = "$admin"
		[[server]]
		id = "a"
		addr = "$peers"
		[[volume]]
		name = "vol0"
		size = "$((size >> 20))MiB"
		servers = ["a"]
		${1:-}
	END
	"$bin" serve --config "$work/a.toml" 2>&1 &
	server=$!
	await ask status vol0
}

stop() { kill "$server" && wait "$server"; }

# measure prints a table row named $1 for the remaining arguments.
measure() {
	sync -f "$work"
	find "$work" -type f -size +1M -exec dd if={} iflag=nocache count=0 status=none \; || true
	local began ms
	began=$(date +%s%3N)
	"${@:2}"
	sync -f "$work"
	ms=$(($(date +%s%3N) - began))
	printf '| %s | %d.%d | %d |\n' "$1" $((ms / 1000)) $((ms % 1000 / 100)) $((size / 2000 / ms)) >&3
}

base() {
	serve "$(printf '[archive]\nurl = "%s"\nkey = "%s"\nevery = "1s"' "$url" "$work/key")"
	ask backup wait vol0
}

mkdir -p "$work"/s3/{blockrepl,restic} "$work/source"
openssl rand -hex 32 >"$work/key"
versitygw --access "$AWS_ACCESS_KEY_ID" --secret "$AWS_SECRET_ACCESS_KEY" --port "$s3" --quiet posix "$work/s3" 2>&1 &
await bash -c ": </dev/tcp/127.0.0.1/$port"

image=$work/source/image
truncate -s "$size" "$image"
for ((off = 0; off < size; off += 2 * stripe)); do
	openssl rand $stripe | dd of="$image" bs=1M seek=$((off >> 20)) iflag=fullblock conv=notrunc status=none
done
sum=$(cksum <"$image")

printf '| %s, half of it data | seconds | MB/s of data |\n|---|---|---|\n' "$1" >&3
measure "qemu-img convert, file to file" qemu-img convert -f raw -O raw "$image" "$work/copy"
rm "$work/copy"

restic init
measure "restic backup" restic backup "$image"
rm "$image"
measure "restic restore" restic restore latest --sparse --target "$work/restored"
rm -r "$work/s3/restic"

serve
nbdcopy --destination-is-zero --flush "$work/restored$image" "nbd://$nbd/vol0"
rm -r "$work/restored"
measure "qemu-img convert, volume to file" qemu-img convert -f raw -O raw "nbd://$nbd/vol0" "$work/copy"
rm "$work/copy"
stop
measure "blockrepl base, with the server's start" base
stop
rm -r "$work/data"

serve
measure "blockrepl restore" ask backup restore vol0 --archive "$url" --key "$work/key"
[[ $(nbdcopy "nbd://$nbd/vol0" - | cksum) == "$sum" ]] || die "the restored volume differs from the source"
stop

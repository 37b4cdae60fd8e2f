#!/bin/bash
# Measures blockrepl beside DRBD, on two User-mode Linux machines that keep their data in memory.
# The script runs three times: on the host, in namespaces that end with it, and on each machine.
set -euo pipefail
die() { echo "drbd.sh: $*" >&2; exit 1; }
self=$(realpath "$0") root=$(realpath "$(dirname "$0")/..")
jobs=("randwrite 4k 1" "randwrite 4k 32" "write 1m 4" "randread 4k 32" "read 1m 4")

host() {
	if [[ $# != 0 ]]; then
		cat >&2 <<-END
			usage: bench/drbd.sh

			Both machines run DRBD 8.4 (protocol C) and a blockrepl server. The first one runs the same fio jobs
			on /dev/drbd0 and /dev/nbd0 in turn, with O_DIRECT. Half of every block is random and half zero.
			/dev/nbd1 is nbdkit's memory plugin, with one copy and no journal: the cost of NBD alone.

			  BIN      the program (default bin/blockrepl)
			  ROUNDS   rounds, of which the table shows the median (default 3)
			  RUNTIME  seconds of one load (default 3)

			Needs root, Debian on amd64, 'make deps' and 4 GiB of memory. The kernel and DRBD's tools go into bin/kernel.
		END
		exit 2
	fi
	BIN=$(realpath -e "${BIN:-$root/bin/blockrepl}") || die "run make build first"
	[[ $EUID == 0 ]] || die "run it as root"
	for tool in fio nbdkit nbd-client; do
		PATH=$PATH:/usr/sbin command -v $tool >/dev/null || die "$tool is missing; run make deps"
	done
	"$root/.ci/kernel" "$root/bin/kernel" new
	"$root/.ci/unpack" "$root/bin/kernel/drbd" drbd-utils
	BIN=$BIN DRBD_BENCH=network exec unshare --net --pid --fork --kill-child "$self"
}

# network boots both machines, and ends with the first.
network() {
	trap 'exit 130' INT TERM
	ip link add bridge type bridge
	ip link set bridge up
	boot 2 >&2 &
	boot 1 | table &
	wait $!
}

boot() {
	local scripts=$root/cmd/blockrepl/e2e/testdata/kernel kernel=$root/bin/kernel/new
	ip tuntap add "tap$1" mode tap
	ip link set "tap$1" master bridge up
	unshare --mount "$scripts/boot.sh" "$kernel" mem=2G seccomp=auto quiet uml_dir=/dev/shm umid=machine con=null con0=null,fd:1 \
		"vec0:transport=tap,ifname=tap$1,depth=64,gro=1" rootfstype=hostfs rootflags=/ ro "init=$scripts/init.sh" \
		"KERNEL=$kernel" "TOOLS=$root/bin/kernel/drbd" "NAME=m$1" "ADDRESS=10.77.0.$1" "PROGRAM=$BIN" "GUEST=$self" \
		DRBD_BENCH=machine "ROUNDS=${ROUNDS:-3}" "RUNTIME=${RUNTIME:-3}" </dev/null 2>&1 || true # table reports a failure
}

# table copies the console to stderr, and prints the medians of its samples.
table() {
	local line samples= job rw bs depth theirs ours
	while read -r line; do
		line=${line%$'\r'}
		echo "$line" >&2
		samples+=$line$'\n'
	done
	[[ $samples == *"all rounds are done"* ]] || die "the measurement failed; see the console above"
	median() { sed -n "s/^$job $1 //p" <<<"$samples" | sort -n | awk '{ v[NR] = $1 } END { printf "%.0f", (v[int((NR + 1) / 2)] + v[int(NR / 2) + 1]) / 2 }'; }
	printf '| median, requests a second | DRBD | nbdkit | blockrepl | ratio to DRBD |\n|---|--:|--:|--:|--:|\n'
	for job in "${jobs[@]}"; do
		read -r rw bs depth <<<"$job"
		theirs=$(median drbd0) ours=$(median nbd0)
		echo "| $rw, $bs, depth $depth | $theirs | $(median nbd1) | $ours | $(awk "BEGIN { printf \"%.2f\", $ours / $theirs }") |"
	done
}

await() {
	local until=$((SECONDS + 120))
	until "$@" >/run/await 2>&1; do
		((SECONDS < until)) || die "timed out: $*: $(</run/await)"
		sleep 0.5
	done
}

machine() {
	modprobe brd rd_nr=1 rd_size=$((200 << 10))
	modprobe drbd usermode_helper=/bin/true
	mkdir -p /var/lib/drbd /run/drbd /run/lock /data
	cat >/etc/drbd.conf <<-END
		global { usage-count no; }
		resource r0 {
			device /dev/drbd0;
			disk /dev/ram0;
			meta-disk internal;
			net { protocol C; max-buffers 8000; max-epoch-size 8000; }
			on m1 { address 10.77.0.1:7789; }
			on m2 { address 10.77.0.2:7789; }
		}
	END
	drbdadm create-md --force r0 >/run/drbdadm 2>&1 || die "$(</run/drbdadm)"
	drbdadm up r0
	mount -t tmpfs -o size=1500M data /data
	blockrepl serve --cluster bench --id "$NAME" --data /data/server --insecure --nbd 0.0.0.0:10809 \
		--server m1=10.77.0.1:10810 --server m2=10.77.0.2:10810 --volume 'vol0 size=200MiB servers=m1,m2' >/run/server.log 2>&1 &
	[[ $NAME == m1 ]] || sleep infinity

	await grep cs:Connected /proc/drbd
	drbdadm -- --clear-bitmap new-current-uuid r0 # both disks are blank, so they need no first sync
	await drbdadm primary r0
	await blockrepl status vol0
	blockrepl attach /dev/nbd0 vol0 10.77.0.1:10809 10.77.0.2:10809 >/run/attach.log 2>&1 &
	await grep -vx 0 /sys/block/nbd0/size
	nbdkit --ipaddr 127.0.0.1 --port 10900 --threads 1 memory 200M
	await nbd-client 127.0.0.1 10900 /dev/nbd1 -name disk
	measure
	grep -q ds:UpToDate/UpToDate /proc/drbd || die "DRBD lost a copy: $(</proc/drbd)"
	blockrepl status vol0 >/run/status || die "blockrepl lost a copy: $(</run/status)"
	echo "all rounds are done"
}

measure() {
	local devices=(drbd0 nbd0 nbd1) job rw bs depth device round
	load() { fio --name=load --filename="/dev/$1" --size=190M --direct=1 --ioengine=libaio --refill_buffers --buffer_compress_percentage=50 --minimal "${@:2}"; }
	# A machine's memory is slow at its first use, and so is a new journal.
	for device in "${devices[@]}"; do
		load "$device" --rw=write --bs=64k --iodepth=8 --loops=3 >/dev/null
		load "$device" --rw=write --bs=1m --iodepth=4 --loops=2 >/dev/null
	done
	for ((round = 0; round < ROUNDS; round++)); do
		for job in "${jobs[@]}"; do
			read -r rw bs depth <<<"$job"
			for device in "${devices[@]}"; do
				load "$device" --rw="$rw" --bs="$bs" --iodepth="$depth" --time_based --runtime="$RUNTIME" |
					awk -F';' -v name="$job $device" '$1 == 3 { print name, $8 + $49 }' # IOPS of reads and writes
			done
		done
		devices=("${devices[@]:1}" "${devices[0]}")
	done
}

"${DRBD_BENCH:-host}" "$@"

# lvm.sh - functions for the tests of thin pools, whose servers run inside the machine. Server a has its
# images in vg-0/thin, b and c have files.
set -e
export DM_DISABLE_UDEV=1 BLOCKREPL_ADMIN=127.0.0.1:11001 LVM_SUPPRESS_FD_WARNINGS=1

prepare() {
	modprobe loop
	modprobe dm-thin-pool
	mkdir -p /run/lock/lvm /run/lvm /etc/lvm /fs/bin
	echo 'activation { monitoring = 0 } global { thin_check_executable = "" }' >/etc/lvm/lvmlocal.conf
	truncate -s 600M /fs/disk
	lvm vgcreate vg-0 "$(losetup --find --show /fs/disk)"
	lvm lvcreate --type thin-pool --zero y --size 160M --name thin vg-0
	lvm lvcreate --type thin --thinpool vg-0/thin --virtualsize 8M --name foreign
	n=0
	for id in a b c; do
		n=$((n + 1))
		mkdir /fs/$id
		mount -t tmpfs -o size=600M,uid=65534 data /fs/$id
		printf 'cluster = "lab"\nid = "%s"\ndata = "/fs/%s/data"\nnbd = ["127.0.0.1:1000%d"]\nadmin = "127.0.0.1:1100%d"\npeer_timeout = "20s"\n' $id $id $n $n >/fs/$id.toml
		[ $id != a ] || echo 'images = "lvm:vg-0/thin"' >>/fs/a.toml
		printf '[[server]]\nid = "%s"\naddr = "127.0.0.1:1200%d"\n' a 1 b 2 c 3 >>/fs/$id.toml
	done
	install "$(readlink /usr/local/bin/blockrepl)" /fs/bin/blockrepl
	# The servers find this lvm first. If /fs/die-after-COMMAND exists, it kills its server after that command.
	printf '#!/bin/sh\n/usr/sbin/lvm "$@" || exit\n! rm "/fs/die-after-$1" 2>/dev/null || kill -9 $PPID\n' >/fs/bin/lvm
	chmod 755 /fs/bin/lvm
}

# disk NAME GROUP/POOL gives server a that pool as a [[disk]].
disk() { printf '[[disk]]\nname = "%s"\npool = "%s"\n' $1 $2 >>/fs/a.toml; }

# group NAME creates a volume group with the pool "thin", on a drive of its own.
group() {
	truncate -s 301M /fs/$1
	loop=$(losetup --find --show /fs/$1)
	dmsetup create drive-$1 --table "0 614400 linear $loop 2048" # at an offset, or LVM would see the group twice
	lvm vgcreate $1 /dev/mapper/drive-$1
	pool $1
}
pool() { lvm lvcreate --yes --type thin-pool --zero y --size 160M --name thin $1; }

# unplug GROUP removes the devices of a group whose drive has died, as a reboot would.
unplug() {
	for device in $(dmsetup ls | grep -o "^$1-[^[:space:]]*") drive-$1; do dmsetup remove "$device" || true; done
	! dmsetup ls | grep "^$1-\|^drive-$1" && rm -rf /dev/$1
}

# holds GROUP N succeeds if the group has N logical volumes of a server.
holds() { [ "$(lvm lvs --noheadings --options lv_name $1 | grep -c blockrepl-)" = $2 ]; }

# on VOLUME GROUP succeeds if a's image of the volume is a logical volume of that group.
on() { says "^/dev/$2/" readlink /fs/a/data/images/$1.img && test -b /fs/a/data/images/$1.img; }

# start ID runs a server with the capabilities of deploy/systemd/lvm.conf. Without udev, lvm needs two more to
# make device nodes.
start() {
	caps=-all,+sys_admin,+dac_override,+fowner,+ipc_lock,+mknod,+chown
	env -u BLOCKREPL_ADMIN PATH=/fs/bin:$PATH setpriv --reuid 65534 --regid disk --clear-groups --no-new-privs --bounding-set $caps --inh-caps $caps --ambient-caps $caps \
		/fs/bin/blockrepl serve --config /fs/$1.toml >>/fs/$1.log 2>&1 &
	echo $! >/fs/$1.pid
	await blockrepl volume list --admin "$(sed -n 's/^admin = "\(.*\)"/\1/p' /fs/$1.toml)"
}

gone() { ! grep -qs '^State:.[^Z]' "/proc/$(cat /fs/$1.pid)/status"; }
crash() { kill -9 "$(cat /fs/$1.pid)" && await gone $1; }

# await COMMAND... repeats it until it succeeds, for up to 100 seconds.
await() {
	end=$(($(date +%s) + 100))
	until "$@" >/fs/awaited 2>&1; do
		[ "$(date +%s)" -lt $end ] || { echo "in vain: $*"; cat /fs/awaited; return 1; }
		sleep 0.5
	done
}

says() { text=$1 && shift && "$@" >/fs/said 2>&1 || true; grep -q -- "$text" /fs/said || { cat /fs/said; return 1; }; }
io() { volume=$1 && shift && qemu-io -f raw "$@" "nbd://127.0.0.1:10001/$volume%3Fclient=test"; }
discard() { blockrepl volume remove --yes --accept-loss "$(blockrepl volume list | grep -o "$1~[0-9a-f]*" | head -n 1)"; }
healthy() { await blockrepl status "$@"; }

# has NAME... succeeds if a's logical volumes are those of these volumes.
has() {
	got=$(lvm lvs --noheadings --options lv_name @blockrepl:lab:a | sed 's/ *blockrepl-\(.*\)-.*/\1/' | sort | xargs)
	[ "$got" = "$*" ] || { echo "logical volumes: $got; want: $*"; return 1; }
}

# uses NAME MIB succeeds if the volume's image has allocated that much of the pool.
uses() {
	got=$(($(dmsetup status "$(readlink -f /fs/a/data/images/$1.img)" | cut -d' ' -f4) / 2048))
	[ $got = $2 ] || { echo "$1 uses $got MiB, want $2"; return 1; }
}

#!/usr/bin/env bash
# lab.sh PROGRAM DIR - runs a Linux guest under libvirt, by the recipe of docs/platforms/libvirt.md, and fails at the
# first wrong outcome. DIR comes from lab-build.sh, and gets the logs. `make libvirt` runs both scripts.
#
# The hosts a, b and c each run a server, and a and b also run libvirtd. A host is a set of namespaces with its own /etc and
# /var, on a network that leads nowhere else. All of it is in memory, and ends with this script.
set -euo pipefail
[ $$ = 1 ] || exec timeout 30m unshare --mount --net --pid --fork --kill-child --mount-proc "$0" "$@"
program=$(realpath "$1") dir=$(realpath "$2") deploy=$(realpath "$(dirname "$0")/..") lab=/dev/shm
unset "${!BLOCKREPL_@}" "${!LIBVIRT_@}"
export LC_ALL=C PATH=/usr/sbin:/usr/bin:$PATH
declare -A number=([a]=1 [b]=2 [c]=3) pid

step() { echo "== $(date +%T) $*"; }
fail() { echo "$*" >&2 && exit 1; }

finish() {
	[ $? = 0 ] || echo "FAILED; the logs are in $dir/logs" >&2
	for h in a b; do cp $lab/$h/var/log/libvirt/qemu/vm1.log "$dir/logs/$h-qemu.log" 2>/dev/null || true; done
}

# eventually COMMAND... repeats the command until it succeeds.
eventually() {
	local end=$((SECONDS + 120))
	until "$@" &>$lab/said; do
		((SECONDS < end)) || fail "waited in vain for: $*: $(<$lab/said)"
		sleep 0.5
	done
}

# The hosts

# on HOST COMMAND...
on() { nsenter --target "${pid[$1]}" --mount --net --uts --pid="/proc/${pid[$1]}/ns/pid_for_children" "${@:2}"; }
virsh() { on "$1" virsh --quiet --connect qemu:///system "${@:2}"; }

install_host() {
	local root=$lab/$1
	mkdir -p "$root"/{etc,var/lib/blockrepl,var/log/libvirt/qemu}
	ln -s /run "$root/var/run"
	cp -r $lab/package/etc "$root"
	systemd-sysusers --root "$root" - <<<$'u root 0\nu libvirt-qemu -\n'"$(<"$deploy/systemd/sysusers.conf")" 2>/dev/null
	systemd-id128 new >"$root/etc/machine-id"
	printf '10.77.0.%s\n' '1 a' '2 b' '3 c' >"$root/etc/hosts"
	printf '%s\n' listen_tls=0 listen_tcp=1 auth_{tcp,unix_rw,unix_ro}='"none"' 'host_uuid_source="machine-id"' >"$root/etc/libvirt/libvirtd.conf"
	printf '%s\n' {user,group}='"libvirt-qemu"' 'security_driver="none"' 'stdio_handler="file"' {cgroup_controllers,namespaces}='[]' \
		remember_owner=0 max_core=0 >"$root/etc/libvirt/qemu.conf"
}

power_on() {
	ip netns add "$1"
	ip link add name "$1" up master lan type veth peer name eth0 address "02:00:00:00:00:0${number[$1]}" netns "$1"
	ip -n "$1" -batch - <<<$'link set lo up\nlink set eth0 up\n'"address add 10.77.0.${number[$1]}/24 dev eth0"
	nsenter --net="/run/netns/$1" unshare --mount --uts --pid --fork --kill-child --mount-proc bash -ec "
		hostname $1
		mount -t overlay -o lowerdir=$lab/package/usr:$dir/backports/usr:/usr usr /usr
		mount --bind {$dir/backports,}/usr/lib/x86_64-linux-gnu/libvirt # hides the drivers of the older libvirt
		for d in etc var; do mount --bind $lab/$1/\$d /\$d; done
		for d in /run /sys/fs/cgroup; do mount -t tmpfs -o mode=755 tmpfs \$d; done
		systemd-id128 new --uuid >/run/boot_id
		mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
		mkdir -p /run/systemd/system # so that setup gives its files to the user of the unit
		touch $lab/booted
		sleep infinity & wait" &
	pid[$1]=$!
	disown
	eventually rm $lab/booted
}

# power_off cuts the link first, so that no peer sees a connection close.
power_off() {
	ip link delete dev "$1"
	kill -KILL "${pid[$1]}"
	ip netns delete "$1"
}

# start_units starts the daemons in the order of their units, and the server with the user and the group of its unit.
start_units() {
	on "$1" install -d -o blockrepl -g blockrepl-clients /run/blockrepl /var/lib/blockrepl
	(umask 077 && on "$1" setsid --fork setpriv --reuid blockrepl --regid blockrepl-clients --clear-groups \
		blockrepl serve --config /etc/blockrepl/blockrepl.toml &>>"$dir/logs/$1-server.log")
	eventually on "$1" test -S /run/blockrepl/nbd.sock
	[ "$1" = c ] || on "$1" setsid --fork libvirtd --listen &>>"$dir/logs/$1-libvirtd.log"
}

# The guest, whose host is $at

agent() { virsh "$at" qemu-agent-command vm1 --timeout 60 "$1"; }

# guest SCRIPT runs the script in the guest, and passes its output and its failure on.
guest() {
	local id status
	id=$(agent "$(jq -n --arg script "exec 2>&1; $1" \
		'{execute: "guest-exec", arguments: {path: "/bin/sh", arg: ["-ec", $script], "capture-output": true}}')" | jq -e .return.pid) || return
	until [[ ${status:-} = *'"exited":true'* ]]; do
		sleep 0.2
		status=$(agent "{\"execute\": \"guest-exec-status\", \"arguments\": {\"pid\": $id}}") || return
	done
	jq -j '.return."out-data" // "" | @base64d' <<<"$status"
	[[ $status = *'"exitcode":0'* ]]
}

boot() {
	at=$1
	virsh "$at" start vm1
	eventually agent '{"execute": "guest-ping"}'
	guest 'mount /dev/vda /data; mount /dev/vdb /log'
}

start_writing() { guest 'rm -f /data/numbers /log/numbers; touch /run/synced; count >/dev/null 2>&1 &'; }
synced() { guest 'wc -l </run/synced'; }

# has_numbers N checks that both disks have the numbers from 1 to N. It reads past the guest's cache.
has_numbers() {
	guest "seq $1 >/run/want; for d in data log; do dd if=/\$d/numbers iflag=direct bs=1M status=none | head -n $1 | cmp - /run/want; done" ||
		fail "a synced write is lost"
}

# goes_on checks that the guest syncs further writes, has lost none, and has seen no error.
goes_on() {
	local want
	want=$(($(synced) + 3))
	eventually guest "[ \$(wc -l </run/synced) -ge $want ]"
	has_numbers "$want"
	guest '! dmesg | grep -E "I/O error|EXT4-fs error"' || fail "the guest has seen an error"
	echo "the guest on $at has synced $want writes to each disk"
}

migrate() { virsh "$at" migrate --live --persistent vm1 "qemu+tcp://$1/system" "${@:2}"; }
move() { migrate "$1" && at=$1; }
is_sending() { virsh "$at" domjobinfo vm1 | grep -E 'Memory processed: +[1-9]'; }

# is_refused HOST COMMAND... checks that the virsh command does not start the VM there, and that its error names the holder.
is_refused() {
	local said
	! said=$(virsh "$@" 2>&1) || fail "a second $2 on $1 was admitted"
	[[ $said = *"@$at\""* ]] || fail "the refusal does not name the holder: $said"
	echo "a $2 on $1 is refused"
}

step "install three hosts"
rm -rf "$dir/logs"
mkdir "$dir/logs"
for d in $lab /run; do mount -t tmpfs -o mode=755 tmpfs "$d"; done
trap finish EXIT
"$deploy/packages/install.sh" "$program" /usr $lab/package
install -m 644 "$dir"/{vmlinuz,initrd} $lab
# The guest is emulated. A KVM that only root may open would make libvirt probe QEMU anew before each migration.
install -m 0 /dev/null $lab/no-kvm
[ ! -e /dev/kvm ] || mount --bind $lab/no-kvm /dev/kvm
ip link add name lan up type bridge
for h in a b c; do
	install_host $h
	power_on $h
	if [ $h = a ]; then
		on a blockrepl setup --no-volume --no-disks 10.77.0.{1,2,3}
	else
		on $h blockrepl setup --no-disks --from - <$lab/a/etc/blockrepl/certs/server-$h.setup
	fi >/dev/null
	on $h usermod -aG blockrepl-clients libvirt-qemu
	start_units $h
done

step "define a VM with two disks on a and b"
mkfs.ext4 -q $lab/ext4 64M >/dev/null
for v in vm1-data vm1-log; do
	eventually on a blockrepl volume create $v 64MiB --group vm1
	on a qemu-img convert -n --target-is-zero -f raw -O raw $lab/ext4 "nbd+unix:///$v?socket=/run/blockrepl/nbd.sock"
done
cat >$lab/vm1.xml <<END
<domain type='qemu'>
  <name>vm1</name> <uuid>$(systemd-id128 new --uuid)</uuid> <memory unit='MiB'>192</memory> <features><acpi/></features>
  <os>
    <type arch='x86_64' machine='q35'>hvm</type> <kernel>$lab/vmlinuz</kernel> <initrd>$lab/initrd</initrd>
    <cmdline>quiet mitigations=off cryptomgr.notests</cmdline>
  </os>
  <devices>
    <controller type='usb' model='none'/> <memballoon model='none'/>
    <channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
    $(on a blockrepl volume xml vm1-data)
    $(on a blockrepl volume xml vm1-log --device vdb)
  </devices>
</domain>
END
for h in a b; do eventually virsh $h define $lab/vm1.xml; done
virsh a version
boot a
start_writing
goes_on

step "a second start"
is_refused b start vm1
goes_on

step "a migration, and back"
move b
goes_on
is_refused a start vm1
move a
goes_on

step "a migration that is aborted"
migrate b --bandwidth 1 &
migration=$!
eventually is_sending
virsh a domjobabort vm1
! wait $migration || fail "the migration has succeeded"
is_refused b start vm1
goes_on

step "a migration of a paused VM, and a second start before its first write"
virsh a suspend vm1
move b
is_refused a start vm1
virsh b resume vm1
goes_on

for to in b a; do
	step "a save on $at, a restore on $to, and a second start before its first write"
	virsh "$at" save vm1 $lab/saved
	at=$to
	virsh $at restore $lab/saved --paused
	is_refused "$(tr ab ba <<<$at)" start vm1
	virsh $at resume vm1
	goes_on
done

step "a restore while the VM runs elsewhere"
is_refused b restore $lab/saved
goes_on

step "a host dies, and the VM starts elsewhere"
virsh a autostart vm1
before=$(synced)
power_off a
is_refused b start vm1
for v in vm1-data vm1-log; do on b blockrepl volume release $v; done
boot b
has_numbers "$before"
start_writing
goes_on

step "the host returns with autostart"
power_on a
start_units a
eventually grep -Pzo '(?s)Failed to autostart.*@b" holds it' "$dir/logs/a-libvirtd.log"
[ "$(virsh a domstate vm1)" = "shut off" ] || fail "the VM runs on both hosts"
goes_on

step "a rollback of both disks"
guest 'echo monday | tee /data/day >/log/day'
virsh b domfsfreeze vm1
on b blockrepl snapshot create group:vm1@monday
virsh b domfsthaw vm1
guest 'echo friday | tee /data/day >/log/day; sync'
virsh b destroy vm1
on b blockrepl snapshot rollback group:vm1@monday --yes
boot a
[ "$(guest 'cat /data/day /log/day')" = $'monday\nmonday' ] || fail "the disks are not those of the snapshot"
start_writing
goes_on

step "all outcomes were right"

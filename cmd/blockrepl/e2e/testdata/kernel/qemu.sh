#!/bin/sh
# qemu.sh ARGUMENT... - boots the kernel that .ci/cloud-kernel has put into the current directory. The arguments are those
# of User-mode Linux, so a test can use either. The processor is emulated, because few test hosts can use KVM.
# Each argument disk=OPTIONS adds a virtio disk, with the options of QEMU's -drive.
set -ef
mount -t tmpfs run /run

# serve TAG DIR lets the guest mount a directory of this host. The guest caches a file for good once it has read it.
serve() {
	PATH=$PATH:/usr/libexec:/usr/lib/qemu virtiofsd --socket-path="/run/$1" -o "source=$2,cache=always,sandbox=chroot,log_level=err" &
	timeout 30 sh -c "until [ -S /run/$1 ]; do sleep 0.05; done"
	devices="$devices -chardev socket,id=$1,path=/run/$1 -device vhost-user-fs-pci,chardev=$1,tag=$1"
}
devices=
serve host /
serve kernels "$(realpath ..)" # overlayfs refuses layers that lie inside each other on one file system

line="console=ttyS0 panic=-1 mitigations=off no_timer_check cryptomgr.notests net.ifnames=0 QEMU=1"
for argument; do
	case $argument in
	mem=*) memory=${argument#mem=} ;;
	init=*) line="$line INIT=${argument#init=}" ;;
	disk=*) devices="$devices -drive if=virtio,${argument#disk=}" ;;
	vec?:*)
		tap=${argument#*ifname=}
		tap=${tap%%,*}
		card=${argument%%:*}
		mac=52:54$(echo "$tap" | md5sum | sed 's/../:&/g' | cut -c1-12)
		devices="$devices -netdev tap,id=$card,ifname=$tap,script=no,downscript=no -device virtio-net-pci,netdev=$card,mac=$mac,romfile="
		;;
	seccomp=* | uml_dir=* | umid=* | con=* | con0=* | root*) ;;
	*) line="$line $argument" ;;
	esac
done
# The processor lacks cx16, because the cmpxchg16b of QEMU 7.2 can corrupt the flags, and the guest's kernel then panics.
# shellcheck disable=SC2086 # devices holds several arguments
exec qemu-system-x86_64 -accel tcg -cpu qemu64,+rdrand,-cx16 -nodefaults -display none -serial stdio -no-reboot -m "$memory" \
	-object "memory-backend-memfd,id=memory,size=$memory,share=on" -machine q35,memory-backend=memory $devices \
	-kernel vmlinuz -initrd initrd -append "$line" </dev/null

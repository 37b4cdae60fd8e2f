#!/usr/bin/env bash
# lab-build.sh DIR - puts what lab.sh needs into DIR, from Debian's packages; nothing is installed.
#	backports        a libvirt that keeps <reconnect>
#	vmlinuz, initrd  the guest: busybox and QEMU's guest agent
set -euo pipefail
unpack=$(realpath "$(dirname "$0")/../../.ci/unpack")
mkdir -p "$1"
cd "$1"

if [ ! -e backports ]; then
	mkdir -p apt/lists/partial
	release=$(. /etc/os-release && echo "$VERSION_CODENAME")
	mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Identifier: Packages' "Codename: $release" | head -n 1)
	echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${mirror:?apt names no mirror of $release} $release-backports main" >apt/sources.list
	cat >apt/apt.conf <<-END
		Dir::Etc::sourcelist "$PWD/apt/sources.list";
		Dir::Etc::sourceparts "/dev/null";
		Dir::State::lists "$PWD/apt/lists";
		Dir::State::status "/dev/null";
	END
	APT_CONFIG=$PWD/apt/apt.conf "$unpack" backports libvirt0 libvirt-{common,clients,daemon,daemon-common,daemon-driver-qemu}
	rm -r apt
fi

"$unpack" kernel "$(apt-cache depends linux-image-cloud-amd64 | sed -n 's/^ *Depends: \(linux-image-.*\)/\1/p')"
"$unpack" programs busybox-static qemu-guest-agent
cp kernel/boot/vmlinuz-* vmlinuz

rm -rf root
mkdir -p root/{bin,dev,proc,sys,run,modules,data,log}
cp programs/bin/busybox programs/sbin/qemu-ga root/bin
ldd root/bin/qemu-ga | grep -o '/[^ ]*' | xargs cp -L --parents -t root
cp kernel/lib/modules/*/kernel/drivers/{virtio,block,char}/virtio*.ko root/modules
cat >root/init <<'END'
#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
for m in _ring '' _pci_modern_dev _pci_legacy_dev _pci _blk _console; do insmod /modules/virtio$m.ko; done
until [ -e /dev/vport* ]; do sleep 0.1; done
exec qemu-ga -p /dev/vport* -t /run
END
# The guest's workload appends the next number to a file on each disk, and notes in memory which number is synced.
cat >root/bin/count <<'END'
#!/bin/sh -e
n=0
while :; do
	n=$((n + 1))
	echo $n | tee -a /data/numbers >>/log/numbers
	sync /data/numbers /log/numbers
	echo $n >>/run/synced
	sleep 0.2
done
END
chmod +x root/init root/bin/count
(cd root && find . | bin/busybox cpio -o -H newc 2>/dev/null) >initrd
rm -r root

package e2e

import (
	"os"
	"path/filepath"
	"testing"
)

// inCampaign skips a test that needs more programs and minutes than each run has.
func inCampaign(t *testing.T) {
	t.Helper()
	if os.Getenv("BLOCKREPL_CAMPAIGN") != "1" {
		t.Skip("`make kernel` runs it")
	}
}

// TestRecipeLUKSAndLVMOutliveTheMaster puts LUKS on the attached device, LVM on that and ext4 above,
// as docs/platforms/recipes.md says, kills the master below a load, and lets all of them grow.
func TestRecipeLUKSAndLVMOutliveTheMaster(t *testing.T) {
	inCampaign(t)
	r := startRig(t, "new", setup{size: "128MiB", onDegraded: "majority"})
	r.m.attach("nbd0", volumeName)
	// There is no udev, and the usual hash of the passphrase takes long.
	const bare = "set -e; export DM_DISABLE_UDEV=1; "
	r.m.run(bare + `modprobe dm-crypt; mkdir -p /run/cryptsetup /run/lock/lvm
		printf secret | cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 /dev/nbd0 -
		printf secret | cryptsetup open --allow-discards /dev/nbd0 crypt0 -
		lvm vgcreate vg0 /dev/mapper/crypt0
		lvm lvcreate -W n -n data -l 100%%FREE vg0
		mkfs.ext4 -q /dev/vg0/data
		mkdir -p /fs/data && mount /dev/vg0/data /fs/data`)
	r.m.startLoad("/fs/data", "")
	r.m.awaitSteps()
	r.scenario("MasterIsKilled", func() { r.upset(killing("is killed")) })
	r.scenario("AllGrow", func() {
		wantExit(r.t, r.c.server("a").command("volume", "resize", volumeName, "256MiB"), 0)
		r.m.run(bare + `until [ "$(cat /sys/block/nbd0/size)" = 524288 ]; do sleep 0.1; done
			printf secret | cryptsetup resize crypt0 -
			lvm pvresize /dev/mapper/crypt0
			lvm lvextend -l +100%%FREE vg0/data
			resize2fs /dev/vg0/data
			[ "$(df -m --output=size /fs/data | tail -n 1)" -gt 200 ]`)
		r.m.awaitSteps()
	})
	r.m.endLoad("/fs/data")
	r.m.run(bare + "umount /fs/data; e2fsck -fn /dev/vg0/data; lvm vgchange -an vg0; cryptsetup close crypt0")
	r.m.endAttach("nbd0")
	r.c.finish()
}

// TestRecipeEncryptionAtRest runs both recipes of docs/security/security.md, and searches the layer below each for the plain
// text.
func TestRecipeEncryptionAtRest(t *testing.T) {
	inCampaign(t)
	need(t, "cryptsetup", "setpriv", "losetup", "mkfs.xfs", "mkfs.ext4")
	functions, err := filepath.Abs("testdata/kernel/luks.sh")
	if err != nil {
		t.Fatal(err)
	}
	m := newNetwork(t).boot(new(cluster), "new", "host1", "mem=1400M")
	for _, step := range []struct{ name, script string }{
		{"BelowTheData", `prepare
			format "$(cat /fs/loop)"; unlock "$(cat /fs/loop)" blockrepl
			mkfs.xfs -q /dev/mapper/blockrepl; mount /dev/mapper/blockrepl /fs/data; chown 65534 /fs/data
			start; attach
			echo below-the-data | dd of=/dev/nbd0 conv=fsync status=none
			end /fs/attach.pid; end /fs/pid
			shows below-the-data /fs/data/images/vol0.img
			umount /fs/data; cryptsetup close blockrepl
			shows LUKS /fs/disk; hides below-the-data /fs/disk`},
		{"AfterUnlocking", `unlock "$(cat /fs/loop)" blockrepl; mount /dev/mapper/blockrepl /fs/data
			start; attach
			[ "$(head -n 1 /dev/nbd0)" = below-the-data ]`},
		{"AboveTheVolume", `format /dev/nbd0; unlock /dev/nbd0 crypt0
			mkfs.ext4 -q /dev/mapper/crypt0; mkdir /fs/mnt; mount /dev/mapper/crypt0 /fs/mnt
			echo above-the-volume >/fs/mnt/file
			umount /fs/mnt; cryptsetup close crypt0; end /fs/attach.pid; end /fs/pid
			shows LUKS /fs/data/images/vol0.img; hides above-the-volume /fs/data/images/vol0.img
			start; attach; unlock /dev/nbd0 crypt0; mount /dev/mapper/crypt0 /fs/mnt
			[ "$(cat /fs/mnt/file)" = above-the-volume ]
			umount /fs/mnt; cryptsetup close crypt0; end /fs/attach.pid; end /fs/pid`},
	} {
		if out, err := m.try(". " + functions + "\n" + step.script); err != nil {
			log, _ := m.try("tail -n 30 /fs/log /fs/attach.log")
			t.Fatalf("%s: %v\n%s\n%s", step.name, err, out, log)
		}
	}
}

package e2e

import (
	"path/filepath"
	"testing"
)

// TestRecipeImagesInAThinPool runs a server with images = "lvm:…" on real LVM, as docs/servers/lvm.md describes it, and
// takes it through every way to get and lose a copy.
func TestRecipeImagesInAThinPool(t *testing.T) {
	runOnLVM(t, []lvmStep{
		{"PoolIsChecked", `prepare
			blockrepl check --config /fs/a.toml
			says 'there is no thin pool vg-0/none' blockrepl check --config /fs/a.toml --images lvm:vg-0/none
			lvm lvchange --zero n vg-0/thin
			says 'lvchange --zero y' blockrepl check --config /fs/a.toml
			lvm lvchange --zero y vg-0/thin
			lvm vgchange --activate n vg-0
			start b; start c; start a; await says 'link up" peer=b' cat /fs/a.log; await says 'link up" peer=c' cat /fs/a.log`},
		{"Create", `blockrepl volume create db 32MiB --servers a,b
			has db; uses db 0; test -f /fs/b/data/images/db.img
			says 'thin pool vg-0/thin lacks' blockrepl volume create huge 1GiB --servers a
			io db -c 'write -P 1 0 16M' -c 'write -P 2 31M 512'
			await uses db 16
			says 'image in vg-0/blockrepl-db-' blockrepl status db`},
		{"TrimFreesChunks", `io db -c 'discard 4100k 8M' -c 'write -z 20M 8M' -c 'read -P 1 0 4100k' -c 'read -P 0 4100k 8M' -c 'read -P 1 12292k 4092k'
			await uses db 8`},
		{"Grow", `blockrepl volume resize db 49MiB
			io db -c 'read -P 0 32M 17M' -c 'write -P 3 48M 1M'
			await uses db 9; blockrepl volume scrub db --server b`},
		{"Clone", `blockrepl snapshot create db@monday; io db -c 'write -P 9 48M 64k'; blockrepl volume clone db@monday copy
			has copy db; await uses copy 9; io copy -c 'read -P 3 48M 1M'; io db -c 'write -P 3 48M 64k'
			says blockrepl-db- lvm lvs -o origin; blockrepl volume scrub copy --server b`},
		{"RenameRemoveAndRestore", `blockrepl volume rename copy old
			blockrepl volume remove --yes old; has copy db
			blockrepl volume undelete old; healthy old; io old -c 'read -P 3 48M 1M'
			blockrepl volume remove --yes old
			blockrepl volume create copy 8MiB --servers a; has copy copy db
			discard old; has copy db
			blockrepl volume remove --yes copy
			discard copy; has db`},
		{"MemberAdd", `blockrepl volume create added 16MiB --servers b
			qemu-io -f raw -c 'write -P 4 1M 2M' 'nbd://127.0.0.1:10002/added%3Fclient=test'
			blockrepl volume member add added a; healthy added
			has added db; await uses added 2; blockrepl volume scrub added`},
		{"DrainMovesACopyIntoThePool", `blockrepl volume create moved 16MiB --servers b,c
			blockrepl server drain c
			has added db moved; healthy moved`},
		{"Reboot", `crash a; lvm vgchange --activate n vg-0
			blockrepl check --config /fs/a.toml
			start a; healthy db; io db -c 'read -P 3 48M 1M'; blockrepl volume scrub db --server b; has added db moved`},
		{"CrashAtCreation", `touch /fs/die-after-lvcreate
			says . blockrepl volume create half 8MiB --servers b,a --admin 127.0.0.1:11002
			await gone a; has added db half moved
			start a; await has added db moved`},
		{"CrashAtGrowth", `healthy db; touch /fs/die-after-lvextend
			says . blockrepl volume resize db 64MiB
			await gone a; start a; healthy db; io db -c 'read -P 0 49M 15M'`},
		{"LostVolumeIsRefilledOnRequest", `crash a; lvm lvremove --yes "$(readlink /fs/a/data/images/added.img)"
			start a; await says 'is missing; if it is lost' blockrepl status added --server a; has db moved
			rm /fs/a/data/images/added.img; touch /fs/a/data/images/added.img
			await says 'image could be opened' cat /fs/a.log; has added db moved
			await says 'member exclude added a' blockrepl status added --server b
			blockrepl volume member exclude added a; healthy added; await uses added 2`},
		// Each 4 KiB write takes a chunk of 64 KiB, and the page cache hides that from the pool.
		{"FullPoolHoldsWrites", `blockrepl volume create big 256MiB --servers a --ignore-space --no-majority
			(qemu-img bench -f raw -w --pattern 5 -c 3200 -d 32 -s 4k -S 64k 'nbd://127.0.0.1:10001/big%3Fclient=test' && touch /fs/written) >/fs/bench.log 2>&1 &
			await says 'in thin pool vg-0/thin' blockrepl status big
			test ! -e /fs/written
			lvm lvextend --size 400M vg-0/thin
			await test -e /fs/written; healthy big; await uses big 200
			io big -c 'read -P 5 204736k 4k' -c 'read -P 0 204740k 60k'
			if dmesg | grep 'out-of-data-space\|I/O error'; then exit 1; fi`},
		{"CopyLeaves", `blockrepl volume member remove moved a --yes
			await blockrepl volume remove moved --copy a --yes; has added big db moved
			discard moved; has added big db`},
		{"ForeignVolumeIsLeftAlone", `lvm lvchange --deltag blockrepl:lab:a "$(readlink /fs/a/data/images/big.img)"
			blockrepl volume remove --yes big
			says 'leaves it alone' discard big
			says blockrepl-big- lvm lvs; says foreign lvm lvs`},
		// Linux splits a discard inside such a chunk, and the pool ignores both halves.
		{"ZeroesInChunksOfAnOddSize", `crash a; lvm lvcreate --type thin-pool --zero y --chunksize 192k --size 120M --name odd vg-0
			sed -i s,vg-0/thin,vg-0/odd, /fs/a.toml; start a
			blockrepl volume create odd 16MiB --servers a
			io odd -c 'write -P 7 0 16M' -c 'read -P 7 0 16M'; await uses odd 16
			for at in 1 5 9 13; do io odd -c "write -z ${at}M 2M" -c "read -P 0 ${at}M 2M" -c "read -P 7 $((at + 2))M 1M"; done
			await uses odd 9
			io odd -c 'discard 192k 16192k'
			crash a; start a; healthy odd; io odd -c 'read -P 7 0 192k' -c 'read -P 0 192k 16192k'; await uses odd 0`},
	})
}

// TestRecipeThinPoolsAsDisks runs a server with two thin pools as [[disk]] tables on real LVM, as docs/servers/disks.md describes
// them.
func TestRecipeThinPoolsAsDisks(t *testing.T) {
	runOnLVM(t, []lvmStep{
		{"PoolsAreChecked", `prepare; sed -i '/^images/d' /fs/a.toml; sed -i s/20s/4s/ /fs/?.toml
			group vg1; disk one vg1/thin; disk two vg2/thin
			says 'vg2' blockrepl check --config /fs/a.toml
			says 'lacks the privileges' setpriv --reuid 65534 --regid 65534 --clear-groups /fs/bin/blockrepl check --config /fs/a.toml
			start b; start a; await says 'link up" peer=b' cat /fs/a.log; start c
			await says 'disk two .*missing' blockrepl status; if grep privileges /fs/said; then exit 1; fi`},
		{"Create", `blockrepl volume create db 32MiB --servers a,b,c --heal-after off; on db vg1
			io db -c 'write -P 1 0 16M'; await uses db 16
			says 'a/one' blockrepl disk list`},
		{"Clone", `group vg2; await says 'a/two  *ok' blockrepl disk list; healthy
			blockrepl snapshot create db@monday; io db -c 'write -P 2 0 1M'; blockrepl volume clone db@monday copy --servers a,b
			on copy vg1; says blockrepl-db lvm lvs -o origin vg1; io copy -c 'read -P 1 0 16M'; healthy copy; blockrepl volume scrub copy`},
		{"Drain", `blockrepl disk drain a/one
			on db vg2; on copy vg2; await holds vg1 0; await uses db 16
			io db -c 'read -P 2 0 1M' -c 'read -P 1 1M 15M'; blockrepl volume scrub db
			blockrepl volume remove --yes copy; discard copy; await holds vg2 1`},
		{"DrainOutlastsAReboot", `crash a; lvm vgchange --activate n vg1 vg2
			sed -i 's,executable = "",executable = "/bin/false",' /etc/lvm/lvmlocal.conf; start a
			await says 'cannot be activated' blockrepl status
			sed -i s,/bin/false,, /etc/lvm/lvmlocal.conf; healthy db
			says 'a/one.*drain' blockrepl disk list`},
		{"EmptyPoolIsReplaced", `lvm lvremove --yes vg1/thin; pool vg1
			await says 'a/one  *ok' blockrepl disk list`},
		{"FullPoolHoldsOnlyItsOwnWrites", `blockrepl volume create big 256MiB --servers a --ignore-space --no-majority; on big vg1
			(qemu-img bench -f raw -w --pattern 5 -c 3200 -d 32 -s 4k -S 64k 'nbd://127.0.0.1:10001/big%3Fclient=test' && touch /fs/written) >/fs/bench.log 2>&1 &
			await says 'vg1/thin' blockrepl status big
			io db -c 'write -P 3 16M 1M'; test ! -e /fs/written
			truncate -s 300M /fs/more; lvm vgextend vg1 "$(losetup --find --show /fs/more)"; lvm lvextend --size 400M vg1/thin
			await test -e /fs/written; healthy big; io big -c 'read -P 5 204736k 4k'
			if dmesg | grep 'out-of-data-space\|I/O error'; then exit 1; fi
			blockrepl volume remove --yes big; discard big; await holds vg1 0`},
		{"PoolIsReplacedWhileTheServerIsDown", `crash a; lvm lvremove --yes vg2/thin; pool vg2; start a
			healthy db; await uses db 17; blockrepl volume scrub db`},
		{"DriveFailsAndIsReplaced", `healthy; vg=$(readlink /fs/a/data/images/db.img | cut -d/ -f3)
			dmsetup wipe_table --force drive-$vg
			await says 'disk .* has failed' blockrepl status
			io db -c 'write -P 4 17M 1M'
			await unplug $vg; rm /fs/$vg; group $vg
			healthy db; await uses db 18; blockrepl volume scrub db; healthy`},
		{"EarlierPoolReturnsWithAnOnlyCopy", `blockrepl volume remove --yes db; discard db
			blockrepl disk drain a/one; blockrepl volume create only 8MiB --servers a; on only vg2
			io only -c 'write -P 6 0 1M'; crash a
			lvm vgchange --activate n vg2; lvm vgrename vg2 away; mv /fs/vg2 /fs/away; dmsetup rename drive-vg2 drive-away; group vg2
			start a; await says 'replaced' blockrepl status only; crash a
			lvm vgremove --yes vg2; lvm vgrename away vg2
			start a; healthy only; io only -c 'read -P 6 0 1M'`},
	})
}

// TestRecipeThinPoolOfThePreviousReleaseGetsAStore upgrades a killed server whose only copies are in a thin pool, and then moves
// their logs and snapshots to a disk with the key store.
func TestRecipeThinPoolOfThePreviousReleaseGetsAStore(t *testing.T) {
	inCampaign(t)
	const whole = `
			healthy db; io db -c 'read -P 2 0 1M' -c 'read -P 1 1M 3M'; on db vg1
			healthy copy; io copy -c 'read -P 1 0 4M'; on copy vg1
			qemu-io -r -f raw -c 'read -P 1 0 4M' 'nbd://127.0.0.1:10001/db%3Fat=monday'`
	runOnLVM(t, []lvmStep{
		{"PreviousRelease", `prepare; sed -i '/^images/d' /fs/a.toml; sed -i s/20s/4s/ /fs/?.toml
			group vg1; disk one vg1/thin; install ` + releasedProgram(t, previousCommit) + ` /fs/bin/blockrepl
			start b; start c; start a; await says 'link up" peer=b' cat /fs/a.log; await says 'link up" peer=c' cat /fs/a.log
			/fs/bin/blockrepl volume create db 8MiB --servers a; io db -c 'write -P 1 0 4M'
			/fs/bin/blockrepl snapshot create db@monday; /fs/bin/blockrepl volume clone db@monday copy --servers a
			io db -c 'write -P 2 0 1M'`},
		{"Upgrade", `crash a; install /usr/local/bin/blockrepl /fs/bin/blockrepl; start a` + whole},
		{"Store", `crash a; mkdir /fs/ssd; mount -t tmpfs -o size=600M,uid=65534 ssd /fs/ssd
			printf 'store = "ssd"\n[[disk]]\nname = "ssd"\npath = "/fs/ssd"\n' >>/fs/a.toml; start a
			for name in db copy; do await says "volume=$name" grep 'checksums have moved.*disk=ssd' /fs/a.log; done` + whole},
		{"Reboot", `io db -c 'write -P 3 4M 1M'; crash a; lvm vgchange --activate n vg1; start a` + whole + `
			io db -c 'read -P 3 4M 1M'`},
	})
}

// lvmStep is a script with the functions of lvm.sh. It builds on the steps before it.
type lvmStep struct{ name, script string }

func runOnLVM(t *testing.T, steps []lvmStep) {
	inCampaign(t)
	need(t, "qemu-io", "setpriv", "losetup")
	functions, err := filepath.Abs("testdata/kernel/lvm.sh")
	if err != nil {
		t.Fatal(err)
	}
	m := newNetwork(t).boot(new(cluster), "new", "host1", "mem=1400M")
	for _, step := range steps {
		if out, err := m.try(". " + functions + "\n" + step.script); err != nil {
			log, _ := m.try("tail -n 30 /fs/a.log")
			t.Fatalf("%s: %v\n%s\nthe log of a:\n%s", step.name, err, out, log)
		}
		t.Log(step.name)
	}
}

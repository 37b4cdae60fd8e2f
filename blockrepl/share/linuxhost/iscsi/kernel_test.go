package iscsi

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/iscsi/iscsitest"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

const wwn = "0x60014050123456789abcdef012345678"

func TestKernelTakeoverKeepsDiskAndReservation(t *testing.T) {
	onKernel(t, func(r *rig) {
		before := r.traces()
		r.share.Secret = client.ShareSecret{User: "user", Password: "secretsecret", TargetUser: "target", TargetPassword: "anothersecret"}
		r.start()
		r.addAddress()
		r.startInitiator()
		a := r.login(alice)
		r.Shell("sg_persist -n -o --register -S a %[1]s; sg_persist -n -o --reserve -K a -T 1 %[1]s", a)
		r.want("echo 2 >/proc/sys/vm/drop_caches; stat -c %a "+target(r.share.Target).path("acls", alice, "auth/password"), "^600$")
		identity := r.Shell("sg_vpd -p di %s", a)

		r.withdraw()
		if got := r.traces(); got != before {
			r.Fatalf("the withdrawal has left\n%s\nwant\n%s", got, before)
		}
		r.start()
		r.wantReservations(a, "0xa held by 0xa")
		if !writes(a) {
			r.Fatal("the holder of the reservation cannot write")
		}
		if got := r.Shell("sg_vpd -p di %s", a); got != identity || !strings.Contains(got, wwn) {
			r.Fatalf("got the identity\n%s\nwant the WWN %s and\n%s", got, wwn, identity)
		}
		must(r, r.running.Check())
	})
}

func TestKernelDiskHasWhatHypervisorsNeed(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(first *rig) {
		first.startInitiator()
		second := testShare()
		second.Volume = "vm2"
		second.Target = "iqn.2026-01.test.share:vm2"
		second.Serial = strings.Repeat("f", 32)
		second.Address = netip.MustParsePrefix("fd00::200/64")
		second.BlockSize = 4096
		first.Shell("[ -e /proc/net/if_inet6 ] || modprobe ipv6")
		for _, r := range []*rig{first, newRig(first.Guest, second)} {
			r.start()
			r.addAddress()
			disk := r.login(alice)
			size := blockSizeOf(r.share)
			r.want("sg_inq "+disk, "Vendor identification: LIO-ORG", "Product identification: blockrepl", "3PC=1")
			r.want("sg_readcap -l "+disk, fmt.Sprintf("length=%d bytes", size), "lbpme=1", "size: 67108864 bytes")
			r.want("cat /sys/block/"+filepath.Base(disk)+"/queue/write_cache", "write through")
			r.Shell(`cd /run; disk=%[1]s size=%[2]d
				holds() { dd if=$disk bs=$size skip=$1 count=1 iflag=direct status=none | cmp - $2; }
				head -c $size /dev/urandom >one; head -c $size /dev/urandom >two; head -c $size /dev/zero >zero; cat one two >both
				sg_write_same --16 --lba 8 --num 16 --in one --xferlen $size $disk; holds 23 one; holds 24 zero
				sg_compare_and_write --lba 8 --in both --xferlen $((2 * size)) $disk; holds 8 two
				if sg_compare_and_write --lba 8 --in both --xferlen $((2 * size)) $disk; then exit 1; fi
				generic=/dev/$(ls /sys/block/${disk#/dev/}/device/scsi_generic)
				sg_xcopy if=$generic of=$generic bs=$size skip=8 seek=64 count=2 id_usage=disable; holds 64 two; holds 65 one
				sg_unmap --force --lba 8 --num 8 $disk; holds 8 zero; holds 16 one
				sg_write_same --16 --unmap --lba 16 --num 8 --xferlen $size $disk; holds 16 zero
				dd if=%[3]s bs=$size skip=64 count=1 iflag=direct status=none | cmp - two`, disk, size, r.device)
			// Bug: with large blocks the target refused the long discards of mkfs and fstrim.
			r.Shell("blkdiscard -f %s; dd if=%[1]s bs=%d skip=64 count=1 iflag=direct status=none | cmp - /run/zero", disk, size)

			r.share.SizeBytes *= 2
			r.Shell("truncate -s %d /dev/shm/%s.img; losetup -c %s", r.share.SizeBytes, r.share.Volume, r.device)
			r.update()
			r.want("iscsiadm -m session --rescan >/dev/null; blockdev --getsize64 "+disk, "^134217728$")
		}
	})
}

func TestKernelAdmitsOnlyItsInitiators(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		const carol = "iqn.2026-01.test.client:carol"
		url := func(credentials string) string {
			return strings.Replace(iscsitest.URL(portalOf(r.share), r.share.Target), "//", "//"+credentials, 1)
		}
		admits := func(initiator, credentials string) bool {
			return succeeds("iscsi-inq -i %s %s", initiator, url(credentials))
		}
		discovery := func(initiator string) string {
			return r.Shell("iscsi-ls -i %s iscsi://%s", initiator, portalOf(r.share))
		}
		r.start()
		r.addAddress()
		r.startInitiator()
		a := r.login(alice)
		b := r.login(bob)
		if admits(carol, "") || discovery(carol) != "" {
			r.Fatal("a stranger can log in, or discovers the share")
		}
		if got, want := discovery(bob), "Target:"+r.share.Target+" Portal:10.77.0.200:3260,1"; got != want {
			r.Fatalf("discovery: got %q, want %q", got, want)
		}
		r.Shell("sg_persist -n -o --register -S a %s; sg_persist -n -o --register -S b %[2]s; sg_persist -n -o --reserve -K b -T 7 %[2]s", a, b)
		aliceSession := func() string {
			return r.Shell("grep 'LIO Session ID' %s", target(r.share.Target).path("acls", alice, "info"))
		}
		before := aliceSession()

		r.share.Initiators = []string{alice, strings.ToUpper(carol)}
		r.share.Secret = client.ShareSecret{User: "user", Password: "secretsecret"}
		r.update()
		if !admits(carol, "user%secretsecret@") || admits(carol, "") || admits(carol, "user%wrongwrongwrong@") || admits(bob, "user%secretsecret@") {
			r.Fatal("the new initiators and secret do not apply")
		}
		r.await("the end of bob's session", func() bool { return !succeeds("grep -q LOGGED_IN %s/state", r.session(bob)) })
		if got := r.state.reservations(r); len(got) != 1 || got[0].Initiator != alice || got[0].Holds != 7 {
			r.Fatalf("stored %v, want only alice, who inherits the reservation", got)
		}
		r.share.Secret.TargetUser = "target"
		r.share.Secret.TargetPassword = "anothersecret"
		r.update()
		r.share.Secret.TargetPassword = "notthetargets"
		if r.tryLogin(carol) {
			r.Fatal("an initiator has accepted a target that does not know its secret")
		}
		r.share.Secret = client.ShareSecret{}
		r.update()
		if !admits(carol, "") {
			r.Fatal("the secret is still needed")
		}
		if got := aliceSession(); got != before || !writes(a) {
			r.Fatalf("alice's session was disturbed: got %q, want %q", got, before)
		}
	})
}

func TestKernelLeavesOtherTargetsAlone(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		own := netip.AddrPortFrom(guesttest.Address(1), port)
		foreignURL := iscsitest.PlainTarget(r.T, own, 1<<20, 512)
		foreign := target("iqn.2026-01.test.suite:plain3260")
		before := r.traces()
		wantRefusal := func(text string) {
			r.Helper()
			_, err := r.kind.Start(r.Context(), r.request())
			wantError(r, err, text)
			r.withdraw()
		}

		must(r, errors.Join(configfs.Remove(foreign.path("np", own.String())), configfs.Make(foreign.path("np/0.0.0.0:3260"))))
		wantError(r, r.kind.Check(r.share), "targetcli on 0.0.0.0")
		wantRefusal("targetcli on 0.0.0.0")
		must(r, errors.Join(configfs.Remove(foreign.path("np/0.0.0.0:3260")), configfs.Make(foreign.path("np", own.String()))))

		r.share.Target = string(foreign)
		wantRefusal("does not belong to the share")
		r.share = testShare()
		device := r.device
		r.device = "/dev/absent"
		wantRefusal("/dev/absent")
		r.device = device
		r.state.data = []byte("BRPR\x01damaged")
		wantRefusal("persistent reservations cannot be read")
		r.state.data = nil

		ours := target(r.share.Target)
		link, err := linkPath(testSerial)
		must(r, err)
		for _, meddle := range []string{"echo 0 >" + ours.path("enable"), "rm " + link, "rm " + ours.path("lun/lun_0/backstore")} {
			r.start()
			must(r, errors.Join(r.kind.Check(r.share), r.running.Check()))
			r.Shell("rm -f %s/*/lun_0/lun; %s", ours.path("acls"), meddle)
			wantError(r, r.running.Check(), "another program")
			r.withdraw()
		}
		if got := r.traces(); got != before || !succeeds("iscsi-inq -i %s %s", iscsitest.Initiators[0], foreignURL) {
			r.Fatalf("the other target does not work, or got\n%s\nwant\n%s", got, before)
		}
	})
}

func TestKernelWithdrawsWhatIsHalfMade(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		before := r.traces()
		store := backstoreOf(testSerial)
		ours := target(r.share.Target)
		link, err := linkPath(testSerial)
		must(r, err)
		r.share.Initiators = []string{alice}
		acl := ours.path("acls", alice)
		madeLastFirst := []string{ours.path("np", portalOf(r.share).String()), acl + "/lun_0/lun", acl + "/lun_0", acl, ours.path("lun/lun_0/backstore"),
			ours.path("lun/lun_0"), ours.path(), ours.dir(), link, fifoPath(r.dir), string(store), filepath.Dir(string(store))}
		var starts, withdrawals []time.Duration
		for missing := range len(madeLastFirst) + 1 {
			r.start()
			r.running.(*runningExport).close() // all that the end of the process does
			must(r, configfs.Remove(madeLastFirst[:missing]...))
			r.kind = New(quiet)
			r.withdraw()
			if got := r.traces(); got != before {
				r.Fatalf("without the last %d objects the withdrawal has left\n%s\nwant\n%s", missing, got, before)
			}

			began := time.Now()
			r.start()
			starts = append(starts, time.Since(began))
			began = time.Now()
			r.withdraw()
			withdrawals = append(withdrawals, time.Since(began))
		}
		slices.Sort(starts)
		slices.Sort(withdrawals)
		r.Logf("Start takes %v, and Withdraw %v, in the median of %d", starts[len(starts)/2], withdrawals[len(starts)/2], len(starts))
	})
}

func TestKernelHidesTheErrorsOfADeadDevice(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		loop := r.device
		r.useDeviceThatCanHang()
		r.start()
		r.addAddress()
		r.startInitiator()
		disk := r.login(alice)
		r.Shell("head -c 1M /dev/urandom >/run/data; dmsetup suspend --noudevsync --nolockfs volume")
		write := exec.Command("dd", "if=/run/data", "of="+disk, "bs=1M", "oflag=direct")
		must(r, write.Start())
		r.awaitHangingRequest()

		must(r, r.kind.(export.ConnectionCloser).CloseConnections(testSerial, r.dir))
		ctx, cancel := context.WithTimeout(r.Context(), 500*time.Millisecond)
		defer cancel()
		wantError(r, r.kind.Withdraw(ctx, testSerial, r.dir), "still waits for the device")
		r.Shell("dmsetup reload volume --table '0 131072 error'; dmsetup resume --noudevsync volume")
		r.withdraw()
		r.device = loop
		r.start()
		must(r, write.Wait())
		r.Shell("dd if=%s bs=1M count=1 iflag=direct status=none | cmp - /run/data", loop)
	})
}

func TestKernelPassesTheConformanceSuiteLikeAPlainTarget(t *testing.T) {
	guesttest.Campaign(t)
	// With large blocks the whole suite would move eight times the data, so only the commands run that depend on our limits.
	const limited = "SCSI.Inquiry,SCSI.ReadCapacity16,SCSI.Unmap.VPD,SCSI.WriteSame16.UnmapVPD,SCSI.WriteSame16.UnmapUnaligned,SCSI.ExtendedCopy"
	for blockSize, pattern := range map[int]string{512: "ALL", 4096: limited} {
		t.Run(fmt.Sprint(blockSize), func(t *testing.T) {
			onKernel(t, func(r *rig) {
				r.share.Initiators = iscsitest.Initiators
				r.share.BlockSize = blockSize
				r.start()
				r.addAddress()
				plain := iscsitest.PlainTarget(r.T, netip.AddrPortFrom(guesttest.Address(1), port), r.share.SizeBytes, blockSize)
				iscsitest.Compare(r.T, pattern, iscsitest.URL(portalOf(r.share), r.share.Target), plain)
				must(r, r.running.Check())
			})
		})
	}
}

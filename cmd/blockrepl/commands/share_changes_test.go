package commands

import (
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// Bug: each of these changes succeeded without a warning, and ended the share at its next takeover.
func TestChangesThatWouldBreakATakeoverAreRefusedOrWarnedOf(t *testing.T) {
	atCluster(t, func(o operator) {
		g := o.FakeGateways()
		first, second := " --chap-file "+secretFile(t, "esx first-secret-123"), " --chap-file "+secretFile(t, "esx other-secret-456")
		o.do("volume create vm1 1MiB", 0, "")
		o.do("share create vm1 --block-size 4096"+asISCSI+first, 0, "")
		o.do("volume resize vm1 2097664", term.ExitRefused, "such as 3MiB")
		o.do("volume resize vm1 2101248", 0, "")

		g.Clients = []netip.Addr{netip.MustParseAddr("10.0.0.17")}
		o.do("share set vm1 --no-secret --dry-run", 0, "lock out 10.0.0.17")
		o.do("share set vm1"+first, 0, "is unchanged")
		o.do("share set vm1"+second, 0, "log out and in again")
		o.do("share set vm1"+second, 0, "is unchanged")
		g.Lag("the gateway is slow")
		if code, out := o.try("share set vm1 --no-secret"); code == 0 || !strings.Contains(out, "lock out 10.0.0.17") {
			o.T.Errorf("a change that is only stored: exit %d, want a failure with the warning:\n%s", code, out)
		}
		g.Lag("")
		g.Clients = nil
		if out := o.do("share set vm1"+first, 0, "is changed"); strings.Contains(out, "lock out") {
			o.T.Errorf("a warning without clients:\n%s", out)
		}

		g.Clients = []netip.Addr{netip.MustParseAddr("10.0.0.18")}
		o.do("share stop vm1 --disconnect", 0, "")
		o.do("share set vm1"+second, 0, "lock out any client that waits")
	})
}

func TestActivationOfAStandbyMakesTheSourcesShareDormant(t *testing.T) {
	atCluster(t, func(o operator) {
		o.FakeGateways()
		o.do("volume create vm1 1MiB", 0, "")
		o.put("vm1", 0, "Monday")
		o.do("share create vm1"+asISCSI, 0, "")
		o.do("backup wait vm1", 0, "")
		standby, _ := o.secondSite(1, "standby")
		standby.do("backup follow "+o.bucket.At(0).String()+" vm1", 0, "")
		standby.settle()
		standby.do("backup activate vm1", 0, "")
		time.Sleep(time.Minute) // virtual time, in which the first site reads the archive

		create := createLineIn(o.T, o.do("share list", 0, "has a dormant share"))
		o.do("events --json", 0, "the share is dormant")
		o.do(create, term.ExitRefused, "another cluster has taken over")
		o.do("backup activate vm1 --accept-loss", 0, create)
		o.do(create, term.ExitRefused, "--clients-stopped")
		o.do(create+" --clients-stopped", 0, "is created")
	})
}

// Bug: the hint for a disk offered no safe way beside an unreachable site, and a removal printed an NFS share's old serial.
func TestHintForADormantShareSuitsScriptsAndOperators(t *testing.T) {
	for kind, flags := range map[string]string{
		"nfs":   " --nfs --address 10.0.0.200/24 --allow 10.0.0.0/24",
		"iscsi": asISCSI,
		"nvme":  " --nvme --address 10.0.0.202/24 --initiator nqn.2026-01.com.example:a",
	} {
		t.Run(kind, func(t *testing.T) {
			atCluster(t, func(o operator) {
				o.FakeGateways()
				o.do("volume create vm1 16MiB", 0, "")
				o.do("share create vm1"+flags, 0, "")
				old, err := o.Operator(0).Share(o.T.Context(), "vm1")
				o.Must(nil, err)
				want := createLineIn(o.T, o.do("share remove vm1", 0, "--serial "+old.Serial))
				identity := regexp.MustCompile(` --(serial|target) \S+`)
				if kind == "nfs" {
					want = identity.ReplaceAllString(want, "")
				}
				o.Servers[0].Shares().Remember(o.Servers[0].Volume("vm1").UUID(), &old.Share)
				o.settle()

				for _, line := range []string{"share list", "volume show vm1", "share remove vm1"} {
					out := o.do(line, 0, "dormant")
					if createLineIn(o.T, out) != want || strings.Count(out, "share create") != 1 {
						o.T.Errorf("%s: want only the command %q in:\n%s", line, want, out)
					}
					if kind != "nfs" {
						wantAll(o.T, out, "--target "+old.Target, "only if all its clients have logged out or are powered off, and the other site's gateways are stopped",
							"unreachable is not stopped", "otherwise leave out --serial and --target, and use another --address")
					}
				}

				o.do(strings.Replace(identity.ReplaceAllString(want, ""), old.Address.String(), "10.0.0.210/24", 1), 0, "is created")
				got, err := o.Operator(0).Share(o.T.Context(), "vm1")
				if err != nil || got.Serial == old.Serial || kind != "nfs" && got.Target == old.Target {
					o.T.Errorf("got %s, %s and %v, want a new serial and target", got.Serial, got.Target, err)
				}
			})
		})
	}
}

// Bug: serials that differed only in their last digits gave an initiator two disks with one WWN.
func TestNoInitiatorGetsTwoDisksWithOneWWN(t *testing.T) {
	atCluster(t, func(o operator) {
		o.FakeGateways()
		const initiator = " --initiator iqn.2026-01.com.example:"
		serial := " --clients-stopped --serial " + strings.Repeat("a", 24)
		second := "share create two --iscsi --address 10.0.0.202/24" + serial
		o.do("volume create one 1MiB", 0, "")
		o.do("volume create two 1MiB", 0, "")
		o.do("share create one"+asISCSI+serial+"00000000", 0, "")
		o.do(second+"10000000"+initiator+"a --dry-run", 0, "would be created")
		o.do(second+"01000000"+initiator+"a", term.ExitRefused, "the same WWN")
		o.do(second+"01000000"+initiator+"b", 0, "is created")
		o.do("share set two"+initiator+"a", term.ExitRefused, "the same WWN")
		o.do("share set two"+initiator+"c", 0, "")
	})
}

package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

// changingShare is a share that is changed while the rig's client uses it.
type changingShare struct {
	*shareRig
	rng       *rand.Rand
	name      string
	path      string // a script that prints the client's file or device
	facts     string // a script whose output no takeover may change
	sizeBytes int
}

type shareChange struct {
	share *changingShare
	what  string
	do    func()
}

// commonChanges returns the changes that every kind of share has, and one for each of the flags of `share set`.
func (s *changingShare) commonChanges(flags ...string) []shareChange {
	changes := []shareChange{
		{s, "resize", func() {
			s.sizeBytes += 4096 * (1 + s.rng.IntN(8192))
			if s.status(s.name).BlockSize == 0 {
				s.sizeBytes += 512 * s.rng.IntN(8)
			} else {
				wantExit(s.t, s.try("blockrepl volume resize %s %d", s.name, s.sizeBytes+512), 3, "multiple")
			}
			s.must("blockrepl volume resize %s %d", s.name, s.sizeBytes)
		}},
		{s, "rename", func() {
			s.must("blockrepl volume rename %s %[1]s2", s.name)
			s.name += "2"
		}},
		{s, "snapshot", func() { s.must("blockrepl snapshot create %s@now", s.name) }},
		{s, "stop and start", func() {
			s.keepsDataAcross(func() {
				wantExit(s.t, s.try("blockrepl share stop %s", s.name), 3, "10.0.0.11", "--disconnect")
				s.must("blockrepl share stop %s --disconnect", s.name)
				s.must("blockrepl share start %s", s.name)
			})
		}},
	}
	for _, flag := range flags {
		changes = append(changes, shareChange{s, flag, func() { s.must("blockrepl share set %s %s", s.name, flag) }})
	}
	return changes
}

// secretChange returns a change of the secret, after which the client runs the script logInAgain.
func (s *changingShare) secretChange(flag, logInAgain string) shareChange {
	return shareChange{s, flag, func() {
		s.awaitClient()
		if out := s.must("blockrepl share set %s %s", s.name, flag); !strings.Contains(out, "lock out 10.0.0.11") {
			s.t.Errorf("no warning about the client in:\n%s", out)
		}
		s.m.run("set -e; %s; until dd if=$(%s) of=/dev/null count=1; do sleep 0.1; done", logInAgain, s.path)
	}}
}

func (s *changingShare) awaitClient() {
	s.awaitShare(s.name, "its client is known", func(status *client.ShareStatus) bool { return len(status.Clients) > 0 })
}

// takeOver has another gateway start the share.
func (s *changingShare) takeOver() {
	h := s.holder(s.name)
	if signal := []string{"", "TERM", "KILL"}[s.rng.IntN(3)]; signal == "" {
		s.must("blockrepl share move %s", s.name)
	} else {
		h.endGateway(signal)
		s.awaitShare(s.name, "it has left "+h.name, func(status *client.ShareStatus) bool { return status.Gateway != h.name })
		h.startGateway()
	}
}

// keepsDataAcross checks that the client finds what it has left before an interruption.
func (s *changingShare) keepsDataAcross(interrupt func()) {
	mark := fmt.Sprint("mark", s.rng.Uint64())
	s.m.run("echo %s | dd of=$(%s) bs=4096 oflag=direct conv=sync,notrunc,fsync", mark, s.path)
	before := s.m.run("%s", s.facts)
	s.awaitClient()
	interrupt()
	if got := s.m.run("dd if=$(%s) bs=4096 count=1 iflag=direct status=none", s.path); !strings.HasPrefix(got, mark+"\n") {
		s.t.Fatalf("the client has written %s, and reads %.30q", mark, got)
	}
	if after := s.m.run("%s", s.facts); after != before {
		s.t.Fatalf("before the takeover:\n%s\nafter it:\n%s", before, after)
	}
}

// playChanges makes all changes in a random order, each with a takeover after it.
func playChanges(t *testing.T, kernel string, prepare func(*shareRig, *rand.Rand) []shareChange) {
	inShareRig(t, kernel, setup{}, func(r *shareRig) {
		seed := seeds.Next(t)
		rng := rand.New(rand.NewPCG(seed, 0))
		r.startGateways(2)
		r.m = r.bootClient(1)
		changes := prepare(r, rng)
		for _, i := range rng.Perm(len(changes)) {
			c := changes[i]
			t.Logf("seed %d: share %s: %s", seed, c.share.name, c.what)
			c.do()
			c.share.keepsDataAcross(c.share.takeOver)
		}
	})
}

func TestShareNFSIsTakenOverAfterEveryChange(t *testing.T) {
	playChanges(t, "new", func(r *shareRig, rng *rand.Rand) []shareChange {
		file := r.useNFS("64MiB") + "/file"
		r.m.run("install -m 666 /dev/null %s", file) // a squashed root may write to it too
		s := &changingShare{shareRig: r, rng: rng, name: "files", path: "echo " + file, facts: "stat -c '%i %s' " + file, sizeBytes: 64 << 20}
		return s.commonChanges("--allow 10.0.0.11,10.0.0.17", "--allow 10.0.0.0/25,10.0.1.17", "--root-squash", "--lease 30s", "--rule 10.0.0.17=ro", "--look-up-groups")
	})
}

func TestShareISCSIIsTakenOverAfterEveryChange(t *testing.T) {
	playChanges(t, "new", func(r *shareRig, rng *rand.Rand) []shareChange {
		const (
			disk     = "ls /dev/sd?"
			persist  = "sg_persist -n -d $(" + disk + ")"
			register = persist + " --out --register-ignore --param-sark=abc1"
			// A new session is not registered, so no reservation may outlast a logout.
			unregister = register + "; " + persist + " --out --register-ignore --param-sark=0"
			auth       = " -n node.session.auth."
		)
		if err := os.WriteFile(filepath.Join(r.secrets, "mutual.chap"), []byte("vm1 other-secret-456\ntarget third-secret-789\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		r.must("blockrepl volume create vm1 64MiB")
		r.must("blockrepl share create vm1 --iscsi --address 10.0.0.201/24 --block-size 4096 --initiator %s --chap-file /root/vm1.chap", initiatorName)
		r.m.startInitiator(initiatorName)
		r.connect(r.m, "vm1")
		r.m.awaitDevice("/dev/sda")
		s := &changingShare{shareRig: r, rng: rng, name: "vm1", path: disk, sizeBytes: 64 << 20,
			facts: "set -e; " + persist + " --read-keys >/run/facts; " + persist + " --read-reservation >>/run/facts; sed 's/generation=[^,]*//' /run/facts"}
		logInWith := func(settings string) string {
			return unregister + "; iscsiadm -m node --logout; iscsiadm -m node -o update" + settings + "; iscsiadm -m node --login"
		}
		changes := append(s.commonChanges("--initiator "+initiatorName+",iqn.2026-01.com.example:host2", "--initiator "+initiatorName+",eui.02004567a425678d"),
			s.secretChange("--no-secret", logInWith(auth+"authmethod -v None"+auth+"username_in -v ''"+auth+"password_in -v ''")),
			s.secretChange("--chap-file /root/mutual.chap",
				logInWith(auth+"authmethod -v CHAP"+auth+"username -v vm1"+auth+"password -v other-secret-456"+auth+"username_in -v target"+auth+"password_in -v third-secret-789")))
		for _, kind := range []int{1, 3, 5, 6, 7, 8} {
			changes = append(changes, shareChange{s, fmt.Sprint("reservation of type ", kind), func() {
				r.m.run("set -e; %s; %s; %s --out --reserve --param-rk=abc1 --prout-type=%d", unregister, register, persist, kind)
			}})
		}
		return changes
	})
}

func TestShareNVMeIsTakenOverAfterEveryChange(t *testing.T) {
	playChanges(t, guesttest.QEMU, func(r *shareRig, rng *rand.Rand) []shareChange {
		r.useNVMeWith("64MiB", "--block-size 4096")
		s := &changingShare{shareRig: r, rng: rng, name: "db", path: "ls /dev/nvme?n1", facts: "cat /sys/block/nvme?n1/wwid", sizeBytes: 64 << 20}
		connect := "nvme disconnect-all; nvme connect -t tcp -a 10.0.0.202 -s 4420 --reconnect-delay 1 --ctrl-loss-tmo -1 -n " + r.status("db").Target
		return append(s.commonChanges("--initiator "+nvmeHostName+",nqn.2026-01.com.example:db2"),
			s.secretChange("--dhchap-file /root/db.key", connect+" --dhchap-secret "+nvmeKey))
	})
}

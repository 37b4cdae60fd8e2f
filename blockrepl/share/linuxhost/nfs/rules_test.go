package nfs

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"golang.org/x/sys/unix"
)

func TestClientGetsTheOptionsOfItsSmallestNetwork(t *testing.T) {
	var share gateway.Share
	share.Serial = testSerial
	share.Address = netip.MustParsePrefix("10.0.0.200/16")
	share.Allow = []netip.Prefix{share.Address.Masked()}
	share.Rules = []string{"10.0.1.5=rw", "10.0.1.0/24=ro", "10.0.1.6=rw+any-port+user=1000:4294967294"}
	r, err := rulesOf("/run", share)
	must(t, err)
	for address, want := range map[string]string{
		"10.0.0.7": "1024 65534 65534", "10.0.1.7": "1025 65534 65534", "::ffff:10.0.1.7": "1025 65534 65534",
		"10.0.1.5": "1024 65534 65534", "10.0.1.6": "1034 1000 -2",
	} {
		group := strings.Fields(r.answer(addressCache, "nfsd "+address, time.Unix(0, 0)))[3]
		if got := r.answer(exportCache, group+" /run/volume", time.Unix(0, 0)); !strings.Contains(got, " 1800 "+want+" 0 uuid") {
			t.Errorf("%s: got %q, want the options %s", address, got, want)
		}
	}
}

func TestGroupsComeFromTheHostsPrograms(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for program, script := range map[string]string{
		"getent": `case $2 in 1) echo ann:x:1;; 2) exit 2;; 3) echo bob:x:3;; *) exit 1;; esac`,
		"id":     `[ "$3" = ann ] && echo 100 4294967294`,
	} {
		must(t, os.WriteFile(filepath.Join(dir, program), []byte("#!/bin/sh\n"+script), 0o700))
	}
	for uid, want := range map[uint32]string{1: "1 60 2 100 -2\n", 2: "2 60 0\n", 3: "3 60 0\n", 4: "4 60 0\n"} {
		groups, err := lookUpGroups(t.Context(), uid)
		if got := groupsLine(uid, groups, time.Unix(60, 0)); got != want || (err != nil) != (uid > 2) {
			t.Errorf("user %d: got %q, %v, want %q", uid, got, err, want)
		}
	}
}

func TestKernelAppliesRulesAtOnceAndAfterATakeover(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		s := r.newShare(32)
		s.serve()
		reader := r.newClient(11).mount(s)
		opened := r.open(reader + "/opened")
		s.request.Share.Rules = []string{"10.9.0.11=ro", "10.9.0.12=rw+any-port+user=1000:100"}
		r.must(s.export.Update(r.Context(), s.request.Share))
		_, err := opened.WriteString("late")
		if err := errors.Join(err, opened.Close()); !errors.Is(err, unix.EROFS) {
			r.Fatalf("a write to a file that was open before the rule: got %v, want EROFS", err)
		}
		writer, err := r.newClient(12).tryMount(s, "vers=4.2,noresvport")
		r.must(err)
		check := func(name string) {
			r.must(os.WriteFile(writer+name, []byte(name), 0o644))
			r.holds(reader+name, []byte(name))
			if got := r.Shell("stat -c %%u:%%g %s", reader+name); got != "1000:100" {
				r.Errorf("%s belongs to %s", name, got)
			}
			if err := os.Remove(reader + name); !errors.Is(err, unix.EROFS) && !errors.Is(err, unix.EACCES) {
				r.Errorf("the reader's removal of %s: got %v", name, err)
			}
		}
		check("/before")
		s.leave()
		s.serve()
		r.visit(reader, writer)
		check("/after")
		if _, err := r.newClient(13).tryMount(s, "vers=4.2,noresvport"); err == nil {
			r.Error("a client without a rule mounts from a high port")
		}
	})
}

func TestKernelKnowsAUsersTwentiethGroup(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		r.Shell(`echo ann:x:3000:3000::/:/bin/sh >>/etc/passwd; for n in $(seq 3001 3020); do echo g$n:x:$n:ann; done >>/etc/group`)
		c := r.newClient(11)
		for lookUp, want := range map[bool]string{false: "denied", true: "text"} {
			s := r.newShare(32)
			s.request.Share.LookUpGroups = lookUp
			s.serve()
			got := r.Shell(`cd %s; echo text >file; chgrp 3020 file; chmod 640 file
				setpriv --reuid 3000 --regid 3000 --init-groups cat file 2>/dev/null || echo denied`, c.mount(s))
			if got != want {
				r.Errorf("with the look-up %t: got %q, want %q", lookUp, got, want)
			}
		}
	})
}

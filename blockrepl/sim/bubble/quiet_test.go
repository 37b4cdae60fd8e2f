package bubble

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// These tests play quiet clients: VMs that have lost their connection, and have had no request since.

// wantInUse checks whether the volume vol is in use for a removal and for a rollback.
func (f fixedNames) wantInUse(want bool, why string) {
	_, removal := f.host("a").admin().Remove(f.ctx, "vol", client.RemoveRequest{DryRun: true})
	r, err := f.host("a").admin().Rollback(f.ctx, "vol", client.RollbackRequest{To: "empty", DryRun: true, Disconnect: true})
	if err != nil || (removal != nil) != want || len(r.Attached) > 0 != want {
		f.fatalf("%s: the removal says %v, and the rollback %q, %v; want in use: %t", why, removal, r.Attached, err, want)
	}
}

func TestOnlyTheClientEndsItsAttachment(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		f.mustRun("a", "snapshot create vol@empty")
		crash := func(server string) {
			f.host(server).crash(100)
			f.restart(f.host(server))
		}
		resize := func(server string) { f.mustRun(server, fmt.Sprintf("volume resize vol %dMiB", f.hosts+2)) }
		for server := range strings.FieldsSeq("a b d") {
			for i, silence := range []func(string){crash, resize} {
				for _, writes := range []bool{true, false} {
					options := fmt.Sprint("client=vm&reconnects&token=", f.hosts+1)
					why := fmt.Sprintf("silence %d at %s, written: %t", i, server, writes)
					vm := f.connect(qemu, server, options)
					if writes {
						vm.write()
					}
					silence(server)
					time.Sleep(time.Minute)
					vm.drop()
					f.wantInUse(true, why)
					f.connect(qemu, server, options).end()
					time.Sleep(time.Minute)
					f.wantInUse(false, why)
				}
			}
		}

		f.connect(qemu, "d", "client=killed").write().drop()
		time.Sleep(time.Minute)
		f.wantInUse(false, "the client has closed its side")
	})
}

func TestBarsPassToTheNextVolumeOfTheName(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		create := func() {
			f.mustRun("a", "volume create vol 1MiB --servers a,b,c")
			time.Sleep(time.Minute)
		}
		wantRefused := func(options string) {
			l := f.dial("d")
			if l.open(qemu, options) == nil {
				f.errorf("%s has opened the next volume", options)
			}
			l.drop()
		}
		const displaced, removed = "client=vm1&reconnects&token=5", "client=vm2&takeover"
		f.connect(qemu, "b", displaced).write()
		f.connect(qemu, "c", removed).write()
		for range 2 {
			f.mustRun("a", "volume remove vol --yes --disconnect")
			create()
			wantRefused(displaced)
			f.wantBarred(removed)
		}
		f.connect(kernelDriver, "a", "client=vm2&token=3").write().end() // a namesake lifts no bar
		f.wantBarred(removed)
		f.mustRun("a", "volume admit vol vm2")
		f.connect(qemu, "c", removed).write().end()

		const next = "client=vm1&reconnects&token=9"
		f.connect(qemu, "b", next).write()
		f.connect(kernelDriver, "a", "client=other&takeover").write().end()
		time.Sleep(time.Minute)
		f.mustRun("a", "volume rename vol old")
		time.Sleep(time.Minute)
		create()
		wantRefused(next)
		f.connect(qemu, "c", "client=vm2").write().end()
	})
}

// Bug: a VM that had not written yet, and had no token, left no bar.
func TestBarsPassForClientsThatHaveNotWritten(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		const quiet, connected = "client=vm1&reconnects", "client=vm2"
		f.connect(qemu, "d", quiet)
		f.mustRun("d", "volume resize vol 2MiB")
		f.connect(qemu, "b", connected)
		time.Sleep(time.Minute)
		f.mustRun("a", "volume remove vol --yes --disconnect")
		f.mustRun("a", "volume create vol 1MiB --servers a,b,c")
		time.Sleep(time.Minute)
		f.wantBarred(quiet)
		f.wantBarred(connected)
	})
}

// Bug: a volume whose only member was dead left no bars, so its VM wrote into the next volume.
func TestUnknownClientsAreBarredFromTheNextVolume(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		const old = "client=vm1&reconnects&token=5"
		create := func(server string) {
			f.mustRun("a", "volume create vol 1MiB --servers "+server)
			time.Sleep(time.Minute)
		}
		f.mustRun("a", "volume remove vol --yes")
		create("c")
		f.connect(qemu, "c", old).write()
		f.host("c").crash(100)
		time.Sleep(time.Minute)
		f.mustRun("a", "volume remove vol --yes --disconnect --no-majority --accept-loss")
		create("a")
		f.restart(f.host("c"))
		time.Sleep(time.Minute)
		f.wantBarred(old)
		f.connect(kernelDriver, "b", "client=db").write().end()
		f.connect(qemu, "b", "client=vm1&readonly").end()

		f.mustRun("a", "volume remove vol --yes")
		create("a")
		f.wantBarred(old)
		f.mustRun("a", "volume admit vol *")
		f.connect(qemu, "b", old).write().end()

		f.mustRun("a", "volume remove vol --yes")
		create("a")
		f.connect(qemu, "b", "client=vm2").write().end()
	})
}

// openOther connects a QEMU to the volume other.
func (f fixedNames) openOther(options string) *line {
	l := f.dial("b")
	err := errors.Join(l.raw.SetDeadline(time.Now().Add(4*peerTimeout)), l.greeting.StructuredReplies(), l.greeting.SelectAllocation("other?"+options))
	if err == nil {
		l.Conn, err = l.greeting.Go("other?" + options)
	}
	if err != nil {
		f.fatalf("open other?%s: %v", options, err)
	}
	return l
}

func TestVMUnderTheNewNameKeepsNoOldName(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		old := f.connect(qemu, "b", "client=vm&reconnects&token=1").write()
		f.mustRun("a", "volume rename vol other")
		f.openOther("client=vm&reconnects&token=2").write()
		old.end()
		time.Sleep(12 * time.Minute)
		f.mustRun("a", "volume create vol 1MiB")
	})
}

func TestOldNameIsKeptUntilItsClientHasLeft(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		const options = "client=vm&reconnects&token=1"
		vm := f.connect(qemu, "d", options).write()
		f.mustRun("d", "volume resize vol 2MiB")
		f.mustRun("a", "volume rename vol other")
		reader := f.openOther("client=vm&readonly")
		time.Sleep(12 * time.Minute)
		vm.drop()
		back := f.connect(qemu, "d", options).write()
		reader.end()

		// This client leaves a broken connection at each former master.
		db := f.connect(kernelDriver, "d", "client=vm")
		back.end()
		db.write()
		for server := range strings.FieldsSeq("b c") {
			f.mustRun("a", "volume promote other --server "+server)
			time.Sleep(20 * time.Second)
		}
		db.write().end()
		time.Sleep(20 * time.Second)
		f.mustRun("a", "volume create vol 1MiB")
	})
}

// Bug: a killed nbdcopy counted as a client that may reconnect, and kept the volume's old name for ten minutes.
func TestLocalClientThatHangsUpHasLeft(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		for server := range strings.FieldsSeq("a b d") {
			p := f.host(server).process()
			e, err := open(f.ctx, p.port, p, "vol?client=copy", 4*peerTimeout)
			if err == nil {
				err = e.do(f.nextWrite(), 4*peerTimeout)
			}
			if err != nil {
				f.fatalf("write at %s: %v", server, err)
			}
			f.mustRun("a", "volume rename vol old-"+server)
			e.drop()
			time.Sleep(20 * time.Second)
			f.mustRun("a", "volume create vol 1MiB --servers a,b,c")
		}
	})
}

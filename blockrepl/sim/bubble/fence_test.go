package bubble

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// These tests play clients with a fixed export name, such as QEMU and nbd-client, at the servers a, b, c and the door d.

// program is the kind of a client.
type program bool

const (
	qemu         program = true // it asks for block status
	kernelDriver program = false
)

// fixedNames is a cluster with the volume vol, whose servers' clocks differ, but by too little for the cluster's time to
// correct them.
type fixedNames struct{ *relayRace }

func withFixedNames(t *testing.T, body func(fixedNames)) {
	seed, dir := seedOf(), t.TempDir()
	t.Logf("seed %d", seed)
	r := &relayRace{trial: &trial{servers: 3, doors: 1}, rng: generator(seed, "fixed names")}
	inFleetOf(t, seed, r.servers+r.doors, 1, func(m *machine) { r.equip(m, dir) }, func(f *fleet) {
		r.fleet = f
		f.mustOn("vol", "create", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b", "c"}})
		for i, m := range r.machines {
			r.look(m)
			m.wall.Store(int64(i) * int64(200*time.Millisecond))
		}
		body(fixedNames{r})
	})
}

// line is one connection, over a network path of its own.
type line struct {
	*export
	fixedNames fixedNames
	port       string
	greeting   *nbdclient.Handshake
}

// dial connects to a server, and reads its greeting.
func (f fixedNames) dial(server string) *line {
	time.Sleep(time.Millisecond) // no two handshakes share an instant
	f.hosts++
	l := &line{fixedNames: f, port: fmt.Sprint("host", f.hosts)}
	raw, err := f.net.port(l.port).Dial(f.ctx, server+nbdPort)
	if err == nil {
		l.export = &export{raw: raw, stop: func() bool { return true }}
		l.greeting, err = nbdclient.Greet(raw)
	}
	if err != nil {
		f.fatalf("connect to %s: %v", server, err)
	}
	return l
}

func (l *line) open(p program, options string) (err error) {
	err = l.raw.SetDeadline(time.Now().Add(4 * peerTimeout))
	if p == qemu {
		err = errors.Join(err, l.greeting.StructuredReplies(), l.greeting.SelectAllocation("vol?"+options))
	}
	if err == nil {
		l.Conn, err = l.greeting.Go("vol?" + options)
	}
	return err
}

func (f fixedNames) connect(p program, server, options string) *line {
	l := f.dial(server)
	if err := l.open(p, options); err != nil {
		f.fatalf("open %s at %s: %v", options, server, err)
	}
	return l
}

// write must succeed. It returns l.
func (l *line) write() *line {
	if err := l.do(l.fixedNames.nextWrite(), 10*peerTimeout); err != nil {
		l.fixedNames.fatalf("write %d, on the connection from %s: %v", l.fixedNames.writes, l.port, err)
	}
	return l
}

// end disconnects cleanly, and waits until all servers know.
func (l *line) end() {
	l.leave()
	time.Sleep(peerTimeout)
}

func (f fixedNames) wantBarred(options string) {
	for _, m := range f.machines {
		l := f.dial(m.name)
		if err := l.open(qemu, options); err == nil || !strings.Contains(err.Error(), "blockrepl volume admit vol ") {
			f.errorf("%s at %s: got %v, want a refusal that says how to admit the client", options, m.name, err)
		}
		l.drop()
	}
}

func TestDelayedFirstWriteNeverWins(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		for _, c := range []struct {
			program         program
			options, routes string
		}{
			{qemu, "client=vm", "ab ba cb da ad aa dd"},
			{qemu, "", "ab ca"},
			{kernelDriver, "client=vm&reconnects", "ba aa dd"},
			{qemu, "client=vm&token=7", "ab ba aa"},
			{qemu, "client=vm&token=8&reconnects", "ba aa"},
			{qemu, "client=vm&token=9&takeover", "ba aa"},
		} {
			for route := range strings.FieldsSeq(c.routes) {
				for _, leaves := range []bool{false, true} {
					old, stale := f.connect(c.program, route[:1], c.options), f.nextWrite()
					repeated := *stale
					f.net.block(old.port, route[:1], true)
					err := old.send(stale, peerTimeout)
					next := f.connect(c.program, route[1:], c.options)
					if err = errors.Join(err, next.do(&repeated, 4*peerTimeout)); err != nil {
						f.fatalf("%+v, %s: %v", c, route, err)
					}
					if next.write(); leaves {
						next.end()
					}
					time.Sleep(2 * time.Second)
					f.net.block(old.port, route[:1], false)
					time.Sleep(peerTimeout)
					if got := f.look(f.machines[0]); got != f.writes {
						f.fatalf("%+v, %s: a stale write has won: got write %d, want %d", c, route, got, f.writes)
					}
					if !leaves {
						next.write()
					}
					old.drop()
					next.end()
				}
			}
		}
	})
}

// The old connection looks like an unused path of a multipath device, except for its hang-up or its lower token.
func TestDelayedFirstWriteOfAReattachedDeviceNeverWins(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		play := func(route, first, second string, hangsUp bool) {
			old := f.connect(kernelDriver, route[:1], first)
			f.net.block(old.port, route[:1], true)
			if err := old.send(f.nextWrite(), peerTimeout); err != nil {
				f.fatalf("%s, %s: %v", first, route, err)
			}
			next := f.connect(kernelDriver, route[1:], second).write()
			time.Sleep(2 * time.Second)
			f.net.block(old.port, route[:1], false)
			time.Sleep(300 * time.Millisecond)
			if hangsUp {
				old.drop()
			}
			time.Sleep(peerTimeout)
			if got := f.look(f.machines[0]); got != f.writes {
				f.fatalf("%s, %s: a stale write has won: got write %d, want %d", first, route, got, f.writes)
			}
			old.drop()
			next.write().end()
		}
		for route := range strings.FieldsSeq("ab ba cb da") {
			play(route, "client=vm", "client=vm", true)
		}
		for i, route := range strings.Fields("ab ba da aa dd") {
			play(route, fmt.Sprint("client=vm&token=", 2*i+1), fmt.Sprint("client=vm&token=", 2*i+2), false)
		}
	})
}

func TestIdleConnectionCannotWriteAfterAVisitor(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		idle := f.connect(qemu, "b", "client=vm1&reconnects")
		f.connect(kernelDriver, "a", "client=vm2&takeover").write().end()
		err := idle.do(f.nextWrite(), peerTimeout)
		if _, replied := errors.AsType[*nbdclient.ReplyError](err); !replied {
			f.errorf("got %v, want an error reply, after which QEMU does not resend", err)
		}
	})
}

func TestPathsAndMigrationTargetsMayWriteLate(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		for route := range strings.FieldsSeq("ab ba cb da ad aa") {
			for _, p := range []program{qemu, kernelDriver} {
				first, second := f.connect(p, route[:1], "client=vm"), f.connect(p, route[1:], "client=vm")
				first.write()
				second.write().end()
				first.drop()
			}
		}

		// The path that was opened first takes over, although it has never been used and all servers run.
		for route := range strings.FieldsSeq("ab ba da") {
			first, second := f.connect(kernelDriver, route[:1], "client=vm"), f.connect(kernelDriver, route[1:], "client=vm").write()
			first.write().end()
			second.drop()
		}

		// It also takes over when the other path's server has died. A door's failover does not make the source of a
		// migration newer than its target.
		master := f.machineOf(f.lead("vol").Self)
		other := map[bool]string{true: "b", false: "a"}[master.name == "a"]
		first, _ := f.connect(kernelDriver, other, "client=vm"), f.connect(kernelDriver, master.name, "client=vm").write()
		master.crash(100)
		time.Sleep(4 * peerTimeout)
		first.write().end()
		f.restart(master)
		time.Sleep(time.Minute)
		source, target := f.connect(qemu, "d", "client=vm").write(), f.connect(qemu, master.name, "client=vm")
		f.net.reset("d", f.lead("vol").Self.String())
		source.write()
		target.write()
	})
}

func TestDisplacedNameIsBarredUntilItIsAdmitted(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		for i, successor := range []string{"client=vm2&takeover", "client=vm2&token=5&takeover", "client=vm1&token=5&takeover"} {
			old := f.connect(qemu, "d", "client=vm1").write()
			if i == 1 { // the servers notice the broken connection before the takeover
				old.drop()
				time.Sleep(peerTimeout)
			}
			f.connect(qemu, "b", successor).write().end()
			f.wantBarred("client=vm1")
			f.wantBarred("client=vm1&takeover")
			f.connect(qemu, "c", fmt.Sprint("client=vm1&token=", 1+i*i*2)).write().end()
			for _, m := range f.holders() {
				m.crash(100)
				f.restart(m)
				f.look(m)
			}
			f.mustRun("d", "volume admit vol vm1 --dry-run")
			f.wantBarred("client=vm1")
			f.mustRun("d", "volume admit vol vm1")
		}

		// A client that has left cleanly is not barred, and nbd-client can take the volume back.
		f.connect(qemu, "a", "client=vm1").write().end()
		f.connect(kernelDriver, "b", "client=vm2&takeover").write().end()
		f.connect(kernelDriver, "a", "client=vm1").write()
		f.connect(kernelDriver, "b", "client=vm2&takeover").write()
		f.connect(kernelDriver, "c", "client=vm1&takeover").write()
	})
}

func TestRollbackBarsTheClientsThatItDisconnects(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		f.mustRun("a", "snapshot create vol@empty")
		f.connect(qemu, "c", "client=idle")
		f.connect(qemu, "b", "client=vm1").write()
		f.mustRun("a", "snapshot rollback vol@empty --yes --disconnect")
		for _, name := range []string{"idle", "vm1"} {
			f.wantBarred("client=" + name)
			f.mustRun("a", "volume admit vol "+name)
			f.connect(qemu, "b", "client="+name).write().end()
		}
	})
}

// The client gives up on a takeover whose request lies in the network, and the server never sees its hang-up.
func TestLateTakeoverDisplacesNoLaterConnection(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		for _, options := range []string{"client=vm&takeover", "client=other&takeover", "client=other&token=3&takeover"} {
			for route := range strings.FieldsSeq("ab ba da") {
				late := f.dial(route[:1])
				f.net.block(late.port, route[:1], true)
				if late.open(kernelDriver, options) == nil {
					f.fatalf("the request has arrived")
				}
				next := f.connect(kernelDriver, route[1:], "client=vm&takeover").write()
				f.net.block(late.port, route[:1], false)
				time.Sleep(peerTimeout)
				next.write().end()
				late.drop()
			}
		}
	})
}

// The member's answer needs longer to reach the door than the time between the two clients.
func TestTakeoverAtADoorMayFollowAnotherAtOnce(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		for _, m := range f.machines {
			m.wall.Store(0)
		}
		for range 10 { // each delay is random
			f.net.setDelay(0)
			f.connect(kernelDriver, "a", "client=vm1&takeover").write()
			next := f.dial("d")
			f.net.setDelay(20 * time.Millisecond)
			if err := next.open(kernelDriver, "client=vm2&takeover"); err != nil {
				f.fatalf("the later takeover is refused: %v", err)
			}
			next.write().end()
		}
	})
}

// A device that opened without a master had no first generation, so a client that came and left did not fence it.
func TestTenureBeginsOnlyUnderAMaster(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		lead := f.lead("vol")
		name := client.ExportName{Volume: "vol", ID: lead.Config.UUID.String(), Client: "db"}
		f.crashAll("bc")
		time.Sleep(2 * peerTimeout)
		tenure := client.NewTenure(false)
		if _, err := openUnder(f.ctx, tenure, f.net.port("db"), f.host("a").process(), name, 8*peerTimeout); err == nil {
			f.errorf("the device has opened with %q", tenure.Save())
		}
	})
}

// A master whose virtual machine was paused sees the same: a lease that has not expired, and slaves that do not renew it.
func TestNewConnectionDoesNotTrustAnOldLease(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		lead := f.lead("vol")
		master := lead.Self.String()
		f.connect(kernelDriver, master, "client=vm").write()
		for _, m := range f.machines {
			f.net.block(master, m.name, true)
		}
		if l := f.dial(master); l.open(kernelDriver, "client=vm&id="+lead.Config.UUID.String()) == nil {
			if _, err := l.read(0, 1, peerTimeout); err == nil {
				f.errorf("a master that reaches no slave has answered a new connection's read")
			}
		}
	})
}

// The target of a live migration has the source's cache, although it has never written. Its host hangs, with its door.
func TestMigratedVMIsShutOutBeforeItsFirstWrite(t *testing.T) {
	withFixedNames(t, func(f fixedNames) {
		f.mustRun("a", "snapshot create vol@empty")
		takeOver := func() { f.connect(kernelDriver, "b", "client=other&takeover").write().end() }
		rollBack := func() { f.mustRun("a", "snapshot rollback vol@empty --yes --disconnect") }
		for i, displace := range []func(){takeOver, rollBack} {
			for k, tokens := range [][2]string{{"", ""}, {"&token=10", "&token=20"}} {
				name := fmt.Sprintf("client=vm%d%d&reconnects", i, k)
				source := f.connect(qemu, "a", name+tokens[0]).write()
				target := f.connect(qemu, "d", name+tokens[1])
				source.end()
				f.host("d").crash(100)
				target.drop()
				time.Sleep(time.Minute)
				displace()
				f.restart(f.host("d"))
				f.look(f.host("d"))
				again := f.dial("d")
				if again.open(qemu, name+tokens[1]) == nil {
					f.errorf("%s has come back", name+tokens[1])
				}
				again.drop()
				f.connect(qemu, "d", name+"&token=30").write().end()
			}
		}

		f.connect(qemu, "d", "client=stopped&reconnects").end()
		takeOver()
		f.connect(qemu, "d", "client=stopped&reconnects").write().end()
	})
}

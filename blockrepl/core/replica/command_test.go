package replica

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

func snapshotWith(b writers.Command, precondition *writers.Precondition) func(uint64) Event {
	return func(id uint64) Event { return CommitMark{ID: id, Command: b, Precondition: precondition} }
}

var rollBack = writers.Rollback{Name: "undo", To: 1}.Begin()

// begin issues a command without waiting for its result.
func (n *node) begin(make func(id uint64) Event) uint64 {
	commandID++
	n.step(make(commandID))
	n.c.run()
	return commandID
}

func (n *node) must(make func(id uint64) Event) *Result {
	n.c.t.Helper()
	res := n.command(make)
	if res == nil || res.Err != nil {
		n.c.t.Fatalf("%T at %v: %+v", make(0), n.id, res)
	}
	return res
}

func (n *node) precondition() writers.Precondition {
	n.c.t.Helper()
	return n.must(func(id uint64) Event { return Confirm{ID: id, Wait: time.Second, Master: true, Apply: time.Second} }).Precondition
}

// isolate cuts n off, and returns the function that links it again.
func (n *node) isolate() (heal func()) {
	others := slices.DeleteFunc(slices.Clone(n.c.nodes), func(o *node) bool { return o == n })
	for _, o := range others {
		n.c.unlink(n, o)
	}
	return func() {
		for _, o := range others {
			n.c.link(n, o)
		}
	}
}

// mute drops all messages while the links stay up.
func (c *cluster) mute(on bool) {
	c.mangle = nil
	if on {
		c.mangle = func(record.ServerID, wire.Message) []wire.Message { return nil }
	}
}

func (c *cluster) wantNoCommandInTheLog() {
	c.t.Helper()
	for _, n := range c.nodes {
		if i := slices.IndexFunc(n.log, isCommand); i >= 0 {
			c.t.Errorf("record %d of %v is that of a command", n.log[i].Seq, n.id)
		}
	}
}

// Bug: a master that returned sent its command's record to its successor, which rolled back under a client.
func TestCommandIsNeverSentAgain(t *testing.T) {
	for _, at := range []string{"a", "c"} {
		for _, command := range []func(uint64) Event{
			snapshotWith(rollBack, nil),
			snapshotWith(writers.Snapshot{Name: "m"}.Mark(), nil),
			snapshotWith(writers.Snapshot{Name: "m", Remove: true}.Mark(), nil),
			snapshotWith(writers.ChangeHold("m", false, false), nil),
			func(id uint64) Event { return Resize{ID: id, Size: 2 << 20} },
		} {
			c := three(t, roster.Majority)
			n := c.node(at)
			c.mute(true)
			early := n.begin(command) // before n notices anything
			heal := n.isolate()
			c.mute(false)
			c.pass(10 * time.Second)
			late := n.begin(command)
			heal()
			c.pass(10 * time.Second)
			for _, id := range []uint64{early, late} {
				if err := n.results[id].Err; !errors.Is(err, ErrRefused) {
					t.Errorf("%+v at %s: got %v, want a refusal", command(id), at, err)
				}
			}
			c.wantNoCommandInTheLog()
		}
	}
}

func TestSuspendedMasterRefusesCommands(t *testing.T) {
	c := three(t, roster.Suspend)
	c.kill("c")
	for _, at := range []string{"a", "b"} {
		if res := c.node(at).command(snapshotWith(writers.Snapshot{Name: "m"}.Mark(), nil)); res == nil || !errors.Is(res.Err, ErrRefused) || res.Why[0].Why != health.WhyNotNow {
			t.Errorf("at %s: got %+v, want a refusal for now", at, res)
		}
	}
	c.start("c")
	c.pass(5 * time.Second)
	c.wantNoCommandInTheLog()
}

func TestConfirmNoticesAPartitionBeforeTheLeaseEnds(t *testing.T) {
	for _, at := range []string{"a", "b"} {
		c := three(t, roster.Suspend)
		c.mute(true)
		c.pass(time.Millisecond)
		res := c.node(at).command(func(id uint64) Event { return Confirm{ID: id, Wait: 4 * time.Second, Master: true} })
		if res == nil || !errors.Is(res.Err, ErrRefused) {
			t.Errorf("at %s: got %+v, want a refusal", at, res)
		}
	}
}

// An image that waits for the space of a held snapshot must not block the command that removes it.
func TestCommandIsNumberedWhileTheImageIsStuck(t *testing.T) {
	for _, at := range []string{"a", "b"} {
		c := three(t, roster.Suspend)
		a, n := c.node("a"), c.node(at)
		conn := a.open("vm", 0)
		a.mustComplete(a.write(conn, 0, "x"))
		for _, o := range c.nodes {
			o.still = true
		}
		a.mustComplete(a.write(conn, 0, "y"))
		precondition := n.precondition()
		n.begin(snapshotWith(writers.Snapshot{Name: "m", Remove: true}.Mark(), precondition.For("m")))
		c.pass(time.Second)
		if last := a.log[len(a.log)-1]; !isCommand(last) || a.r.commit != last.Seq || n.r.applied >= precondition.AsOf {
			t.Errorf("at %s: the last record is %v, %d are committed and %d applied", at, last.Kind, a.r.commit, n.r.applied)
		}
	}
}

func TestRecordIsCheckedAgainstItsPrecondition(t *testing.T) {
	take := func(name string) func(*cluster) {
		return func(c *cluster) { c.node("c").must(snapshotWith(writers.Snapshot{Name: name}.Mark(), nil)) }
	}
	for _, tc := range []struct {
		name, at  string
		meanwhile func(*cluster)
		refused   bool
	}{
		{"nothing", "b", func(*cluster) {}, false},
		{"another snapshot", "b", take("other"), false},
		{"the name is taken anew", "a", take("m"), true},
		{"the name is taken anew, forwarded", "b", take("m"), true},
		{"it is held", "b", func(c *cluster) { c.node("a").must(snapshotWith(writers.ChangeHold("m", true, false), nil)) }, true},
		{"a rollback begins", "b", func(c *cluster) { c.node("a").must(snapshotWith(rollBack, nil)) }, true},
		{"another master", "b", func(c *cluster) { c.node("c").must(func(id uint64) Event { return Promote{ID: id} }) }, true},
		{"a client comes and goes", "a", func(c *cluster) {
			b := c.node("b")
			conn := b.open("vm", 0)
			b.write(conn, 0, "x")
			c.pass(time.Second)
			b.step(Gone{Conn: conn})
		}, true},
	} {
		c := three(t, roster.Majority)
		take("m")(c)
		n := c.node(tc.at)
		precondition := n.precondition()
		precondition.Unused = true
		tc.meanwhile(c)
		c.pass(time.Second)
		res := n.command(snapshotWith(writers.Snapshot{Name: "m", Remove: true}.Mark(), precondition.For("m")))
		if res == nil || errors.Is(res.Err, ErrRefused) != tc.refused {
			t.Errorf("%s: got %+v, want refused = %t", tc.name, res, tc.refused)
		}
	}
}

func TestLateResizeDoesNotShrink(t *testing.T) {
	c := three(t, roster.Majority)
	a, b := c.node("a"), c.node("b")
	b.step(Resize{ID: 1, Size: 2 << 20})
	a.step(Resize{ID: 2, Size: 3 << 20}) // before the forward arrives
	c.pass(time.Second)
	if err := b.results[1].Err; !errors.Is(err, ErrRefused) || a.r.clientMaps.Applied.Size != 3<<20 {
		t.Errorf("the smaller resize: %v; the volume has %d bytes", err, a.r.clientMaps.Applied.Size)
	}
}

func TestMasterRefusesResentCommands(t *testing.T) {
	sealed := record.NewResize(2 << 20)
	sealed.Time = 1
	for _, rec := range []*record.Record{sealed, writers.MarkPayload{Detach: true, Command: &rollBack}.Record()} {
		c := three(t, roster.Majority)
		b := c.node("b")
		b.r.pending = append(b.r.pending, b.r.own(&Op{Rec: rec}, 0))
		b.isolate()()
		c.pass(5 * time.Second)
		if len(b.r.pending)+len(b.r.underWay) > 0 {
			t.Error("the record was not sent, or not answered")
		}
		c.wantNoCommandInTheLog()
	}
}

// Bug: a client could attach and write between a rollback's record and the closing of its connection.
func TestNoClientAttachesDuringARollback(t *testing.T) {
	c := three(t, roster.Majority)
	b := c.node("b")
	conn := b.open("vm", 0)
	c.node("a").must(snapshotWith(rollBack, nil))
	op := b.write(conn, 0, "x")
	c.pass(time.Second)
	if done, _ := b.completed(op); done || b.aborted[conn] == "" {
		t.Errorf("answered: %t, aborted: %q; want the connection closed without a reply", done, b.aborted[conn])
	}
}

// Bug: the writes of a rollback were resent after the next master had finished it.
func TestRollbackOfAFormerMasterWritesNothing(t *testing.T) {
	for _, attached := range []bool{false, true} {
		c := three(t, roster.Majority)
		a, b := c.node("a"), c.node("b")
		a.must(snapshotWith(rollBack, nil))
		const conn = 1 << 40
		a.step(Open{Conn: conn, Identity: writers.RollbackIdentity, Takeover: true, Own: true})
		if attached {
			a.mustComplete(a.write(conn, 0, "old"))
		}
		heal := a.isolate()
		a.write(conn, 512, "old")
		c.pass(10 * time.Second)
		b.must(snapshotWith(b.r.Rollback().End(), nil))
		ended := b.r.last.Seq
		heal()
		c.pass(10 * time.Second)
		if slices.ContainsFunc(b.log, func(rec *record.Record) bool { return rec.Seq > ended && rec.Kind != record.KindMembers }) {
			t.Errorf("attached = %t: the former master's rollback went on", attached)
		}
	}
}

// Bug: the attach of a fence or a fill stayed queued after its command had ended, and displaced a later client.
func TestAttachEndsWithItsConnection(t *testing.T) {
	c := three(t, roster.Majority)
	a, n := c.node("a"), c.node("c")
	heal := n.isolate()
	c.pass(5 * time.Second)
	const conn = 1 << 40
	n.step(Open{Conn: conn, Identity: "fill", Takeover: true, Own: true})
	n.write(conn, 0, "x")
	n.step(Gone{Conn: conn})
	vm := a.open("vm", 0)
	a.mustComplete(a.write(vm, 0, "y"))
	heal()
	c.pass(5 * time.Second)
	if got := a.r.Holder(); got != "vm" {
		t.Errorf("the holder is %q, want vm", got)
	}
}

func TestWithdrawnForgetForcesNothing(t *testing.T) {
	c := three(t, roster.Suspend)
	a := c.node("a")
	epoch := a.r.epoch()
	c.mute(true)
	a.step(Withdraw{a.begin(func(id uint64) Event { return Forget{ID: id, Server: c.node("c").id, Force: true} })})
	c.pass(10 * time.Second)
	if got := a.r.epoch(); got != epoch {
		t.Errorf("a leads alone, in epoch %v", got)
	}
}

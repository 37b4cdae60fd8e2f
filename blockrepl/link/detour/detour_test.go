package detour

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	a, b, c, d = record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("c"), record.MustServerID("d")
	epoch      = record.Epoch{Counter: 1, Server: a}
)

// history returns sealed records, each at the index of its number. Histories with different times differ in all sums.
func history(n int, time int64) []*record.Record {
	recs := []*record.Record{nil}
	var prev record.Pos
	for range n {
		r := record.NewTrim(0, 512)
		r.Volume, r.Origin = record.VolumeID{1}, a
		r.Seal(epoch, prev, time)
		prev = r.Pos()
		recs = append(recs, r)
	}
	return recs
}

var recs = history(200, 1)

func frame(first, last record.Seq) *wire.Append {
	return &wire.Append{Epoch: epoch, Records: recs[first : last+1]}
}

func announcement(via record.ServerID, first, last record.Seq) *wire.Detour {
	return &wire.Detour{Epoch: epoch, Commit: first - 1, Via: via, First: first, Last: recs[last].Pos(), Within: int64(patienceLeast)}
}

func passed(first, last record.Seq) *wire.Passed {
	return &wire.Passed{Epoch: epoch, Records: recs[first : last+1]}
}

// wantNext checks the ranges of the frames that are complete.
func wantNext(t *testing.T, g *Merger, want ...string) {
	t.Helper()
	var got []string
	for m := g.Next(); m != nil; m = g.Next() {
		first, last := span(m.Records)
		got = append(got, fmt.Sprintf("%d..%d", first, last))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("got the frames %v, want %v", got, want)
	}
}

func TestFramesKeepTheMastersOrder(t *testing.T) {
	g := &Merger{PatienceMax: time.Second}
	g.Passed(0, d, passed(5, 6))
	g.Announced(0, announcement(b, 1, 2))
	g.Direct(frame(3, 4))
	g.Announced(0, announcement(d, 5, 6))
	wantNext(t, g)
	if got := g.Awaited(); got != 1 {
		t.Errorf("record %d is awaited, want 1", got)
	}
	g.Passed(0, b, passed(1, 2))
	wantNext(t, g, "1..2", "3..4", "5..6")
	if _, waits := g.Deadline(); waits || g.heldBytes != 0 || g.earlyBytes != 0 {
		t.Errorf("something is left: %+v", g)
	}
}

func TestOnlyAnnouncedRecordsAreTaken(t *testing.T) {
	other := history(3, 2)
	for name, bad := range map[string]arrival{
		"another relay":        {via: d, passed: passed(1, 3)},
		"another epoch":        {via: b, passed: &wire.Passed{Epoch: record.Epoch{Counter: 2, Server: a}, Records: recs[1:4]}},
		"another history":      {via: b, passed: &wire.Passed{Epoch: epoch, Records: other[1:]}},
		"another first record": {via: b, passed: &wire.Passed{Epoch: epoch, Records: []*record.Record{other[1], recs[2], recs[3]}}},
		"a gap":                {via: b, passed: &wire.Passed{Epoch: epoch, Records: []*record.Record{recs[1], recs[3]}}},
		"too few":              {via: b, passed: passed(2, 3)},
		"too many":             {via: b, passed: passed(1, 4)},
		"none":                 {via: b, passed: &wire.Passed{Epoch: epoch}},
	} {
		t.Run(name, func(t *testing.T) {
			g := &Merger{PatienceMax: time.Second}
			g.Passed(0, bad.via, bad.passed)
			wantNext(t, g)
			g.Announced(0, announcement(b, 1, 3))
			g.Passed(0, bad.via, bad.passed)
			wantNext(t, g)
			g.Passed(0, b, passed(1, 3))
			wantNext(t, g, "1..3")
			if g.Expire(time.Second, c); len(g.early) != 0 {
				t.Error("records without an announcement are kept")
			}
		})
	}
}

func TestTargetReportsALateRelayAndThenGivesUp(t *testing.T) {
	g := &Merger{PatienceMax: time.Second}
	g.Announced(0, announcement(b, 1, 2))
	g.Direct(frame(3, 4))
	if m := g.Expire(patienceLeast-1, c); m != nil {
		t.Fatalf("too early: %+v", m)
	}
	at, _ := g.Deadline()
	if got, want := g.Expire(at, c), (wire.Missed{Epoch: epoch, To: c, First: 1}); got == nil || *got != want {
		t.Fatalf("got %+v, want %+v", got, want)
	}
	wantNext(t, g)
	at, _ = g.Deadline()
	g.Expire(at, c)
	wantNext(t, g, "3..4")
}

func TestRecordsThatAreSentAgainReplaceTheirDetours(t *testing.T) {
	g := &Merger{PatienceMax: time.Second}
	g.Announced(0, announcement(b, 1, 2))
	g.Direct(frame(3, 4))
	g.Direct(frame(1, 4))
	wantNext(t, g, "1..4")
}

func TestMergerIsBounded(t *testing.T) {
	g := &Merger{PatienceMax: time.Second}
	for i := range record.Seq(2 * heldFramesMax) {
		g.Passed(0, d, passed(1, 2))
		g.Announced(0, &wire.Detour{Epoch: epoch, Via: b, First: i + 1, Last: record.Pos{Seq: i + 1}})
		wantNext(t, g)
	}
	if len(g.held) > heldFramesMax || len(g.early) > heldFramesMax {
		t.Errorf("%d frames are held, and %d are early", len(g.held), len(g.early))
	}
}

// master drives a Router whose links to b and c are busy.
type master struct {
	*testing.T
	Router
	now    time.Duration
	commit record.Seq
	waitC  time.Duration
}

func newMaster(t *testing.T) *master {
	return &master{T: t, Router: Router{PatienceMax: time.Second, Relays: new(Relays)}, waitC: time.Millisecond}
}

// send checks what the link to a slave sends if the records first..last are ready.
func (m *master) send(to record.ServerID, first, last record.Seq, want string) {
	m.Helper()
	f := Frame{To: to, Append: frame(first, last), End: last}
	f.Append.Commit = m.commit
	const rate = 4 * record.HeaderSize * int64(time.Second/pieceTime) // four records make a piece
	msg, last := m.Route(m.now, f, []Link{{c, m.waitC, rate}, {b, time.Millisecond, rate}})
	got := fmt.Sprintf("%d..%d", first, last)
	switch msg := msg.(type) {
	case *wire.PassOn:
		got += fmt.Sprintf(" for %v", msg.To)
	case *wire.Detour:
		got += fmt.Sprintf(" via %v", msg.Via)
	}
	if got != want {
		m.Fatalf("%v gets %q, want %q", to, got, want)
	}
}

func TestSlavesTakeTurnsWithPieces(t *testing.T) {
	m := newMaster(t)
	m.send(c, 1, 7, "1..4 via b")
	m.send(c, 5, 7, "5..7 for [b]")
	m.send(b, 1, 2, "1..4 for [c]")
	m.send(b, 5, 9, "5..7 via c")
	m.send(b, 1, 7, "1..7") // it has asked for them again
	m.send(d, 8, 9, "8..9") // it is not in sync
}

// Frames often alternate between two sizes, so turns by frames would give one slave all the large ones.
func TestSlaveThatHasPassedOnFewerBytesIsNext(t *testing.T) {
	m := newMaster(t)
	m.send(c, 1, 4, "1..4 via b")
	m.send(c, 5, 6, "5..6 for [b]")
	m.send(c, 7, 9, "7..9 for [b]")
	m.send(c, 10, 11, "10..11 via b")
}

func TestRelayThatIsTooSlowGivesUpItsTurn(t *testing.T) {
	r := Router{PatienceMax: time.Second, Relays: new(Relays)}
	route := func(first record.Seq) wire.Message {
		m, _ := r.Route(0, Frame{To: c, Append: frame(first, first), End: 9}, []Link{{c, time.Millisecond, 1 << 20}, {b, time.Millisecond, 1}})
		return m
	}
	if _, direct := route(1).(*wire.Append); !direct {
		t.Fatal("b is too slow, but gets the turn")
	}
	if _, passes := route(2).(*wire.PassOn); !passes {
		t.Error("c does not get the next turn")
	}
}

func TestShunnedRelayMakesUpNoTurns(t *testing.T) {
	m := newMaster(t)
	m.send(c, 1, 2, "1..2 via b")
	m.Missed(0, c, &wire.Missed{Epoch: epoch, To: c, First: 1})
	for _, first := range []record.Seq{3, 7, 11} {
		m.send(c, first, first+3, fmt.Sprintf("%d..%d for [b]", first, first+3))
	}
	m.now = shunMin
	m.send(c, 15, 17, "15..17 via b")
	m.send(c, 18, 20, "18..20 via b")
	m.send(c, 21, 23, "21..23 for [b]")
}

func TestLoneWritesGoDirectly(t *testing.T) {
	m := newMaster(t)
	m.send(b, 1, 1, "1..1 for [c]")
	for m.commit = 1; m.commit < 4; m.commit++ {
		next := m.commit + 1
		m.send(b, next, next, fmt.Sprintf("%d..%d", next, next))
	}
}

func TestOneSlowPathIsNoReasonForADetour(t *testing.T) {
	m := newMaster(t)
	m.waitC = 0
	m.send(b, 1, 3, "1..3")
	m.waitC = time.Millisecond
	m.send(c, 1, 6, "1..3") // it stops where b is, so that both can go on by a detour
	m.send(c, 4, 6, "4..6 via b")
}

func TestMissedRecordsGoDirectlyAndTheRelayIsShunned(t *testing.T) {
	m := newMaster(t)
	m.send(c, 1, 2, "1..2 via b")
	missed := &wire.Missed{Epoch: epoch, To: c, First: 1}
	if m.Missed(0, d, missed) {
		t.Error("a server that has no part in the detour is believed")
	}
	if !m.Missed(0, b, missed) || m.Missed(0, c, missed) {
		t.Error("the records are not sent again exactly once")
	}
	m.send(c, 1, 2, "1..2")
	m.send(c, 3, 4, "3..4 for [b]")
	m.send(c, 5, 6, "5..6 for [b]")
	m.now = shunMin
	m.send(c, 7, 8, "7..8 via b")
	m.Missed(m.now, c, &wire.Missed{Epoch: epoch, To: c, First: 7})
	if got, want := m.reputationOf(b).shunUntil, 3*shunMin; got != want {
		t.Errorf("b is shunned until %v, want %v", got, want)
	}
}

func TestRelayDeclinesWhatWouldWaitLonger(t *testing.T) {
	m := &wire.PassOn{Wait: int64(10 * time.Millisecond), Append: *frame(1, 2)}
	for q, want := range map[Queue]bool{
		{Up: true}: true,
		{Up: true, Unsent: 20_000, Rate: 1_000_000}: true,
		{Up: true, Unsent: 30_000, Rate: 1_000_000}: false,
		{Up: true, Unsent: declineBytes + 1}:        false,
		{}:                                          false,
	} {
		if p, missed := Pass(m, c, q); (p != nil) != want || (missed == nil) != want {
			t.Errorf("%+v: got %+v and %+v", q, p, missed)
		}
	}
}

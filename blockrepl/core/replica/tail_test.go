package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// While a volume was suspended its master numbered all that clients sent, and
// sent again after each time-out, until the journals were full.
func TestSuspendedVolumeBoundsItsUncommittedTail(t *testing.T) {
	c := newCluster(t, 2, roster.Suspend)
	for _, n := range c.nodes {
		n.cfg.Create.Size = 1 << 30
	}
	c.start("a", "b")
	c.pass(time.Second)
	a := c.node("a")
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "x"))
	c.kill("b")
	var ops []*Op
	for i := range 100 {
		data := record.Alloc(1 << 20)
		for j := range data {
			data[j] = byte(j*j>>7 + i*j)
		}
		op := &Op{Conn: conn, Rec: record.NewWrite(int64(i)<<20, data)}
		ops = append(ops, op)
		a.step(Submit{[]*Op{op}})
		c.run()
	}
	if held := len(a.r.pending); held == 0 || a.r.keptBytes.Above(a.r.commit) > tailMax+4<<20 {
		t.Fatalf("%d bytes are numbered and not committed, %d changes wait", a.r.keptBytes.Above(a.r.commit), held)
	}
	c.start("b")
	c.pass(2 * time.Second)
	for _, op := range ops {
		a.mustComplete(op)
	}
}

// Large records were trimmed only 64 at a time, which took more payload files than the journal reuses.
func TestFewLargeRecordsAreTrimmed(t *testing.T) {
	for recordBytes, want := range map[int64]record.Seq{4 << 10: 0, 4 << 20: 5} {
		c := newCluster(t, 2, roster.Suspend)
		c.start("a", "b")
		c.pass(time.Second)
		r := c.node("b").r
		r.first = 1
		r.last.Seq = 8
		r.hard.Checkpoint = 5
		r.slave.floor = 5
		r.keptBytes.Reset(0)
		for seq := range r.last.Seq {
			r.keptBytes.Add(seq+1, recordBytes)
		}
		r.out = new(Effects)
		r.advanceTrim()
		if r.out.Trim != want {
			t.Errorf("five needless records of %d bytes: trimmed through %d, want %d", recordBytes, r.out.Trim, want)
		}
	}
}

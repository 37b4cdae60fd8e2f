package standby

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestBatchesEndAtConsistentStates(t *testing.T) {
	source := record.VolumeID{1}
	mark := func(m writers.MarkPayload) *record.Record { m.Detach = true; return m.Record() }
	recs := []*record.Record{
		record.NewResize(1 << 20), // 1
		record.NewResize(2 << 20), // 2
		mark(writers.MarkPayload{Command: new(writers.Snapshot{Name: "monday"}.Mark())}), // 3
		record.NewResize(3 << 20), // 4
		mark(writers.MarkPayload{Command: new(writers.Rollback{Name: "undo", To: 3}.Begin())}),                      // 5
		mark(writers.MarkPayload{Command: new(writers.Rollback{Name: "undo"}.End())}),                               // 6
		mark(writers.MarkPayload{Command: &writers.NoCommand, Standby: &writers.Standby{Phase: writers.Following}}), // 7
	}
	var last record.Pos
	for _, r := range recs {
		r.Volume = source
		r.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, last, 1)
		last = r.Pos()
	}
	at := func(seq int) writers.Moment {
		return momentOf(&writers.Standby{Source: writers.Source{Volume: source}}, recs[seq-1], writers.Moment{})
	}
	other := at(4)
	other.Sum++
	for name, c := range map[string]struct {
		from, upto writers.Moment
		rollback   string
		since      record.Seq
		available  int // the last record that was read
		end        record.Seq
		consistent bool
		snapshot   string
		err        error
	}{
		"all that was read":                  {from: at(1), upto: at(1), available: 2, end: 2, consistent: true},
		"a snapshot":                         {from: at(1), upto: at(1), available: 7, end: 3, consistent: true, snapshot: "monday"},
		"before earlier writes":              {from: at(1), upto: at(4), available: 2, end: 2},
		"a snapshot before earlier writes":   {from: at(1), upto: at(4), available: 4, end: 4, consistent: true},
		"before a rollback":                  {from: at(3), upto: at(3), available: 7, end: 4, consistent: true},
		"the start of a rollback":            {from: at(4), upto: at(4), available: 7, end: 5, snapshot: "undo"},
		"its end":                            {from: at(5), upto: at(5), rollback: "undo", available: 7, end: 6, consistent: true},
		"a source that has become a standby": {from: at(6), upto: at(6), available: 7, err: errSourceFollows},
		"before the source's activation":     {from: at(1), upto: at(1), since: 6, available: 2, end: 2},
		"the writes of another past":         {from: at(3), upto: other, available: 4, err: errOtherHistory},
	} {
		s := &writers.Standby{Source: writers.Source{Volume: source, Since: c.since}, DirtyInterval: &writers.DirtyInterval{From: c.from, Upto: c.upto, Rollback: c.rollback}}
		b, err := nextBatch(s, recs[c.from.Seq:c.available])
		if !errors.Is(err, c.err) {
			t.Errorf("%s: got %v, want %v", name, err, c.err)
		}
		if err != nil {
			continue
		}
		snapshot := ""
		if b.snapshot != nil {
			snapshot = b.snapshot.Name
		}
		if b.after.From.Seq != c.end || isConsistent(s, b.after) != c.consistent || snapshot != c.snapshot || b.during.Upto.Seq != max(c.end, c.upto.Seq) {
			t.Errorf("%s: the batch ends at %d, whole %v, snapshot %q, during %+v; want %+v", name, b.after.From.Seq, isConsistent(s, b.after), snapshot, b.during, c)
		}
	}
}

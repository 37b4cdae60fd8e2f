package journal

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Each excise makes pebble replace its memtable, which pauses the writes of all other volumes.
func TestDroppingALogWithoutRecordsKeepsTheMemTable(t *testing.T) {
	o := options(t, vfs.NewMem())
	j := mustOpen(t, o)
	recs := chain(vol1, record.Pos{}, 3, 100)
	mustWrite(t, mustLog(t, j, vol1), Batch{Records: recs})
	mustWrite(t, mustLog(t, j, vol2), Batch{Meta: []MetaOp{{"state", []byte("one")}}})
	for _, v := range []record.VolumeID{vol2, {0xff}} {
		if err := j.DropVolume(v); err != nil {
			t.Fatal(err)
		}
	}
	if n := dbOf(j).Metrics().Ingest.Count; n != 0 {
		t.Errorf("pebble has excised %d ranges, want none", n)
	}
	mustClose(t, j)

	j = mustOpen(t, o)
	checkHolds(t, mustLog(t, j, vol1), record.Pos{}, recs)
	if _, ok, err := mustLog(t, j, vol2).Meta("state"); ok || err != nil {
		t.Errorf("the dropped log has its state: %t, %v", ok, err)
	}
}

func TestDroppingALogLeavesNoTableOfItsRecords(t *testing.T) {
	for _, c := range []struct {
		name              string
		cleared, reopened bool
	}{
		{name: "records in the memtable"},
		{name: "deleted records in the memtable", cleared: true},
		{name: "records in a table", reopened: true},
		{name: "deleted records in a table", cleared: true, reopened: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := options(t, vfs.NewMem())
			j := mustOpen(t, o)
			flush := func() {
				if err := dbOf(j).Flush(); err != nil {
					t.Fatal(err)
				}
			}
			l := mustLog(t, j, vol1)
			mustWrite(t, l, Batch{Records: chain(vol1, record.Pos{}, 3, 100)})
			if c.reopened {
				flush()
			}
			if c.cleared {
				if err := l.Clear(); err != nil {
					t.Fatal(err)
				}
			}
			if c.reopened {
				mustClose(t, j)
				j = mustOpen(t, o)
			}
			if err := j.DropVolume(vol1); err != nil {
				t.Fatal(err)
			}
			flush()
			if tables, err := j.recordTables(); len(tables) > 0 || err != nil {
				t.Errorf("tables of records: %v, %v", tables, err)
			}
			checkHolds(t, mustLog(t, j, vol1), record.Pos{}, nil)
		})
	}
}

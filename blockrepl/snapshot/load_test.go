package snapshot

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A log that ends below the end it once reported has lost old contents. Without keyMarked, that end may be another log's.
func TestSnapshotsAreDroppedIfTheirLogLostItsEnd(t *testing.T) {
	for _, tc := range []struct {
		name     string
		lost     record.Seq
		unmarked bool
		want     string
	}{
		{name: "below", lost: 1},
		{name: "equal", want: "a"},
		{name: "below but unmarked", lost: 1, unmarked: true, want: "a"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := fileRig(t, 1<<20)
			var reached record.Pos
			r.o.Reached = func(end record.Pos) { reached = end }
			r.write(0, 8192, 1)
			r.take("a")
			r.write(0, 8192, 2)
			if end := r.log.Last(); end.Seq == 0 || reached != end {
				t.Fatalf("Reached got %v after Keep, want the log's end %v", reached, end)
			}
			r.Close()
			if tc.unmarked {
				w, err := r.log.Write(journal.Batch{Meta: []journal.MetaOp{{Key: keyMarked}}})
				if err == nil {
					err = w.Wait()
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			r.Store = New(r.o)
			if err := r.Load(r.log, r.seq, reached.Seq+tc.lost, ""); err != nil {
				t.Fatal(err)
			}
			if got := r.names(); got != tc.want {
				t.Fatalf("snapshots %q, want %q", got, tc.want)
			}
			if missing := r.Inventory().Missing; (len(missing) == 1) != (tc.want == "") {
				t.Errorf("the missing snapshots are %+v", missing)
			}
			if tc.want != "" {
				r.wantFirstByte(r.Snapshots()[0], 1)
			}
		})
	}
}

// The redo would take the snapshot again, from an image that is ahead of it.
func TestSnapshotIsNotTakenAgainIfItsWholeLogIsLost(t *testing.T) {
	r := fileRig(t, 1<<20)
	r.write(0, 8192, 1)
	log, err := r.o.Log()
	if err == nil {
		err = r.Load(log, r.seq+1, 1, "")
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Take(Snapshot{Name: "a", Seq: r.seq + 1}); err != nil || r.names() != "" {
		t.Errorf("snapshots %q, error %v", r.names(), err)
	}
}

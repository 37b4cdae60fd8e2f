package snapshot

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

func TestSnapshotThatIsOnlyInTheJournalIsFoundAndSkipped(t *testing.T) {
	r := fileRig(t, 1<<20)
	for _, b := range []writers.Command{{Name: "a"}, {Name: "b", Remove: true}, writers.ChangeHold("a", true, false), writers.NoCommand} {
		r.record(writers.MarkPayload{Detach: true, Command: &b}.Record())
	}
	if before, after := r.WillTake(0), r.WillTake(1); !before || after {
		t.Errorf("WillTake is %v before the snapshot's record, and %v after it", before, after)
	}
	if err := r.SkipUnapplied(0); err != nil || r.WillTake(0) {
		t.Fatalf("the snapshot is not skipped: %v", err)
	}
	if err := r.Take(Snapshot{Name: "a", Seq: 1}); err != nil {
		t.Fatal(err)
	}
	r.seq = r.records.Last().Seq
	if r.take("c"); r.names() != "c" {
		t.Errorf("got the snapshots %q, want only the later one", r.names())
	}
}

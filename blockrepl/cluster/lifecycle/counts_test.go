package lifecycle

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

func numberedID(i int) record.VolumeID { return record.VolumeID{0xff, byte(i >> 8), byte(i)} }

// Bug: nothing refused the creation, and the next start failed.
func TestCreationIsRefusedWhileTooManyRemovedVolumesAreKept(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		l := w.at(0).manager()
		l.mu.Lock()
		for i := range datadir.EntriesMax - 1 {
			l.entries.put(datadir.Entry{Name: fmt.Sprint("old", i), UUID: numberedID(i), State: datadir.EntryRemoved, Left: time.Hour + time.Duration(i)})
		}
		l.mu.Unlock()
		if err := w.create(t.Context(), 0, "last"); err != nil {
			t.Fatal(err)
		}
		const oldest = "old0~ff000000"
		if err := w.create(t.Context(), 0, "more"); err == nil || !strings.Contains(err.Error(), "`blockrepl volume remove "+oldest+"`") {
			t.Fatalf("got %v, want a refusal that names %s", err, oldest)
		}
		operator := access.With(t.Context(), access.Identity{Role: access.Operator, Projects: []string{"shop"}})
		if err := w.create(operator, 0, "more"); err == nil || strings.Contains(err.Error(), oldest) {
			t.Errorf("an operator gets %v, want a refusal that names no removed volume", err)
		}
		if _, err := l.Remove(t.Context(), oldest, Override{}); err != nil {
			t.Fatal(err)
		}
		if err := w.create(t.Context(), 0, "more"); err != nil {
			t.Errorf("after the advised command: %v", err)
		}
	})
}

// Bug: an undeletion took a server past the limit, where its high-water file drops the marks of other volumes.
func TestUndeletionIsRefusedIfAMemberIsFull(t *testing.T) {
	inWorld(t, 1, 2, func(t *testing.T, w *world) {
		l := w.at(0).manager()
		if err := w.create(t.Context(), 0, "db"); err != nil {
			t.Fatal(err)
		}
		w.settle()
		other := l.Directory.Metadata().Holders("db")[0]
		if _, err := l.Remove(t.Context(), "db", Override{}); err != nil {
			t.Fatal(err)
		}
		w.at(1).kill() // or it would add the volumes below
		other.Members = other.Members[1:]
		other.Epoch.Server = other.Members[0].ID
		var entries []directory.Entry
		for i := range datadir.VolumesMax {
			other.ID, other.Name = numberedID(i), fmt.Sprint("other", i)
			entries = append(entries, other.Entry())
		}
		if err := l.Directory.Put(entries...); err != nil {
			t.Fatal(err)
		}
		_, planned := l.PlanRestore(t.Context(), "db", true)
		_, done := l.Restore(t.Context(), "db", true)
		for _, err := range []error{planned, done} {
			if err == nil || !strings.Contains(err.Error(), "server b has 1000 volumes") {
				t.Errorf("got %v, want a refusal that names b", err)
			}
		}
	})
}

// Bug: a full directory ignored new entries without a word, those of joining servers and of revocations too.
func TestCreationIsRefusedBeforeTheDirectoryIsFull(t *testing.T) {
	if err := checkDirectorySpace(directory.CreationsMax - 1); err != nil {
		t.Error(err)
	}
	if err := checkDirectorySpace(directory.CreationsMax); err == nil || directory.CreationsMax >= directory.EntriesMax {
		t.Error("the creation that would pass the limit is accepted")
	}
}

// Bug: each removed volume's file was rewritten every ten minutes, a thousand times in all.
func TestRetentionIsSeldomWritten(t *testing.T) {
	var clock retentionClock
	writes := 0
	for clock.uptime < RemovedKept {
		if clock.advance(expiryEvery) {
			writes++
		}
		if clock.unsaved > min(clock.uptime/8, retentionUnsavedMax) {
			t.Fatalf("a restart after %v would forget %v", clock.uptime, clock.unsaved)
		}
	}
	if writes > 50 {
		t.Errorf("a removed volume's file is written %d times, want 50 at most", writes)
	}
}

package archive_test

import (
	"bytes"
	"context"
	"io"
	"io/fs"
	"log/slog"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The clone has no stored description here, so the Pruner knows as little of it as release 0.5.0 does.
func TestPrunerThatIgnoresSameAsKeepsTheStateOfAWrittenClone(t *testing.T) {
	for _, snapshot := range []string{"never seen", "removed earlier", "removed later"} {
		p := modeltest.NewPrunable(t)
		s := archive.Snapshot{Name: "monday", Number: p.Bases[0].At.Seq + 1, Time: modeltest.Noon, Size: p.VolumeSize}
		state := archive.SharedState{Volume: modeltest.VolumeID, Number: s.Number, Taken: modeltest.Noon.UnixNano()}
		switch snapshot {
		case "removed earlier":
			p.Must(nil, p.Archive.PutNote(t.Context(), objstore.PinsDir, archive.PinName(s.Number, uint64(state.Taken), archive.GonePin), true))
			p.Memory.Age(2 * modeltest.OneDay)
		case "removed later":
			p.Describe(s)
		}
		p.Must(nil, p.Archive.Sibling(record.VolumeID{9}).PinEndingShare(t.Context(),
			&archive.Description{SameAs: &archive.SameAs{Origin: state}}, &archive.Description{SameAs: &archive.SameAs{Origin: state, Ended: time.Now()}}, slog.Default()))
		if snapshot == "removed later" {
			p.Memory.Age(2 * modeltest.OneDay)
			p.Describe()
		}
		for day := range 4 {
			if r := p.Prune(false); r.Err != nil || p.HasOldest() != (day < 3) {
				t.Errorf("snapshot %s, day %d: got %+v; want that the state stays for two and a half days", snapshot, day, r)
			}
			p.Memory.Age(modeltest.OneDay)
		}
	}
}

// failingPuts is a store that answers every Put with err.
type failingPuts struct {
	objstore.Store
	err error
}

func (s failingPuts) Put(context.Context, string, []byte, bool) error { return s.err }

func TestFailedPinOfASharedStateIsReturnedOrLogged(t *testing.T) {
	p := modeltest.NewPrunable(t)
	same := &archive.SameAs{Origin: archive.SharedState{Volume: modeltest.VolumeID}}
	for cause, permanent := range map[error]bool{fs.ErrPermission: true, io.ErrUnexpectedEOF: false} {
		var log bytes.Buffer
		clone := p.Archive.Sibling(record.VolumeID{9})
		clone.Store = failingPuts{p.Memory, cause}
		err := clone.PinEndingShare(t.Context(), &archive.Description{SameAs: same}, &archive.Description{SameAs: same, Removed: modeltest.Noon},
			slog.New(slog.NewTextHandler(&log, nil)))
		if (err == nil) != permanent || bytes.Contains(log.Bytes(), []byte(cause.Error())) != permanent {
			t.Errorf("%v: got %v and the log %q", cause, err, log.String())
		}
	}
}

func TestArchiveRemembersAServerOfAnOldRelease(t *testing.T) {
	key := archive.Key(bytes.Repeat([]byte{1}, archive.KeyBytes))
	for want, s := range map[bool]*storetest.MemoryStore{false: storetest.NewMemoryStore(), true: storetest.LoadFixture(t, "testdata/heartbeat1.txt")} {
		for starts := range 4 {
			if got, err := (&archive.Archive{Store: s, Key: key}).UsedByOldRelease(t.Context()); err != nil || got != want {
				t.Errorf("after %d starts of this release: got %v, %v; want %v", starts, got, err, want)
			}
			now := modeltest.Noon.Add(time.Duration(starts+1) * modeltest.OneDay)
			if err := archive.NewHeartbeatWriter(s, key, record.Incarnation{1}).Put(t.Context(), now, heartbeatEntriesOf(1)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Never change this text, because every later release must understand it.
func TestStoredAlwaysNewKeepsItsFormat(t *testing.T) {
	var h archive.Heartbeat
	if err := archive.DecodeJSON([]byte(`{"version":1,"always_new":true}`), &h); err != nil || !h.AlwaysNew {
		t.Errorf("got %+v, %v", h, err)
	}
}

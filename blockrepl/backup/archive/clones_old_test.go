package archive

import (
	"bytes"
	"context"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestDeleterThatIgnoresSameAsSparesTheStateOfAClone(t *testing.T) {
	eachDeleter(t, func(t *testing.T, fresh func() (*prunable, func(Store))) {
		p, deleteOld := fresh()
		clone := p.a.sibling(record.VolumeID{9})
		state := SharedState{Volume: volumeID, Number: p.bases[0].At.Seq + 1}
		log := terms.Merge([]terms.Event{{Cause: terms.Created, Time: noon, Name: "twin"},
			{Cause: terms.Cloned, Time: noon, Origin: terms.Origin{Volume: record.VolumeID{8}, Number: 1}}}) // from another clone
		describe(t, clone, Description{Name: "twin", Size: p.size, Terms: log, SameAs: &SameAs{Origin: state}})
		if d, err := clone.Description(t.Context()); err != nil || !slices.Equal(d.Terms, log) {
			t.Fatalf("got %+v, %v; want the terms that were given", d, err)
		}

		name := clone.descriptionName()
		text := bytes.Replace(contentOf(p.m.list[name]), []byte("same_as"), []byte("unknown"), 1)
		p.m.list[name] = forged(descriptionKind, text)
		deleteOld(p.m)
		p.wantRestorable(state.Number)
	})
}

// The clone has no stored description here, so the Pruner knows as little of it as release 0.5.0 does.
func TestPrunerThatIgnoresSameAsKeepsTheStateOfAWrittenClone(t *testing.T) {
	for _, snapshot := range []string{"never seen", "removed earlier", "removed later"} {
		p := newPrunable(t)
		s := Snapshot{Name: "monday", Number: p.bases[0].At.Seq + 1, Time: noon, Size: p.size}
		state := SharedState{Volume: volumeID, Number: s.Number, Taken: noon.UnixNano()}
		switch snapshot {
		case "removed earlier":
			p.must(nil, p.a.putNote(t.Context(), pinsDir, pinName(s.Number, uint64(state.Taken), gonePin), true))
			p.m.age(2 * oneDay)
		case "removed later":
			p.describe(s)
		}
		p.must(nil, p.a.sibling(record.VolumeID{9}).PinEndingShare(t.Context(),
			&Description{SameAs: &SameAs{Origin: state}}, &Description{SameAs: &SameAs{Origin: state, Ended: time.Now()}}, slog.Default()))
		if snapshot == "removed later" {
			p.m.age(2 * oneDay)
			p.describe()
		}
		for day := range 4 {
			if r := p.prune(false); r.Err != nil || p.hasOldest() != (day < 3) {
				t.Errorf("snapshot %s, day %d: got %+v; want that the state stays for two and a half days", snapshot, day, r)
			}
			p.m.age(oneDay)
		}
	}
}

// failingPuts is a store that answers every Put with err.
type failingPuts struct {
	Store
	err error
}

func (s failingPuts) Put(context.Context, string, []byte, bool) error { return s.err }

func TestFailedPinOfASharedStateIsReturnedOrLogged(t *testing.T) {
	p := newPrunable(t)
	same := &SameAs{Origin: SharedState{Volume: volumeID}}
	for cause, permanent := range map[error]bool{fs.ErrPermission: true, io.ErrUnexpectedEOF: false} {
		var log bytes.Buffer
		clone := p.a.sibling(record.VolumeID{9})
		clone.Store = failingPuts{p.m, cause}
		err := clone.PinEndingShare(t.Context(), &Description{SameAs: same}, &Description{SameAs: same, Removed: noon},
			slog.New(slog.NewTextHandler(&log, nil)))
		if (err == nil) != permanent || bytes.Contains(log.Bytes(), []byte(cause.Error())) != permanent {
			t.Errorf("%v: got %v and the log %q", cause, err, log.String())
		}
	}
}

func TestArchiveRemembersAServerOfAnOldRelease(t *testing.T) {
	key := Key(bytes.Repeat([]byte{1}, KeyBytes))
	for want, s := range map[bool]*memoryStore{false: newMemoryStore(), true: loadFixture(t, "testdata/heartbeat1.txt")} {
		for starts := range 4 {
			if got, err := (&Archive{Store: s, Key: key}).UsedByOldRelease(t.Context()); err != nil || got != want {
				t.Errorf("after %d starts of this release: got %v, %v; want %v", starts, got, err, want)
			}
			now := noon.Add(time.Duration(starts+1) * oneDay)
			if err := NewHeartbeatWriter(s, key, record.Incarnation{1}).Put(t.Context(), now, heartbeatEntriesOf(1)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Never change this text, because every later release must understand it.
func TestStoredAlwaysNewKeepsItsFormat(t *testing.T) {
	var h heartbeat
	if err := decodeJSON([]byte(`{"version":1,"always_new":true}`), &h); err != nil || !h.AlwaysNew {
		t.Errorf("got %+v, %v", h, err)
	}
}

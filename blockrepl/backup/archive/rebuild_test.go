package archive_test

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: a manifest in cold storage stopped the backups of a server that had restarted.
func TestBackupsGoOnAfterARestartWithColdObjects(t *testing.T) {
	for _, prefix := range []string{objstore.ManifestsDir, ""} {
		w, m, base := backedUp(t)
		m.Versioned = true
		a, ctx := w.Up[0].Archive, t.Context()
		describe := func(*archive.Description) *archive.Description {
			return &archive.Description{Name: "db", Size: w.VolumeSize}
		}
		if _, err := a.Describe(ctx, describe); err != nil {
			t.Fatal(err)
		}
		m.Cold = map[string]bool{}
		for name := range m.Objects {
			m.Cold[name] = strings.HasPrefix(name, prefix)
		}
		w.Lead()
		w.Writes(5)
		if w.Send(1, false); t.Failed() { // this uploader has never read the manifest
			return
		}
		if _, err := a.DescribeAnew(ctx, describe); err != nil {
			t.Fatal(err)
		}
		if e, err := inventory.ReadEntry(ctx, a); err != nil || e.Damage != nil {
			t.Fatalf("got %+v, %v", e, err)
		}
		m.Thawed = true
		if s, err := a.Overview(ctx); err != nil || len(s.Spans) != 1 || s.Spans[0].First.Pos != base.At {
			t.Errorf("the earlier moments: got %+v, %v", s, err)
		}
		w.Check()
		m.Thawed = false
		w.StepBase()
		w.StepBase()
		w.Newest()
	}
}

func TestWrongKeyReplacesNoColdManifest(t *testing.T) {
	w, m, _ := backedUp(t)
	u := w.Up[1]
	u.Archive.Key = bytes.Repeat([]byte{1}, 32)
	if err := u.Refresh(t.Context()); !errors.Is(err, archive.ErrKey) {
		t.Errorf("with a readable manifest: got %v, want ErrKey", err)
	}
	m.Cold = map[string]bool{u.Archive.ManifestName(): true}
	if err := u.Refresh(t.Context()); !errors.Is(err, archive.ErrKey) || len(m.Cold) == 0 {
		t.Errorf("got %v, want ErrKey", err)
	}
}

func TestTimelinesAreFoundByNames(t *testing.T) {
	at := func(seq record.Seq, time int64) archive.TimedPos {
		return archive.TimedPos{Pos: record.Pos{Seq: seq, Sum: uint64(time)}, Time: time}
	}
	segment := func(from, to archive.TimedPos) archive.LogSegment {
		return archive.LogSegment{From: from.Pos, To: to.Pos, Time: to.Time}
	}
	base := func(p archive.TimedPos) archive.BaseName {
		return archive.BaseName{At: p.Pos, From: p.Pos, Time: p.Time}
	}
	first, fork, abandoned, end, afterGap := at(1, 1), at(5, 2), at(20, 3), at(9, 4), at(30, 5)
	got := archive.TimelinesOf([]archive.LogSegment{segment(first, fork), segment(fork, end), segment(fork, abandoned)}, []archive.BaseName{base(first), base(at(7, 9)), base(afterGap)})
	if want := []archive.Timeline{{From: first, To: end}, {From: afterGap, To: afterGap}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

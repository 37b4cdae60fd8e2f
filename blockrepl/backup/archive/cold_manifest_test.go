package archive

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: a manifest in cold storage stopped the backups of a server that had restarted.
func TestBackupsGoOnAfterARestartWithColdObjects(t *testing.T) {
	for _, prefix := range []string{manifestsDir, ""} {
		w, m, base := backedUp(t)
		m.versioned = true
		a, ctx := w.up[0].Archive, t.Context()
		describe := func(*Description) *Description { return &Description{Name: "db", Size: w.size} }
		if _, err := a.Describe(ctx, describe); err != nil {
			t.Fatal(err)
		}
		m.cold = map[string]bool{}
		for name := range m.list {
			m.cold[name] = strings.HasPrefix(name, prefix)
		}
		w.lead()
		w.writes(5)
		if w.send(1, false); t.Failed() { // this uploader has never read the manifest
			return
		}
		if _, err := a.DescribeAnew(ctx, describe); err != nil {
			t.Fatal(err)
		}
		if e, err := a.Entry(ctx); err != nil || e.Damage != nil {
			t.Fatalf("got %+v, %v", e, err)
		}
		m.thawed = true
		if s, err := a.Overview(ctx); err != nil || len(s.Spans) != 1 || s.Spans[0].First.Pos != base.At {
			t.Errorf("the earlier moments: got %+v, %v", s, err)
		}
		w.check()
		m.thawed = false
		w.base()
		w.base()
		w.newest()
	}
}

func TestWrongKeyReplacesNoColdManifest(t *testing.T) {
	w, m, _ := backedUp(t)
	u := w.up[1]
	u.Archive.Key = bytes.Repeat([]byte{1}, 32)
	if err := u.Refresh(t.Context()); !errors.Is(err, ErrKey) {
		t.Errorf("with a readable manifest: got %v, want ErrKey", err)
	}
	m.cold = map[string]bool{u.Archive.manifestName(): true}
	if err := u.Refresh(t.Context()); !errors.Is(err, ErrKey) || len(m.cold) == 0 {
		t.Errorf("got %v, want ErrKey", err)
	}
}

func TestTimelinesAreFoundByNames(t *testing.T) {
	at := func(seq record.Seq, time int64) TimedPos {
		return TimedPos{record.Pos{Seq: seq, Sum: uint64(time)}, time}
	}
	segment := func(from, to TimedPos) LogSegment { return LogSegment{from.Pos, to.Pos, to.Time} }
	base := func(p TimedPos) BaseName { return BaseName{p.Pos, p.Pos, p.Time} }
	first, fork, abandoned, end, afterGap := at(1, 1), at(5, 2), at(20, 3), at(9, 4), at(30, 5)
	got := timelinesOf([]LogSegment{segment(first, fork), segment(fork, end), segment(fork, abandoned)}, []BaseName{base(first), base(at(7, 9)), base(afterGap)})
	if want := []Timeline{{From: first, To: end}, {From: afterGap, To: afterGap}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

package scrub

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The volume is thin, and has one block of data.
const size, dataAt, dataBytes = 1 << 40, 5 << 30, 64 << 10

var (
	master, slave = record.MustServerID("a"), record.MustServerID("b")
	data          = bytes.Repeat([]byte("x"), dataBytes)
)

// unlinked is an idle slave without links. Package server tests all that needs other copies.
type unlinked struct{ Volume }

func (unlinked) Position() Position {
	a, b := roster.Member{Role: roster.Copy}, roster.Member{Role: roster.Copy}
	a.ID, b.ID = master, slave
	return Position{Roster: &roster.Roster{Members: []roster.Member{a, b}}, Epoch: record.Epoch{Counter: 1, Server: master}, Consistent: true}
}

func (unlinked) Linked(record.ServerID) bool             { return false }
func (unlinked) Reach(context.Context, record.Seq) error { return nil }
func (unlinked) Pause()                                  {}
func (unlinked) Resume()                                 {}
func (unlinked) Changed(int64, bool)                     {}
func (unlinked) Sync() error                             { return nil }
func (unlinked) Save(*State) error                       { return nil }
func (unlinked) Stand(replica.Compared)                  {}
func (unlinked) Wall() time.Time                         { return time.Now() }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open returns the image at path, with its sums on disk. Every Sync folds them.
func open(t *testing.T, path string, disk *sumstest.Disk, blank bool) *image.Image {
	img, err := image.Open(image.Options{Path: path, Size: size, Create: true})
	must(t, err)
	t.Cleanup(func() { img.Close() })
	store := sums.NewStore(disk, "d")
	store.Shrink(1 << 22)
	img.UseSums(store.Open(sums.Options{ID: record.VolumeID{1}, Blocks: size / image.BlockBytes, Blank: blank}))
	return img
}

func started(t *testing.T, img *image.Image, saved State) *Scrubber {
	s := New(Options{Jobs: jobs.New(slog.New(slog.DiscardHandler)), Self: slave, Volume: unlinked{}, Image: img, Slots: NewSlots(), Saved: saved, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(s.Stop)
	s.Start(true)
	return s
}

func TestSumsThatTurnOutLostMakeAScrubDue(t *testing.T) {
	path, disk := filepath.Join(t.TempDir(), "img"), sumstest.New()
	img := open(t, path, disk, true)
	must(t, img.Apply([]image.Change{{Kind: record.KindWrite, Off: dataAt, Len: dataBytes, Data: data}}))
	must(t, img.Sync())
	must(t, img.Close())
	must(t, disk.Remove("d/01"+strings.Repeat("00", len(record.VolumeID{})-1)+".sums"))
	img = open(t, path, disk, false)
	s := started(t, img, State{Since: time.Now(), Checked: time.Now(), Probed: true})
	must(t, img.ReadAt(make([]byte, dataBytes), dataAt))
	s.Tick()
	s.jobs.Stop() // waits for the step
	if st := s.now(); !st.Unchecked || st.Tried {
		t.Errorf("%+v", st)
	}
}

func TestScrubBeforeTheFirstTickIsRemembered(t *testing.T) {
	checked := time.Now()
	s := started(t, open(t, filepath.Join(t.TempDir(), "img"), sumstest.New(), true), State{Checked: checked})
	s.Tick()
	if st := s.now(); st.Since.IsZero() || !st.Checked.Equal(checked) {
		t.Errorf("the copy was first seen at %v and checked at %v; want a time, and %v", st.Since, st.Checked, checked)
	}
}

func TestOnlyDamageBehindTheRunningScrubCountsDuringAnInquiry(t *testing.T) {
	for at, strikes := range map[int64]int{1 << 30: 0, 3 << 30: 1, 5 << 30: 0} { // read before the start, since, and not yet
		s := New(Options{Jobs: jobs.New(slog.New(slog.DiscardHandler)), Self: slave, Volume: unlinked{}, Saved: State{Next: 2 << 30, Wear: repair.Wear{Unproven: 3}}})
		s.state.Next = 4 << 30
		s.repaired(repair.Set{{Lo: at, Hi: at + repair.Block}}, true, false)
		if w := s.now().Wear; len(w.Strikes) != strikes {
			t.Errorf("damage at %d: %+v, want %d strikes", at, w, strikes)
		}
	}
}

// resyncing is a copy in a resync, whose journal fails for a while.
type resyncing struct {
	unlinked
	failure error
	stored  State
}

func (*resyncing) Position() Position { return Position{} }

func (v *resyncing) Save(st *State) error {
	if v.failure == nil {
		v.stored = *st
	}
	return v.failure
}

func TestFailedSaveIsRepeated(t *testing.T) {
	for how, repeat := range map[string]func(*Scrubber){"tick": (*Scrubber).Tick, "stop": (*Scrubber).Stop} {
		v := &resyncing{failure: syscall.ENOSPC}
		s := New(Options{Jobs: jobs.New(slog.New(slog.DiscardHandler)), Self: slave, Volume: v, Logger: slog.New(slog.DiscardHandler)})
		s.jobs.Start()
		s.Copying(master)
		v.failure = nil
		repeat(s)
		s.jobs.Stop() // waits for the step
		if v.stored.Origin != master {
			t.Errorf("after a %s the stored state is %+v", how, v.stored)
		}
	}
}

func TestStoredStateOfVersion1IsRead(t *testing.T) {
	stored, err := os.ReadFile("testdata/state-1.json")
	if err != nil {
		t.Fatal(err)
	}
	var st State
	if err := json.Unmarshal(stored, &st); err != nil {
		t.Fatal(err)
	}
	if again, err := json.Marshal(&st); err != nil || !bytes.Equal(again, bytes.TrimSpace(stored)) {
		t.Errorf("the state is read as %s: %v", again, err)
	}
}

func TestStoredDebtOfAScrubIsRead(t *testing.T) {
	stored, err := os.ReadFile("testdata/state-owed.json")
	must(t, err)
	var st State
	must(t, json.Unmarshal(stored, &st))
	if again, err := json.Marshal(&st); err != nil || !st.Owed || !bytes.Equal(again, bytes.TrimSpace(stored)) {
		t.Errorf("the state is read as %s: %v", again, err)
	}
}

// Another copy may store zeroes where this one has holes, and compares its hashes with ours.
func TestBallotOfAThinWindowHasTheHashesOfAllItsBlocks(t *testing.T) {
	img := open(t, filepath.Join(t.TempDir(), "img"), sumstest.New(), true)
	x, model := record.Extent{Lo: dataAt, Hi: dataAt + 2*pieceBytes}, make([]byte, 2*pieceBytes)
	for _, at := range []int64{0, 2 * repair.Block, pieceBytes - repair.Block, pieceBytes + 5*repair.Block} {
		copy(model[at:], data[:repair.Block])
		must(t, img.Apply(image.Writes(data[:repair.Block], dataAt+at, false)))
	}
	b, err := started(t, img, State{Probed: true}).ballot(x, true)
	must(t, err)
	if !bytes.Equal(b.Hashes, appendHashes(nil, model, x.Lo, []record.Extent{x})) || len(damagedIn(x, b.Conditions)) > 0 {
		t.Errorf("the ballot differs from the content: %v", damagedIn(x, b.Conditions))
	}
}

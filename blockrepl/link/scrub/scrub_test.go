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

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The volume is thin, and has one block of data.
const size, dataAt = 1 << 40, 5 << 30

var (
	master, slave = record.MustServerID("a"), record.MustServerID("b")
	data          = bytes.Repeat([]byte("x"), oldBlock)
)

// underOldMaster is an idle slave whose master runs 0.2.0. Package server tests all that needs no such master.
type underOldMaster struct{ Volume }

func (underOldMaster) Position() Position {
	a, b := roster.Member{Role: roster.Copy}, roster.Member{Role: roster.Copy}
	a.ID, b.ID = master, slave
	return Position{Roster: &roster.Roster{Members: []roster.Member{a, b}}, Epoch: record.Epoch{Counter: 1, Server: master}, Whole: true}
}

func (underOldMaster) Link(record.ServerID) Transport          { return oldLink{} }
func (underOldMaster) Reach(context.Context, record.Seq) error { return nil }
func (underOldMaster) Hold()                                   {}
func (underOldMaster) Release()                                {}
func (underOldMaster) Changed(int64, bool)                     {}
func (underOldMaster) Sync() error                             { return nil }
func (underOldMaster) Save(*State) error                       { return nil }
func (underOldMaster) Stand(replica.Compared)                  {}
func (underOldMaster) Busy() bool                              { return false }
func (underOldMaster) Wall() time.Time                         { return time.Now() }

// Compare answers as if the slave had only zeroes.
func (underOldMaster) Compare(_ context.Context, _ Transport, q *wire.HashQuery) (*wire.ExtentData, error) {
	m, end := &wire.ExtentData{Offset: q.Offset, Length: q.Length}, q.Offset+q.Length
	switch covers := q.Offset <= dataAt && dataAt < end; {
	case q.Block == 0 && covers:
		m.Chunks = []wire.Chunk{{Offset: q.Offset, Length: dataAt - q.Offset, Zero: true}, {Offset: dataAt + oldBlock, Length: end - dataAt - oldBlock, Zero: true}}
	case q.Block == 0:
		m.Chunks = []wire.Chunk{{Offset: q.Offset, Length: q.Length, Zero: true}}
	case covers:
		m.Chunks = []wire.Chunk{{Offset: dataAt, Length: oldBlock, Codec: record.CodecNone, Data: data}}
	}
	return m, nil
}

type oldLink struct{ Transport }

func (oldLink) Peer() record.ServerID { return master }
func (oldLink) Version() uint16       { return wire.SumsSince - 1 }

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
	s := New(Options{Self: slave, Volume: underOldMaster{}, Image: img, Turns: NewTurns(), Saved: saved, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(s.Stop)
	s.Start(true)
	return s
}

// With a sum, the zeroes would outvote the master's data after its upgrade.
func TestHoleIsComparedWithTheDataOfAnOldMaster(t *testing.T) {
	img := open(t, filepath.Join(t.TempDir(), "img"), sumstest.New(), false)
	r, err := started(t, img, State{}).Verify(t.Context(), Order{Reach: func(int64) {}})
	must(t, err)
	if r.Left == nil || r.Left.UndecidedBytes != oldBlock || r.Left.Different[0].Offset != dataAt {
		t.Errorf("%+v, left %+v", r, r.Left)
	}
	if img.HasSum(dataAt) || !img.HasSum(dataAt/2) || !img.HasSum(2*dataAt) {
		t.Error("exactly the holes of both copies must get sums")
	}
}

func TestSumsThatTurnOutLostMakeAScrubDue(t *testing.T) {
	path, disk := filepath.Join(t.TempDir(), "img"), sumstest.New()
	img := open(t, path, disk, true)
	must(t, img.Apply([]image.Change{{Kind: record.KindWrite, Off: dataAt, Len: oldBlock, Data: data}}))
	must(t, img.Sync())
	must(t, img.Close())
	must(t, disk.Remove("d/01"+strings.Repeat("00", len(record.VolumeID{})-1)+".sums"))
	img = open(t, path, disk, false)
	s := started(t, img, State{Since: time.Now(), Checked: time.Now(), Probed: true})
	must(t, img.ReadAt(make([]byte, oldBlock), dataAt))
	s.Tick()
	s.wg.Wait()
	if st := s.now(); !st.Unchecked || st.Tried {
		t.Errorf("%+v", st)
	}
}

func TestOnlyDamageBehindTheRunningScrubCountsDuringAnInquiry(t *testing.T) {
	for at, strikes := range map[int64]int{1 << 30: 0, 3 << 30: 1, 5 << 30: 0} { // read before the start, since, and not yet
		s := New(Options{Self: slave, Volume: underOldMaster{}, Saved: State{Next: 2 << 30, Wear: repair.Wear{Unproven: 3}}})
		s.state.Next = 4 << 30
		s.repaired(repair.Set{{Lo: at, Hi: at + repair.Block}}, true, false)
		if w := s.now().Wear; len(w.Strikes) != strikes {
			t.Errorf("damage at %d: %+v, want %d strikes", at, w, strikes)
		}
	}
}

// resyncing is a copy in a resync, whose journal fails for a while.
type resyncing struct {
	underOldMaster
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
		s := New(Options{Self: slave, Volume: v, Logger: slog.New(slog.DiscardHandler)})
		s.Copying(master)
		v.failure = nil
		repeat(s)
		s.wg.Wait()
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

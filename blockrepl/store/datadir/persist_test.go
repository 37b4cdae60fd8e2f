package datadir

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// The saved state of a volume whose history is full must fit a value of the journal.
func TestFullEpochListFitsTheJournal(t *testing.T) {
	e := record.Epoch{Counter: 1<<64 - 1, Server: record.MustServerID("server-7")}
	m := roster.Server{ID: e.Server, Incarnation: record.Incarnation{1, 2, 3}}
	h := saved.Hard{Promised: e, Following: e, State: wire.State{Roster: roster.Roster{Epoch: e}, Name: strings.Repeat("n", 64)}}
	for range 7 {
		h.State.InSync = append(h.State.InSync, m)
		h.State.Members = append(h.State.Members, roster.Member{Server: m, Role: roster.Copy, Votes: true})
	}
	for range roster.ForksMax {
		h.State.Forks = append(h.State.Forks, roster.Fork{ID: 1<<64 - 1, Server: m, Epoch: e, Number: 1<<64 - 1})
	}
	for range replica.EpochsMax {
		h.Epochs = append(h.Epochs, wire.EpochStart{Epoch: e, First: record.Pos{Seq: 1<<64 - 1, Sum: 1<<64 - 1}, Forced: true, Loss: true})
	}
	for range SamplesMax {
		h.Image = append(h.Image, saved.Sample{Off: 1<<63 - 1, Len: 4096, Sum: 1<<64 - 1})
	}
	if n := len(encodeMeta(keyHard, &h)); n > journal.MetaValueMax {
		t.Errorf("%d bytes, the journal takes %d", n, journal.MetaValueMax)
	}
}

func TestOverlappingRecordsInvalidateASample(t *testing.T) {
	x := []saved.Sample{{Off: 4096, Len: 4096}}
	for _, tc := range []struct {
		rec  *record.Record
		left int
	}{
		{record.NewWrite(8192, []byte("x")), 1},
		{record.NewWrite(8191, []byte("x")), 0},
		{record.NewTrim(0, 4096), 1},
		{record.NewTrim(0, 1<<20), 0},
		{record.NewZero(4608, 512), 0},
		{record.NewResize(8192), 1},
		{record.NewResize(7680), 0},
	} {
		if got := untouched(append([]saved.Sample(nil), x...), tc.rec); len(got) != tc.left {
			t.Errorf("%v %v: %d samples are left, want %d", tc.rec.Kind, tc.rec.Extent(), len(got), tc.left)
		}
	}
}

// Of damaged neighbours the sum was taken to be 0: a mark in the high-water file or an
// acknowledgement of that number then spoke of another past.
func TestSumOfADamagedRecordIsCorrectOrUnknown(t *testing.T) {
	mem, vol := vfs.NewMem(), record.VolumeID{1}
	open := func() (*journal.Journal, *journal.Log) {
		t.Helper()
		j, err := journal.Open(journal.Options{Dir: "/journal", FS: mem, ReserveBytes: -1})
		if err != nil {
			t.Fatal(err)
		}
		l, err := j.Log(vol)
		if err != nil {
			t.Fatal(err)
		}
		return j, l
	}
	j, l := open()
	recs := chain(vol, 8)
	p, err := l.Write(journal.Batch{Records: recs})
	if err == nil {
		err = p.Wait()
	}
	if err := errors.Join(err, j.Close()); err != nil {
		t.Fatal(err)
	}
	spoil(t, mem, 1, 4, 5, 6)
	j, l = open()
	defer j.Close()
	saved, _, err := LoadSaved(l)
	if err != nil {
		t.Fatal(err)
	}
	for _, rec := range recs {
		if got, ok := sumOf(&saved, rec.Seq); ok && got != rec.Sum {
			t.Errorf("sum of record %d is %016x, want %016x or unknown", rec.Seq, got, rec.Sum)
		}
	}
	if got, ok := sumOf(&saved, 6); !ok || got != recs[5].Sum {
		t.Errorf("sum of record 6, which record 7 carries: %016x, %v", got, ok)
	}
}

// chain makes n records of a volume that follow each other from 1 on.
func chain(vol record.VolumeID, n int) (recs []*record.Record) {
	var last record.Pos
	for range n {
		rec := record.NewWrite(0, record.Alloc(512))
		rec.Volume = vol
		rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, last, 1)
		last = rec.Pos()
		recs = append(recs, rec)
	}
	return recs
}

// spoil overwrites records in a closed journal with zeroes.
func spoil(t *testing.T, fs vfs.FS, seqs ...record.Seq) {
	t.Helper()
	db, err := pebble.Open("/journal", &pebble.Options{FS: fs, FormatMajorVersion: pebble.FormatNewest})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	it, err := db.NewIter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer it.Close()
	left := len(seqs)
	for ok := it.First(); ok; ok = it.Next() {
		at := bytes.Index(it.Value(), []byte("BRR"))
		if at < 0 {
			continue
		}
		rec, err := record.Decode(bytes.Clone(it.Value()[at:]))
		if err != nil || !slices.Contains(seqs, rec.Seq) {
			continue
		}
		left--
		if err := db.Set(bytes.Clone(it.Key()), make([]byte, len(it.Value())), pebble.Sync); err != nil {
			t.Fatal(err)
		}
	}
	if left != 0 {
		t.Fatalf("%d records are not in the journal", left)
	}
}

package resync

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// slave is a volume that follows masters, and whose image holds all through at.
type slave struct {
	img     *image.Image
	epoch   atomic.Pointer[record.Epoch]
	at      ImageVersion
	records []*record.Record // through at.Seq
	synced  int
	held    int
	holes   bool   // the master answers hole queries
	reached func() // called by Reach; may be nil
}

func newSlave(img *image.Image) *slave {
	s := &slave{img: img, at: ImageVersion{Seq: 42}}
	s.epoch.Store(&masters)
	return s
}

func (s *slave) Epoch() record.Epoch        { return *s.epoch.Load() }
func (s *slave) ImageVersion() ImageVersion { return s.at }
func (s *slave) Hold() ImageVersion         { s.held++; return s.at }
func (s *slave) Release()                   { s.held-- }
func (s *slave) Sync() error                { s.synced++; return nil }

func (s *slave) Reach(_ context.Context, seq record.Seq) error {
	if seq > s.at.Seq {
		return errors.New("never")
	}
	if s.reached != nil {
		s.reached()
	}
	return nil
}

func (s *slave) Records(from, to record.Seq) ([]*record.Record, error) {
	for i, rec := range s.records {
		if rec.Seq == from {
			return s.records[i : i+1], nil
		}
	}
	return nil, journal.ErrTrimmed
}

func (s *slave) Overwrite(c image.Change) error {
	if s.held != 1 {
		return errors.New("the image may change meanwhile")
	}
	return s.img.Apply([]image.Change{c})
}

// verify compares with a master whose responses come from answer; nil means no response.
func (s *slave) verify(t *testing.T, repair bool, answer func(*wire.HashQuery) *wire.ExtentData) (Difference, error) {
	t.Helper()
	var answers Answers
	r := &Verification{Volume: s, Image: s.img, Tag: 1, Answers: &answers, Epoch: masters, Repair: repair, Trust: true,
		Holes: s.holes, Work: (&Works{Clock: now}).Begin("verify", s.img.Size()), Log: slog.New(slog.DiscardHandler)}
	r.Source = newLink("a", func(msg wire.Message) {
		if m := answer(msg.(*wire.HashQuery)); m != nil {
			answers.Deliver(m.ID, m)
		}
	})
	return r.Run(t.Context())
}

// by returns the responses of a.
func by(t *testing.T, a *Answerer) func(*wire.HashQuery) *wire.ExtentData {
	return func(q *wire.HashQuery) (m *wire.ExtentData) {
		if err := a.answer(newLink("b", func(msg wire.Message) { m = msg.(*wire.ExtentData) }), q); err != nil {
			t.Error(err)
		}
		return m
	}
}

// zeroes fabricates a response in which the master has zeroes.
func zeroes(q *wire.HashQuery, chunks ...wire.Chunk) *wire.ExtentData {
	return &wire.ExtentData{ID: q.ID, Epoch: q.Epoch, Offset: q.Offset, Length: q.Length, Chunks: chunks}
}

func TestVerifyReportsAndRepairsDifferences(t *testing.T) {
	const size = 3*windowBytes + 512
	rnd := seeded(t)
	data := noise(rnd, size)
	ours, theirs := openImage(t, size), openImage(t, size)
	for _, im := range []*image.Image{ours, theirs} {
		apply(t, im, image.Change{Kind: record.KindWrite, Len: size, Data: data})
	}
	for _, off := range []int64{Block + 7, 2*windowBytes - 1, 2 * windowBytes, size - 1} {
		apply(t, theirs, image.Change{Kind: record.KindWrite, Off: off, Len: 1, Data: []byte{data[off] ^ 1}})
	}
	want := []record.Extent{{Lo: Block, Hi: 2 * Block}, {Lo: 2*windowBytes - Block, Hi: 2*windowBytes + Block}, {Lo: size - 512, Hi: size}}
	s, a := newSlave(theirs), newAnswerer(t, &source{}, ours)
	for _, repair := range []bool{false, true} {
		d, err := s.verify(t, repair, by(t, a))
		if err != nil || d.Compared != size || d.Bytes != 3*Block+512 || !slices.Equal(d.Extents, want) || (d.Repaired == d.Bytes) != repair {
			t.Errorf("repair %v: found %+v, %v", repair, d, err)
		}
	}
	if d, err := s.verify(t, true, by(t, a)); err != nil || d.Bytes != 0 || d.Repaired != 0 || s.synced != 1 {
		t.Errorf("after the repair: found %+v, %v; synced %d times", d, err, s.synced)
	}
	if !bytes.Equal(content(t, theirs), data) {
		t.Error("the repaired image differs")
	}
}

// A write that only one of the images holds yet is no difference: the block is asked for again.
func TestVerifyRechecksConcurrentlyWrittenRanges(t *testing.T) {
	for what, kept := range map[string]bool{"kept": true, "trimmed": false} {
		s := newSlave(openImage(t, Block))
		asked := 0
		d, err := s.verify(t, true, func(q *wire.HashQuery) *wire.ExtentData {
			asked++
			if asked == 3 {
				return zeroes(q) // equal now
			}
			rec := record.NewWrite(512, []byte("new"))
			rec.Volume = record.VolumeID{1}
			rec.Seal(masters, record.Pos{Seq: s.at.Seq}, 1)
			if s.at.Seq++; kept {
				s.records = append(s.records, rec)
			}
			return zeroes(q, wire.Chunk{Length: Block, Data: bytes.Repeat([]byte("x"), Block)})
		})
		if err != nil || d.Bytes != 0 || asked != 3 {
			t.Errorf("records are %s: found %+v, %v; asked %d times, want 3", what, d, err, asked)
		}
	}
}

// Bug: a chunk outside the requested range made the server panic.
func TestVerifyRefusesUnrequestedChunks(t *testing.T) {
	s := newSlave(openImage(t, windowBytes))
	apply(t, s.img, image.Change{Kind: record.KindWrite, Len: 4, Data: []byte("ours")})
	for _, outside := range []wire.Chunk{
		{Offset: windowBytes + Block, Length: Block, Zero: true},
		{Offset: windowBytes - Block, Length: 2 * Block, Zero: true},
		{Offset: 0, Length: 1 << 50, Zero: true},
	} {
		d, err := s.verify(t, true, func(q *wire.HashQuery) *wire.ExtentData {
			return zeroes(q, wire.Chunk{Length: windowBytes, Zero: true}, outside)
		})
		if err == nil || d.Bytes != 0 {
			t.Errorf("chunk of %d at %d: found %+v, %v", outside.Length, outside.Offset, d, err)
		}
	}
	if !bytes.HasPrefix(content(t, s.img), []byte("ours")) {
		t.Error("the image was changed")
	}
}

// Bug: a response from before a resync was compared with the image after it, and the repair wrote old bytes
// into the new image. The same happened after a new epoch had discarded the record behind the master's bytes.
func TestVerifyFailsIfTheJournalIsCutOrReset(t *testing.T) {
	for what, meanwhile := range map[string]func(*slave){
		"a resync":      func(s *slave) { s.at.Resets++ },
		"another epoch": func(s *slave) { s.epoch.Store(&record.Epoch{Counter: 6, Server: masters.Server}) },
	} {
		s := newSlave(openImage(t, Block))
		apply(t, s.img, image.Change{Kind: record.KindWrite, Len: 4, Data: []byte("ours")})
		s.reached = func() { meanwhile(s) } // after the answer
		d, err := s.verify(t, true, func(q *wire.HashQuery) *wire.ExtentData {
			return zeroes(q, wire.Chunk{Length: Block, Zero: true})
		})
		if !errors.Is(err, replica.ErrRefused) || d.Bytes != 0 || !bytes.HasPrefix(content(t, s.img), []byte("ours")) {
			t.Errorf("%s: found %+v, %v", what, d, err)
		}
	}
}

// Bug: verify retried forever if the master handed over while its link stayed up, or could not read its
// image.
func TestVerifyEndsWhenNoAnswerWillCome(t *testing.T) {
	img := openImage(t, Block)
	for what, c := range map[string]struct {
		meanwhile func(*slave)
		want      error
	}{
		"another master": {func(s *slave) { s.epoch.Store(&record.Epoch{Counter: 6, Server: record.MustServerID("b")}) }, replica.ErrRefused},
		"a silent one":   {func(*slave) {}, replica.ErrTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSlave(img)
			_, err := s.verify(t, false, func(*wire.HashQuery) *wire.ExtentData { c.meanwhile(s); return nil })
			if !errors.Is(err, c.want) {
				t.Errorf("%s: %v, want %v", what, err, c.want)
			}
		})
	}
}

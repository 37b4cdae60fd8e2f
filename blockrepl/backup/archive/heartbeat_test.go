package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// oddStore counts its reads, and may list nothing and delete nothing.
type oddStore struct {
	Store
	blind, locked bool
	reads, bytes  atomic.Int64
}

func (s *oddStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	b, _, err := s.Load(ctx, name, bytesMax)
	return b, err
}

func (s *oddStore) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	b, tag, err := s.Store.Load(ctx, name, bytesMax)
	s.reads.Add(1)
	s.bytes.Add(int64(len(b)))
	return b, tag, err
}

func (s *oddStore) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	if s.blind {
		return nil
	}
	return s.Store.List(ctx, dir, after, visit)
}

func (s *oddStore) Delete(ctx context.Context, name string) error {
	if s.locked {
		return errors.New("access denied")
	}
	return s.Store.Delete(ctx, name)
}

func numbered(i int) record.VolumeID { return record.VolumeID{1, byte(i), byte(i >> 8)} }

func heartbeatEntriesOf(volumes int) (list []HeartbeatEntry) {
	for i := range volumes {
		list = append(list, HeartbeatEntry{Volume: numbered(i), Number: 5, Stored: 5, Digest: 7})
	}
	return list
}

func beatOnce(t *testing.T, w *HeartbeatWriter, live []HeartbeatEntry) {
	t.Helper()
	if err := w.Put(t.Context(), time.Now(), live); err != nil {
		t.Fatal(err)
	}
}

func newsOf(t *testing.T, h *Heartbeats, s Store, k Key, id record.VolumeID) News {
	t.Helper()
	if err := h.Poll(t.Context(), s, k, time.Nanosecond); err != nil {
		t.Fatal(err)
	}
	return h.Of(id)
}

// Every later version must read the heartbeat in testdata/heartbeat1.txt.
func TestHeartbeatOfVersion1IsRead(t *testing.T) {
	const file = "testdata/heartbeat1.txt"
	key, segment := Key(bytes.Repeat([]byte{1}, KeyBytes)), LogSegment{From: record.Pos{Seq: 5, Sum: 1}, To: record.Pos{Seq: 8, Sum: 2}, Time: 3}
	epoch := record.Epoch{Counter: 2, Server: record.MustServerID("a")}
	if *writeGolden {
		s, live := newMemoryStore(), heartbeatEntriesOf(inlineMax+1)
		w := NewHeartbeatWriter(s, key, record.Incarnation{1})
		err := w.Put(t.Context(), noon, live)
		live[1] = HeartbeatEntry{Volume: numbered(1), Epoch: epoch, Number: 9, Stored: 8, Digest: 7, Segments: segment.name(), Suspended: true}
		if err := errors.Join(err, w.Put(t.Context(), noon.Add(time.Minute), live[1:])); err != nil {
			t.Fatal(err)
		}
		saveFixture(t, file, s)
	}
	s, h := loadFixture(t, file), NewHeartbeats()
	if ended := newsOf(t, h, s, key, numbered(0)); ended.Live || !ended.Seen.Equal(noon) {
		t.Errorf("the ended volume: %+v", ended)
	}
	if listed := h.Of(numbered(2)); listed.Sign.Number != 5 || !listed.Seen.Equal(noon.Add(time.Minute)) {
		t.Errorf("the listed volume: %+v", listed)
	}
	b, err := readBeat(t.Context(), s, key, h.current()[0].List[:16]+"."+periodName(noon), nil)
	want := HeartbeatEntry{Volume: numbered(1), Epoch: epoch, Number: 9, Stored: 8, Digest: 7, Segments: segment.name(), Suspended: true}
	if err != nil || b.entries[numbered(1)] != want {
		t.Errorf("got %+v, %v; want %+v", b, err, want)
	}
}

// Half a day of 500 idle volumes, beside a cluster with another key.
func TestHeartbeatsAreFoundAndStaySmall(t *testing.T) {
	for name, s := range map[string]*oddStore{"plain": {}, "listings lag": {blind: true}, "nothing can be deleted": {locked: true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s.Store = newMemoryStore()
				live, h := heartbeatEntriesOf(500), NewHeartbeats()
				w := NewHeartbeatWriter(s, nil, record.Incarnation{1})
				other := NewHeartbeatWriter(s, make(Key, KeyBytes), record.Incarnation{2})
				for range 13 * 60 {
					beatOnce(t, w, live)
					beatOnce(t, other, []HeartbeatEntry{{Volume: volumeID}})
					if n := newsOf(t, h, s, nil, numbered(499)); !n.Live || !n.Seen.Equal(time.Now()) || h.Of(volumeID).Live {
						t.Fatalf("at %v: %+v", time.Now(), n)
					}
					time.Sleep(HeartbeatEvery)
				}
				if perHour := s.bytes.Load() / 13; perHour > 200<<10 {
					t.Errorf("%d bytes were read in an hour", perHour)
				}
				names, err := listObjects(t.Context(), s.Store, heartbeatsDir)
				if err != nil || len(names) > 8 && !s.blind && !s.locked {
					t.Errorf("the store has %v, %v", names, err)
				}
			})
		})
	}
}

func TestHeartbeatVouchesOnlyForWhatTheServerStillArchives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h, live, began := newMemoryStore(), NewHeartbeats(), heartbeatEntriesOf(2), time.Now()
		beatOnce(t, NewHeartbeatWriter(s, nil, record.Incarnation{1}), live)
		time.Sleep(time.Minute)
		restarted := NewHeartbeatWriter(s, nil, record.Incarnation{1})
		beatOnce(t, restarted, live[1:])
		if n := newsOf(t, h, s, nil, numbered(0)); n.Live || !n.Seen.Equal(began) || !h.Of(numbered(1)).Live {
			t.Errorf("a volume that the server has lost: %+v", n)
		}

		name := join(heartbeatsDir, restarted.name)
		earlier, _ := s.Get(t.Context(), name, manifestBytes)
		live[1].Number++
		time.Sleep(time.Second)
		beatOnce(t, restarted, live[1:])
		newsOf(t, h, s, nil, numbered(1))
		if err := s.Put(t.Context(), name, earlier, false); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if n := newsOf(t, h, s, nil, numbered(1)); n.Sign.Number != live[1].Number {
			t.Errorf("after a delayed write: %+v", n)
		}

		time.Sleep(LiveFor)
		beatOnce(t, NewHeartbeatWriter(s, nil, record.Incarnation{2}), []HeartbeatEntry{{Volume: numbered(1), Number: 2, Suspended: true}})
		if n := newsOf(t, h, s, nil, numbered(1)); n.Live || n.Sign.Number != live[1].Number || time.Since(n.Sign.Time) < LiveFor {
			t.Errorf("with only a server that was cut off: %+v", n)
		}
	})
}

func TestPollOfManyIdleServersReadsFew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h := &oddStore{Store: newMemoryStore()}, NewHeartbeats()
		for i := range 20 {
			beatOnce(t, NewHeartbeatWriter(s, nil, record.Incarnation{byte(i)}), heartbeatEntriesOf(1))
		}
		newsOf(t, h, s, nil, numbered(0))
		s.reads.Store(0)
		for range 10 {
			time.Sleep(HeartbeatGap)
			newsOf(t, h, s, nil, numbered(0))
		}
		if n := s.reads.Load(); n > 10*(2+quietPerPoll) {
			t.Errorf("ten polls took %d reads", n)
		}
	})
}

func TestCatalogReaderReadsOnlyWhatHasChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &oddStore{Store: newMemoryStore()}
		call := func(i int, name string) {
			describe(t, &Archive{Store: s, Volume: numbered(i)}, Description{Name: name, Size: 512})
		}
		for i := range 100 {
			call(i, fmt.Sprint("v", i))
		}
		r := NewCatalogReader(NewHeartbeats(), EntryKept)
		for round := range 4 {
			name := "renamed" + strings.Repeat("x", round)
			call(7, name)
			time.Sleep(10 * time.Minute)
			s.reads.Store(0)
			c, err := r.Read(t.Context(), s, nil)
			if err != nil || len(c.Entries) != 100 || c.Entry(numbered(7)).Name != name {
				t.Fatalf("got %+v, %v", c, err)
			}
			if n := s.reads.Load(); round > 0 && n > 5 {
				t.Errorf("round %d took %d reads", round, n)
			}
		}
	})
}

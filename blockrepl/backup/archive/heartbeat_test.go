package archive_test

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

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// oddStore counts its reads, and may list nothing and delete nothing.
type oddStore struct {
	objstore.Store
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

func (s *oddStore) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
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

func heartbeatEntriesOf(volumes int) (list []archive.HeartbeatEntry) {
	for i := range volumes {
		list = append(list, archive.HeartbeatEntry{Volume: modeltest.Numbered(i), Number: 5, Stored: 5, Digest: 7})
	}
	return list
}

func beatOnce(t *testing.T, w *archive.HeartbeatWriter, live []archive.HeartbeatEntry) {
	t.Helper()
	if err := w.Put(t.Context(), time.Now(), live); err != nil {
		t.Fatal(err)
	}
}

func newsOf(t *testing.T, h *archive.Heartbeats, s objstore.Store, k archive.Key, id record.VolumeID) archive.News {
	t.Helper()
	if err := h.Poll(t.Context(), s, k, time.Nanosecond); err != nil {
		t.Fatal(err)
	}
	return h.Of(id)
}

// Every later version must read the heartbeat in testdata/heartbeat1.txt.
func TestHeartbeatOfVersion1IsRead(t *testing.T) {
	const file = "testdata/heartbeat1.txt"
	key, segment := archive.Key(bytes.Repeat([]byte{1}, archive.KeyBytes)), archive.LogSegment{From: record.Pos{Seq: 5, Sum: 1}, To: record.Pos{Seq: 8, Sum: 2}, Time: 3}
	epoch := record.Epoch{Counter: 2, Server: record.MustServerID("a")}
	if *writeGolden {
		s, live := storetest.NewMemoryStore(), heartbeatEntriesOf(archive.InlineMax+1)
		w := archive.NewHeartbeatWriter(s, key, record.Incarnation{1})
		err := w.Put(t.Context(), modeltest.Noon, live)
		live[1] = archive.HeartbeatEntry{Volume: modeltest.Numbered(1), Epoch: epoch, Number: 9, Stored: 8, Digest: 7, Segments: segment.ObjectName(), Suspended: true}
		if err := errors.Join(err, w.Put(t.Context(), modeltest.Noon.Add(time.Minute), live[1:])); err != nil {
			t.Fatal(err)
		}
		saveFixture(t, file, s)
	}
	s, h := storetest.LoadFixture(t, file), archive.NewHeartbeats()
	if ended := newsOf(t, h, s, key, modeltest.Numbered(0)); ended.Live || !ended.Seen.Equal(modeltest.Noon) {
		t.Errorf("the ended volume: %+v", ended)
	}
	if listed := h.Of(modeltest.Numbered(2)); listed.Sign.Number != 5 || !listed.Seen.Equal(modeltest.Noon.Add(time.Minute)) {
		t.Errorf("the listed volume: %+v", listed)
	}
	b, err := archive.ReadBeat(t.Context(), s, key, h.Current()[0].List[:16]+"."+archive.PeriodName(modeltest.Noon), nil)
	want := archive.HeartbeatEntry{Volume: modeltest.Numbered(1), Epoch: epoch, Number: 9, Stored: 8, Digest: 7, Segments: segment.ObjectName(), Suspended: true}
	if err != nil || b.Entries()[modeltest.Numbered(1)] != want {
		t.Errorf("got %+v, %v; want %+v", b, err, want)
	}
}

// Half a day of 500 idle volumes, beside a cluster with another key.
func TestHeartbeatsAreFoundAndStaySmall(t *testing.T) {
	for name, s := range map[string]*oddStore{"plain": {}, "listings lag": {blind: true}, "nothing can be deleted": {locked: true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s.Store = storetest.NewMemoryStore()
				live, h := heartbeatEntriesOf(500), archive.NewHeartbeats()
				w := archive.NewHeartbeatWriter(s, nil, record.Incarnation{1})
				other := archive.NewHeartbeatWriter(s, make(archive.Key, archive.KeyBytes), record.Incarnation{2})
				for range 13 * 60 {
					beatOnce(t, w, live)
					beatOnce(t, other, []archive.HeartbeatEntry{{Volume: modeltest.VolumeID}})
					if n := newsOf(t, h, s, nil, modeltest.Numbered(499)); !n.Live || !n.Seen.Equal(time.Now()) || h.Of(modeltest.VolumeID).Live {
						t.Fatalf("at %v: %+v", time.Now(), n)
					}
					time.Sleep(archive.HeartbeatEvery)
				}
				if perHour := s.bytes.Load() / 13; perHour > 200<<10 {
					t.Errorf("%d bytes were read in an hour", perHour)
				}
				names, err := objstore.ListObjects(t.Context(), s.Store, objstore.HeartbeatsDir)
				if err != nil || len(names) > 8 && !s.blind && !s.locked {
					t.Errorf("the store has %v, %v", names, err)
				}
			})
		})
	}
}

func TestHeartbeatVouchesOnlyForWhatTheServerStillArchives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h, live, began := storetest.NewMemoryStore(), archive.NewHeartbeats(), heartbeatEntriesOf(2), time.Now()
		beatOnce(t, archive.NewHeartbeatWriter(s, nil, record.Incarnation{1}), live)
		time.Sleep(time.Minute)
		restarted := archive.NewHeartbeatWriter(s, nil, record.Incarnation{1})
		beatOnce(t, restarted, live[1:])
		if n := newsOf(t, h, s, nil, modeltest.Numbered(0)); n.Live || !n.Seen.Equal(began) || !h.Of(modeltest.Numbered(1)).Live {
			t.Errorf("a volume that the server has lost: %+v", n)
		}

		name := objstore.Join(objstore.HeartbeatsDir, restarted.Name())
		earlier, _ := s.Get(t.Context(), name, objstore.ManifestBytes)
		live[1].Number++
		time.Sleep(time.Second)
		beatOnce(t, restarted, live[1:])
		newsOf(t, h, s, nil, modeltest.Numbered(1))
		if err := s.Put(t.Context(), name, earlier, false); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if n := newsOf(t, h, s, nil, modeltest.Numbered(1)); n.Sign.Number != live[1].Number {
			t.Errorf("after a delayed write: %+v", n)
		}

		time.Sleep(archive.LiveFor)
		beatOnce(t, archive.NewHeartbeatWriter(s, nil, record.Incarnation{2}), []archive.HeartbeatEntry{{Volume: modeltest.Numbered(1), Number: 2, Suspended: true}})
		if n := newsOf(t, h, s, nil, modeltest.Numbered(1)); n.Live || n.Sign.Number != live[1].Number || time.Since(n.Sign.Time) < archive.LiveFor {
			t.Errorf("with only a server that was cut off: %+v", n)
		}
	})
}

func TestPollOfManyIdleServersReadsFew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, h := &oddStore{Store: storetest.NewMemoryStore()}, archive.NewHeartbeats()
		for i := range 20 {
			beatOnce(t, archive.NewHeartbeatWriter(s, nil, record.Incarnation{byte(i)}), heartbeatEntriesOf(1))
		}
		newsOf(t, h, s, nil, modeltest.Numbered(0))
		s.reads.Store(0)
		for range 10 {
			time.Sleep(archive.HeartbeatGap)
			newsOf(t, h, s, nil, modeltest.Numbered(0))
		}
		if n := s.reads.Load(); n > 10*(2+archive.QuietPerPoll) {
			t.Errorf("ten polls took %d reads", n)
		}
	})
}

func TestCatalogReaderReadsOnlyWhatHasChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &oddStore{Store: storetest.NewMemoryStore()}
		call := func(i int, name string) {
			modeltest.Describe(t, &archive.Archive{Store: s, Volume: modeltest.Numbered(i)}, archive.Description{Name: name, Size: 512})
		}
		for i := range 100 {
			call(i, fmt.Sprint("v", i))
		}
		r := inventory.NewCatalogReader(archive.NewHeartbeats(), inventory.EntryKept)
		for round := range 4 {
			name := "renamed" + strings.Repeat("x", round)
			call(7, name)
			time.Sleep(10 * time.Minute)
			s.reads.Store(0)
			c, err := r.Read(t.Context(), s, nil)
			if err != nil || len(c.Entries) != 100 || c.Entry(modeltest.Numbered(7)).Name != name {
				t.Fatalf("got %+v, %v", c, err)
			}
			if n := s.reads.Load(); round > 0 && n > 5 {
				t.Errorf("round %d took %d reads", round, n)
			}
		}
	})
}

// Every later version must read the heartbeat in testdata/heartbeat-boot1.txt, which has keys that only 0.6.0 uses.
func TestHeartbeatOfRelease060IsRead(t *testing.T) {
	s := storetest.LoadFixture(t, "testdata/heartbeat-boot1.txt")
	if got := newsOf(t, archive.NewHeartbeats(), s, nil, modeltest.Numbered(0)); !got.Seen.Equal(modeltest.Noon) {
		t.Errorf("got %+v", got)
	}
}

package archive_test

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

func TestLockIsReleasedWithoutDeleting(t *testing.T) {
	ctx, a := t.Context(), &archive.Archive{Store: storetest.AddOnly{Store: storetest.NewMemoryStore()}, Volume: modeltest.VolumeID}
	for _, server := range []string{"a", "b", "a"} {
		lock, err := a.Lock(ctx, server)
		if err != nil {
			t.Fatalf("%s: %v", server, err)
		}
		if _, err := a.Lock(ctx, "c"); !errors.Is(err, archive.ErrLocked) {
			t.Errorf("while %s has the lock: got %v, want ErrLocked", server, err)
		}
		if err := lock.Release(ctx); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRepairedChunkCountsAlthoughItsMarkerStays(t *testing.T) {
	m := storetest.NewMemoryStore()
	ctx, a := t.Context(), &archive.Archive{Store: storetest.AddOnly{Store: m}, Volume: modeltest.VolumeID}
	sum := a.Key.Sum([]byte("data"))
	for range 2 { // the second damage finds the first marker
		m.Age(time.Minute)
		if err := a.NoteDamage(ctx, sum); err != nil {
			t.Fatal(err)
		}
		if s, err := a.StoredChunks(ctx); err != nil || s.Has(sum) || !s.IsBad(sum) {
			t.Errorf("marked: got %+v, %v", s, err)
		}
		m.Age(time.Minute)
		if err := a.PutChunk(ctx, sum, []byte("data"), true, func() {}); err != nil {
			t.Fatal(err)
		}
		if s, err := a.StoredChunks(ctx); err != nil || !s.Has(sum) || s.IsBad(sum) {
			t.Errorf("repaired: got %+v, %v", s, err)
		}
	}
}

// Amazon's policy for that denies every write without If-None-Match.
func TestBasesAreMadeWithKeysThatCannotReplaceThem(t *testing.T) {
	s := storetest.Open(t, storetest.QuirkyServer(t, storetest.Answers(403, "AccessDenied", func(r *http.Request) bool {
		replaces := r.Method == http.MethodPut && r.Header.Get("If-None-Match") == "" && strings.Contains(r.URL.Path, "/"+objstore.VolumesDir+"/")
		return replaces || r.Method == http.MethodDelete
	})))
	w := modeltest.NewWorld(t, 4, nil, s)
	w.Busy = 0
	for range 2 {
		w.Put(0, archive.BlockBytes)
		w.NextBase(retention.Keep{})
	}
	a := w.Up[0].Archive
	if c, err := restore.Verify(t.Context(), a, true, func(int, int) {}); err != nil || c.Bases != 2 || len(c.Damage) > 0 {
		t.Errorf("verify: got %+v, %v", c, err)
	}
	lock, err := a.Lock(t.Context(), "b")
	if err == nil {
		lock.SetRenewed(time.Now().Add(-archive.LockEvery))
		err = lock.Renew(t.Context())
	}
	if err != nil {
		t.Errorf("renew a lock: %v", err)
	}
}

func TestReadersSkipTheHeartbeatsThatPileUp(t *testing.T) {
	m := storetest.NewMemoryStore()
	for day := range 5 {
		m.Age(24 * time.Hour)
		for _, server := range []uint64{1, 2} {
			_ = m.Put(t.Context(), objstore.Join(objstore.HeartbeatsDir, archive.Periodic(archive.Hex16(server), modeltest.Noon.AddDate(0, 0, day))), []byte{1}, true)
		}
	}
	list, err := archive.ListHeartbeats(t.Context(), m)
	if err != nil || len(list) != 4 || slices.ContainsFunc(list, func(o objstore.Object) bool { return time.Since(o.Time) > 25*time.Hour }) {
		t.Errorf("got %v, %v; want the last two of each server", list, err)
	}
	if u, err := (&retention.Pruner{Store: m}).PruneShared(t.Context()); err != nil || u.Objects != 6 || len(m.Objects) != 4 {
		t.Errorf("%+v are pruned, %v; want the other six", u, err)
	}
}

package archive

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// addOnly is a store whose keys may not delete.
type addOnly struct{ Store }

func (addOnly) Delete(context.Context, string) error { return fs.ErrPermission }

func TestLockIsReleasedWithoutDeleting(t *testing.T) {
	ctx, a := t.Context(), &Archive{Store: addOnly{newMemoryStore()}, Volume: volumeID}
	for _, server := range []string{"a", "b", "a"} {
		lock, err := a.Lock(ctx, server)
		if err != nil {
			t.Fatalf("%s: %v", server, err)
		}
		if _, err := a.Lock(ctx, "c"); !errors.Is(err, ErrLocked) {
			t.Errorf("while %s has the lock: got %v, want ErrLocked", server, err)
		}
		if err := lock.Release(ctx); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRepairedChunkCountsAlthoughItsMarkerStays(t *testing.T) {
	m := newMemoryStore()
	ctx, a := t.Context(), &Archive{Store: addOnly{m}, Volume: volumeID}
	sum := a.Key.sum([]byte("data"))
	for range 2 { // the second damage finds the first marker
		m.age(time.Minute)
		if err := a.noteDamage(ctx, sum); err != nil {
			t.Fatal(err)
		}
		if s, err := a.stored(ctx); err != nil || s.has(sum) || !s.isBad(sum) {
			t.Errorf("marked: got %+v, %v", s, err)
		}
		m.age(time.Minute)
		if err := a.putChunk(ctx, sum, []byte("data"), true, func() {}); err != nil {
			t.Fatal(err)
		}
		if s, err := a.stored(ctx); err != nil || !s.has(sum) || s.isBad(sum) {
			t.Errorf("repaired: got %+v, %v", s, err)
		}
	}
}

// Amazon's policy for that denies every write without If-None-Match.
func TestBasesAreMadeWithKeysThatCannotReplaceThem(t *testing.T) {
	s := open(t, quirkyServer(t, answers(403, "AccessDenied", func(r *http.Request) bool {
		replaces := r.Method == http.MethodPut && r.Header.Get("If-None-Match") == "" && strings.Contains(r.URL.Path, "/"+volumesDir+"/")
		return replaces || r.Method == http.MethodDelete
	})))
	w := newWorld(t, 4, nil, s)
	w.busy = 0
	for range 2 {
		w.put(0, blockBytes)
		w.nextBase(Keep{})
	}
	a := w.up[0].Archive
	if c, err := a.Verify(t.Context(), true, func(int, int) {}); err != nil || c.Bases != 2 || len(c.Damage) > 0 {
		t.Errorf("verify: got %+v, %v", c, err)
	}
	lock, err := a.Lock(t.Context(), "b")
	if err == nil {
		lock.renewed = time.Now().Add(-lockEvery)
		err = lock.Renew(t.Context())
	}
	if err != nil {
		t.Errorf("renew a lock: %v", err)
	}
}

func TestTryAcceptsAddOnlyKeysUnlessTheServersPrune(t *testing.T) {
	s := open(t, quirkyServer(t, answers(403, "AccessDenied", func(r *http.Request) bool { return r.Method == http.MethodDelete })))
	for _, keep := range []Keep{{}, {Age: time.Hour, Elsewhere: true}} {
		if warnings, err := try(t.Context(), s, nil, keep.Prunes(), 100); err != nil || !slices.Equal(warnings, []string{AddOnlyWarning}) {
			t.Errorf("%+v: got %q, %v", keep.Prunes(), warnings, err)
		}
	}
}

func TestReadersSkipTheHeartbeatsThatPileUp(t *testing.T) {
	m := newMemoryStore()
	for day := range 5 {
		m.age(24 * time.Hour)
		for _, server := range []uint64{1, 2} {
			_ = m.Put(t.Context(), join(heartbeatsDir, periodic(hex16(server), noon.AddDate(0, 0, day))), []byte{1}, true)
		}
	}
	list, err := listHeartbeats(t.Context(), m)
	if err != nil || len(list) != 4 || slices.ContainsFunc(list, func(o Object) bool { return time.Since(o.Time) > 25*time.Hour }) {
		t.Errorf("got %v, %v; want the last two of each server", list, err)
	}
	if u, err := (&Pruner{Store: m}).PruneShared(t.Context()); err != nil || u.Objects != 6 || len(m.list) != 4 {
		t.Errorf("%+v are pruned, %v; want the other six", u, err)
	}
}

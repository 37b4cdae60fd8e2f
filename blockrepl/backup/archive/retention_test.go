package archive

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// lockingStore has object lock, and locks nothing when it stores it.
type lockingStore struct {
	*memoryStore
	until map[string]time.Time
}

func (s *lockingStore) WithRetention(Retention) Store   { return s }
func (s *lockingStore) CheckLock(context.Context) error { return nil }

func (s *lockingStore) Retain(_ context.Context, name string, want ObjectLock) (LockMode, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.until[name] = want.Until
	return want.Mode, nil
}

func (s *lockingStore) LockOf(_ context.Context, name string) (ObjectLock, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return ObjectLock{Compliance, s.until[name]}, nil
}

func TestRetentionCostsOneRequestForEachObjectAndPeriod(t *testing.T) {
	w, m := filledWorld(t, 11, 1<<20, false)
	s := &lockingStore{m.memoryStore, map[string]time.Time{}}
	a := &Archive{Store: s, Volume: volumeID}
	want := Retention{For: 30 * oneDay, Mode: Compliance}
	now := time.Now()
	extend := func(b *Base) uint64 {
		t.Helper()
		r := &Retainer{Retention: want} // as after a restart
		has, err := r.Extend(t.Context(), a, Living{Base: &b.BaseName}, now)
		until := has.Until
		sums, unread := a.newObjectsOf(t.Context(), b.BaseName, map[Sum]bool{})
		if err != nil || unread != nil || until.Before(now.Add(want.For+want.Period())) {
			t.Fatalf("locked until %v: %v, %v", until, err, unread)
		}
		for _, sum := range sums {
			if got := s.until[a.chunkName(sum)]; !got.Equal(until) {
				t.Errorf("chunk %s is locked until %v, want %v", sum, got, until)
			}
		}
		return r.Requests.Load()
	}
	nextBase := func() *Base {
		w.scatter(3, 1<<20)
		return w.nextBase(Keep{})
	}
	// A layer has a pack, a page, a directory and a list of objects.
	const layer, base, headAndDescription = 4, 1, 2
	second := nextBase()
	m.age(time.Hour)
	if first, again := extend(second), extend(second); first != 2*layer+base+headAndDescription || again != 0 {
		t.Errorf("the first pass makes %d requests, and the second %d", first, again)
	}
	third := nextBase()
	if got := extend(third); got != layer+base {
		t.Errorf("a new base costs %d requests, want only those for its own objects", got)
	}
	now = now.Add(want.Period())
	if got := extend(third); got != 3*layer+base+headAndDescription {
		t.Errorf("the next period costs %d requests", got)
	}
	clear(s.until) // the notes lie, as if a thief had written them
	if got := extend(third); got != 3*layer+base+headAndDescription {
		t.Errorf("%d requests restore the retention", got)
	}

	sum := third.Layers[0].Directory
	_ = m.Put(t.Context(), a.chunkName(sum), []byte("pay"), false)
	now = now.Add(want.Period())
	extend(third)
	if marks, err := listParsed(t.Context(), a, damagedDir, parseSum); err != nil || !slices.Contains(marks, sum) {
		t.Errorf("an overwritten chunk is not marked for repair: %v, %v", marks, err)
	}
}

func TestRetentionFindsAnOverwrittenChunkUnderALaterBase(t *testing.T) {
	w, m := filledWorld(t, 11, 1<<20, false)
	a := &Archive{Store: &lockingStore{m.memoryStore, map[string]time.Time{}}, Volume: volumeID}
	w.scatter(3, 1<<20)
	sum := w.nextBase(Keep{}).Layers[0].Directory
	m.age(time.Hour)
	w.scatter(3, 1<<20)
	later := w.nextBase(Keep{})
	_ = m.Put(t.Context(), a.chunkName(sum), make([]byte, 160), false)
	m.time[a.chunkName(sum)] = m.time[join(a.dir(basesDir), later.name())].Add(-time.Minute) // the thief came between the bases

	r := &Retainer{Retention: Retention{For: 30 * oneDay, Mode: Compliance}}
	if _, err := r.Extend(t.Context(), a, Living{Base: &later.BaseName}, time.Now()); err != nil {
		t.Fatal(err)
	}
	if marks, err := listParsed(t.Context(), a, damagedDir, parseSum); err != nil || len(marks) != 1 || !slices.Contains(marks, sum) {
		t.Errorf("got the marks %v, %v; want one for the overwritten chunk", marks, err)
	}
}

func TestBackupsGoOnInABucketWithoutLock(t *testing.T) {
	plain := open(t, quirkyServer(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Has("retention") {
			t.Error("a store that may not know retention was sent one")
		}
		return answers(400, "InvalidRequest", has("X-Amz-Object-Lock-Mode"))(w, r) ||
			answers(404, "ObjectLockConfigurationNotFoundError", func(r *http.Request) bool { return r.URL.Query().Has("object-lock") })(w, r)
	}))
	r := &Retainer{Retention: Retention{For: oneDay, Mode: Governance}}
	s, err := WithRetention(plain, r.Retention)
	if err != nil {
		t.Fatal(err)
	}
	a := &Archive{Store: s, Volume: volumeID}
	small(t, a)
	if _, err := r.Extend(t.Context(), a, Living{}, time.Now()); !errors.Is(err, ErrNoLock) || !IsRefusal(err) {
		t.Errorf("got %v, want ErrNoLock", err)
	}
}

func TestVersionTimeComesFromAULID(t *testing.T) {
	listed := time.Unix(1.7e9, 0)
	for id, want := range map[string]time.Time{
		"01HF7YAT00" + strings.Repeat("Z", 16): time.UnixMilli(1700000000000),
		"01HF7YAT01" + strings.Repeat("Z", 16): time.UnixMilli(1700000000001),
		strings.Repeat("Z", 26):                listed,
		"01hf7yat01" + strings.Repeat("z", 16): listed,
		"null":                                 listed,
	} {
		if got := new(product).versionTime(id, listed); !got.Equal(want) {
			t.Errorf("%s: got %v, want %v", id, got, want)
		}
	}
}

package settingsync

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
)

// numbers is a trail of one stream, whose lines hold only their numbers. It begins with 0, which is no line.
type numbers []int64

func (n *numbers) last() int64 { return (*n)[len(*n)-1] }

func (n *numbers) add() {
	time.Sleep(time.Minute)
	*n = append(*n, time.Now().UnixMicro())
}

func (n *numbers) Ends() ([]audit.End, error) { return []audit.End{{Stream: "s", Last: n.last()}}, nil }

func (n *numbers) Export(_ string, after int64) (audit.Excerpt, error) {
	x := audit.Excerpt{After: after}
	for _, number := range *n {
		if number > after && len(x.Lines) < audit.ExcerptBytes {
			x.Lines = fmt.Appendf(x.Lines, "%4096d", number)
			x.Last = number
		}
	}
	return x, nil
}

func (n *numbers) Import(_ context.Context, _ string, lines []byte) error {
	for _, word := range strings.Fields(string(lines)) {
		if number, _ := strconv.ParseInt(word, 10, 64); number > n.last() {
			*n = append(*n, number)
		}
	}
	return nil
}

var testKey = make(archive.Key, archive.KeyBytes)

func inBucket(t *testing.T, seed uint64, f func(*testing.T, *archivetest.Bucket)) {
	synctest.Test(t, func(t *testing.T) {
		f(t, &archivetest.Bucket{Rand: rand.New(rand.NewPCG(seed, 0)), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}})
	})
}

func newWriter(s objstore.Store, incarnation string) *writer {
	return &writer{Archive: Archive{s, testKey}, cluster: "lab", server: "a", incarnation: incarnation, wall: time.Now, deletes: true}
}

// save uploads a trail, and the revocation of one holder.
func (w *writer) save(t *testing.T, holder string, n numbers) error {
	ends, _ := n.Ends()
	s := settings.Settings{Revocations: []directory.Revocation{{Name: holder, Until: time.Unix(1, 0).UTC()}}}
	return errors.Join(w.upload(t.Context(), s, &n, ends), w.retain(t.Context()))
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// wantRestored returns the damage that the restore has met.
func wantRestored(t *testing.T, s objstore.Store, revocations int, want numbers) error {
	t.Helper()
	a := Archive{s, testKey}
	fragments, err := a.fragmentsOf(t.Context(), "lab")
	must(t, err)
	fragments, _ = archive.SplitFragments(fragments, time.Now())
	merged, ofSettings, err := a.mergeSettings(t.Context(), fragments)
	must(t, err)
	got := numbers{0}
	fragments, _ = a.lackedBy(&got, fragments, time.Now())
	_, ofTrail, err := a.importTrail(t.Context(), &got, fragments, nil)
	if err != nil || !slices.Equal(got, want) || len(merged.Revocations) != revocations {
		t.Fatalf("got %d lines and %d revocations, want %d and %d: %v", len(got), len(merged.Revocations), len(want), revocations, err)
	}
	return errors.Join(ofSettings, ofTrail)
}

func TestLaggingServersAndAFaultyStoreLoseNothing(t *testing.T) {
	for seed := range uint64(3) {
		t.Log("seed", seed)
		inBucket(t, seed, func(t *testing.T, b *archivetest.Bucket) {
			r := rand.New(rand.NewPCG(seed, 1))
			writers := []*writer{newWriter(b.At(0), "0"), newWriter(b.At(1), "1")}
			b.SetFaults(archivetest.Faults{Refuse: 20, NoReply: 20, Repeat: 20, ListLag: 3 * time.Minute}, 1)
			n := numbers{0}
			for i := range 200 {
				n.add()
				_ = writers[1].save(t, "ann", n[:max(1, len(n)-r.IntN(4))])
				if r.IntN(30) == 0 {
					b.Lose(objstore.SettingsDir, func(names []string) []string { return names[r.IntN(len(names)):][:1] })
				}
				if i%20 == 19 {
					must(t, writers[0].save(t, "ann", n), wantRestored(t, b.At(2), 1, n))
				}
			}
			time.Sleep(2 * replacedKept)
			must(t, writers[0].save(t, "ann", n), wantRestored(t, b.At(2), 1, n))
			if len(b.Objects) > len(n)/3 {
				t.Errorf("%d objects are left", len(b.Objects))
			}
		})
	}
}

func TestSettingsSurviveForgetfulServersAndDamage(t *testing.T) {
	inBucket(t, 0, func(t *testing.T, b *archivetest.Bucket) {
		none := numbers{0}
		old, namesake, stranger := newWriter(b.At(0), "0"), newWriter(b.At(0), "1"), newWriter(b.At(0), "2")
		stranger.cluster = "other"
		must(t, old.save(t, "ann", none), old.save(t, "bob", none), old.save(t, "bob", none), namesake.save(t, "eve", none), stranger.save(t, "joe", none))
		must(t, wantRestored(t, b.At(0), 3, none))
		if len(b.Objects) != 4 {
			t.Errorf("got %d objects, want one for each change", len(b.Objects))
		}
		must(t, b.At(0).Put(t.Context(), namesake.fragments[len(namesake.fragments)-1].Name(), []byte("rot"), false))
		if damage := wantRestored(t, b.At(0), 2, none); !errors.Is(damage, objstore.ErrCorrupt) {
			t.Errorf("the damage is %v", damage)
		}
		must(t, namesake.save(t, "eve", none), wantRestored(t, b.At(0), 3, none))
	})
}

func TestLockedSettingsSurviveThePrunerAndAThief(t *testing.T) {
	inBucket(t, 0, func(t *testing.T, b *archivetest.Bucket) {
		b.AddOnly = true
		lock := objstore.Retention{For: time.Hour, Mode: objstore.Compliance}
		w := newWriter(b.Locking(0).WithRetention(lock), "0")
		w.lock = lock
		n := numbers{0}
		for range smallFragmentsMax + 1 {
			n.add()
			must(t, w.save(t, "ann", n))
		}
		pruner := retention.Pruner{Store: b.Locking(archivetest.OtherKeys), Age: 3 * time.Hour}
		for _, want := range []int{0, smallFragmentsMax} {
			for range 4 {
				time.Sleep(lock.Period())
				must(t, w.save(t, "ann", n))
			}
			if u, err := pruner.PruneShared(t.Context()); err != nil || u.Objects != want {
				t.Errorf("the pruner has deleted %d objects, want %d: %v", u.Objects, want, err)
			}
		}
		past, err := archive.AsOf(b.Robbed(), testKey, time.Now())
		must(t, err)
		must(t, wantRestored(t, past, 1, n))
	})
}

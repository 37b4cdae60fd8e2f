package archive

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// backedUp returns a volume with one base and later records, and its store.
func backedUp(t *testing.T) (*world, *memoryStore, BaseName) {
	m := newMemoryStore()
	w := newWorld(t, 5, nil, m)
	w.busy = 0
	w.add(record.NewWrite(0, []byte(strings.Repeat("data", 128))))
	w.writes(0)
	w.base()
	w.base()
	w.add(record.NewWrite(ChunkBytes, []byte(strings.Repeat("more", 128))))
	w.writes(0)
	w.send(0, false)
	bases, err := w.up[0].Archive.Bases(t.Context())
	if err != nil || len(bases) != 1 {
		t.Fatalf("got the bases %v, %v", bases, err)
	}
	return w, m, bases[0]
}

func TestColdObjectsAreFoundAndReplaced(t *testing.T) {
	for _, dir := range []string{chunksDir, segmentsDir, basesDir} {
		t.Run(dir, func(t *testing.T) {
			w, m, base := backedUp(t)
			u, ctx := w.up[0], t.Context()
			a := u.Archive
			m.cold = map[string]bool{}
			for name := range m.list {
				m.cold[name] = strings.HasPrefix(name, a.dir(dir))
			}
			restore := func() error {
				p, err := a.PlanNewest(ctx)
				if err == nil {
					_, err = p.Restore(ctx, new(memory), func(int) {})
				}
				return err
			}
			for _, data := range []bool{false, true} {
				if c, err := a.Verify(ctx, data, func(int, int) {}); err != nil || len(c.Damage) != 1 || !strings.Contains(c.Damage[0], "Glacier") {
					t.Errorf("verify, with data %v: got %+v, %v", data, c, err)
				}
			}
			if err := a.Audit(ctx, base, u.manifest.End(), new(Watch)); !IsDamage(err) || !strings.Contains(err.Error(), "Glacier") {
				t.Errorf("audit: got %v", err)
			}
			if covers, err := u.Covers(ctx, []Snapshot{{Number: w.commit}}, nil); err != nil || covers[0] != Uncovered {
				t.Errorf("the cover of a snapshot: got %v, %v", covers, err)
			}
			if err := restore(); !errors.Is(err, ErrCold) {
				t.Errorf("restore: got %v, want ErrCold", err)
			}
			m.thawed = true
			if err := restore(); err != nil {
				t.Errorf("restore of thawed objects: %v", err)
			}
			m.thawed = false
			w.base()
			w.base()
			if err := restore(); err != nil {
				t.Errorf("restore after the next base: %v", err)
			}
		})
	}
}

func TestVerifyReportsChunksThatARestoreWouldRefuse(t *testing.T) {
	for name, spoil := range map[string]func(*Archive, Sum) error{
		"truncated": func(a *Archive, sum Sum) error { return a.Store.Put(t.Context(), a.chunkName(sum), nil, false) },
		"marked":    func(a *Archive, sum Sum) error { return a.noteDamage(t.Context(), sum) },
	} {
		w, _, base := backedUp(t)
		a := w.up[0].Archive
		b, err := a.Base(t.Context(), base)
		if err == nil {
			err = spoil(a, newestPack(t, a, b))
		}
		if err != nil {
			t.Fatal(err)
		}
		if c, err := a.Verify(t.Context(), false, nil); err != nil || len(c.Damage) != 1 {
			t.Errorf("%s: got %+v, %v", name, c, err)
		}
	}
}

// The description of a removed volume never changes, so a lifecycle rule moves it first.
func TestColdDescriptionHidesNoOtherVolume(t *testing.T) {
	w, m, _ := backedUp(t)
	old := &Archive{Store: m, Volume: record.VolumeID{9}}
	if _, err := old.Describe(t.Context(), func(*Description) *Description { return &Description{Name: "old", Size: w.size} }); err != nil {
		t.Fatal(err)
	}
	m.cold = map[string]bool{old.descriptionName(): true}
	if c, err := ReadCatalog(t.Context(), m, nil); err != nil || len(c.Entries) != 1 || !errors.Is(c.Damage, ErrCold) {
		t.Errorf("got %+v, %v; want the other volume, and ErrCold as the damage", c, err)
	}
}

func TestColdProgressDoesNotBlockTheNextBase(t *testing.T) {
	w, m, old := backedUp(t)
	a, ctx := w.up[0].Archive, t.Context()
	progress := &finishedRange{Size: w.size, Upto: w.up[0].manifest.End()}
	progress.from = w.last()
	progress.end = 1
	if err := a.putFinishedRange(ctx, progress); err != nil {
		t.Fatal(err)
	}
	m.cold = map[string]bool{join(a.dir(finishedRangesDir), progress.name()): true}
	w.base()
	w.base()
	if bases, err := a.Bases(ctx); err != nil || len(bases) == 0 || bases[len(bases)-1] == old {
		t.Errorf("got the bases %v, %v; want a new one", bases, err)
	}
	w.newest()
}

// Bug: the backups of a volume stopped once it had been idle for longer than a lifecycle rule allows.
func TestColdManifestAndDescriptionAreStoredAgain(t *testing.T) {
	w, m, _ := backedUp(t)
	a, ctx := w.up[0].Archive, t.Context()
	var outdated, current LastSeen
	for i, last := range []*LastSeen{&outdated, &current} {
		if _, err := a.DescribeAgain(ctx, last, func(*Description) *Description { return &Description{Name: "db", Size: w.size, Number: record.Seq(i)} }); err != nil {
			t.Fatal(err)
		}
	}
	m.cold = map[string]bool{a.manifestName(): true, a.descriptionName(): true}
	keep := func(*Description) *Description { return nil }
	for _, last := range []*LastSeen{{}, &outdated} {
		if _, err := a.DescribeAgain(ctx, last, keep); !errors.Is(err, ErrCold) {
			t.Errorf("without the stored version: got %v, want ErrCold", err)
		}
	}
	if d, err := a.DescribeAgain(ctx, &current, keep); err != nil || d.Number != 1 {
		t.Errorf("got the description %+v, %v", d, err)
	}
	if err := w.up[0].Refresh(ctx); err != nil {
		t.Fatal(err)
	}
	w.newest()
}

// Bug: a former master replaced a cold description with the older one that it remembered.
func TestColdDescriptionIsNotReplacedByAnOlderOne(t *testing.T) {
	w, m, _ := backedUp(t)
	m.unconditional = true
	a, ctx := w.up[0].Archive, t.Context()
	var outdated LastSeen
	for i, last := range []*LastSeen{&outdated, {}} {
		if _, err := a.DescribeAgain(ctx, last, func(*Description) *Description {
			return &Description{Name: "db", Size: w.size, Number: record.Seq(i + 1)}
		}); err != nil {
			t.Fatal(err)
		}
	}
	m.time[a.descriptionName()] = time.Now().Add(time.Hour)
	m.cold = map[string]bool{a.descriptionName(): true}
	if d, err := a.DescribeAgain(ctx, &outdated, func(*Description) *Description { return nil }); !errors.Is(err, ErrCold) {
		t.Errorf("got the description %+v and %v, want ErrCold", d, err)
	}
}

package archive_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// backedUp returns a volume with one base and later records, and its store.
func backedUp(t *testing.T) (*modeltest.World, *storetest.MemoryStore, archive.BaseName) {
	m := storetest.NewMemoryStore()
	w := modeltest.NewWorld(t, 5, nil, m)
	w.Busy = 0
	w.Add(record.NewWrite(0, []byte(strings.Repeat("data", 128))))
	w.Writes(0)
	w.StepBase()
	w.StepBase()
	w.Add(record.NewWrite(archive.ChunkBytes, []byte(strings.Repeat("more", 128))))
	w.Writes(0)
	w.Send(0, false)
	bases, err := w.Up[0].Archive.Bases(t.Context())
	if err != nil || len(bases) != 1 {
		t.Fatalf("got the bases %v, %v", bases, err)
	}
	return w, m, bases[0]
}

func TestColdObjectsAreFoundAndReplaced(t *testing.T) {
	for _, dir := range []string{objstore.ChunksDir, objstore.SegmentsDir, objstore.BasesDir} {
		t.Run(dir, func(t *testing.T) {
			w, m, base := backedUp(t)
			u, ctx := w.Up[0], t.Context()
			a := u.Archive
			m.Cold = map[string]bool{}
			for name := range m.Objects {
				m.Cold[name] = strings.HasPrefix(name, a.Dir(dir))
			}
			restoreIt := func() error {
				p, err := restore.PlanNewest(ctx, a)
				if err == nil {
					_, err = p.Restore(ctx, new(modeltest.Memory), func(int) {})
				}
				return err
			}
			for _, data := range []bool{false, true} {
				if c, err := restore.Verify(ctx, a, data, func(int, int) {}); err != nil || len(c.Damage) != 1 || !strings.Contains(c.Damage[0], "Glacier") {
					t.Errorf("verify, with data %v: got %+v, %v", data, c, err)
				}
			}
			if err := a.Audit(ctx, base, u.Manifest().End(), new(archive.Watch)); !archive.IsDamage(err) || !strings.Contains(err.Error(), "Glacier") {
				t.Errorf("audit: got %v", err)
			}
			if covers, err := restore.Covers(ctx, u, []archive.Snapshot{{Number: w.Commit}}, nil); err != nil || covers[0] != restore.Uncovered {
				t.Errorf("the cover of a snapshot: got %v, %v", covers, err)
			}
			if err := restoreIt(); !errors.Is(err, objstore.ErrCold) {
				t.Errorf("restore: got %v, want ErrCold", err)
			}
			m.Thawed = true
			if err := restoreIt(); err != nil {
				t.Errorf("restore of thawed objects: %v", err)
			}
			m.Thawed = false
			w.StepBase()
			w.StepBase()
			if err := restoreIt(); err != nil {
				t.Errorf("restore after the next base: %v", err)
			}
		})
	}
}

func TestVerifyReportsChunksThatARestoreWouldRefuse(t *testing.T) {
	for name, spoil := range map[string]func(*archive.Archive, archive.Sum) error{
		"truncated": func(a *archive.Archive, sum archive.Sum) error {
			return a.Store.Put(t.Context(), a.ChunkName(sum), nil, false)
		},
		"marked": func(a *archive.Archive, sum archive.Sum) error { return a.NoteDamage(t.Context(), sum) },
	} {
		w, _, base := backedUp(t)
		a := w.Up[0].Archive
		b, err := a.Base(t.Context(), base)
		if err == nil {
			err = spoil(a, newestPack(t, a, b))
		}
		if err != nil {
			t.Fatal(err)
		}
		if c, err := restore.Verify(t.Context(), a, false, nil); err != nil || len(c.Damage) != 1 {
			t.Errorf("%s: got %+v, %v", name, c, err)
		}
	}
}

// The description of a removed volume never changes, so a lifecycle rule moves it first.
func TestColdDescriptionHidesNoOtherVolume(t *testing.T) {
	w, m, _ := backedUp(t)
	old := &archive.Archive{Store: m, Volume: record.VolumeID{9}}
	if _, err := old.Describe(t.Context(), func(*archive.Description) *archive.Description {
		return &archive.Description{Name: "old", Size: w.VolumeSize}
	}); err != nil {
		t.Fatal(err)
	}
	m.Cold = map[string]bool{old.DescriptionName(): true}
	if c, err := inventory.ReadCatalog(t.Context(), m, nil); err != nil || len(c.Entries) != 1 || !errors.Is(c.Damage, objstore.ErrCold) {
		t.Errorf("got %+v, %v; want the other volume, and ErrCold as the damage", c, err)
	}
}

func TestColdProgressDoesNotBlockTheNextBase(t *testing.T) {
	w, m, old := backedUp(t)
	a, ctx := w.Up[0].Archive, t.Context()
	progress := &archive.FinishedRange{Size: w.VolumeSize, Upto: w.Up[0].Manifest().End()}
	progress.SetFrom(w.Last())
	progress.SetEnd(1)
	if err := a.PutFinishedRange(ctx, progress); err != nil {
		t.Fatal(err)
	}
	m.Cold = map[string]bool{objstore.Join(a.Dir(objstore.FinishedRangesDir), progress.Name()): true}
	w.StepBase()
	w.StepBase()
	if bases, err := a.Bases(ctx); err != nil || len(bases) == 0 || bases[len(bases)-1] == old {
		t.Errorf("got the bases %v, %v; want a new one", bases, err)
	}
	w.Newest()
}

// Bug: the backups of a volume stopped once it had been idle for longer than a lifecycle rule allows.
func TestColdManifestIsStoredAgain(t *testing.T) {
	w, m, _ := backedUp(t)
	m.Cold = map[string]bool{w.Up[0].Archive.ManifestName(): true}
	if gap := w.Send(0, false); gap != "" || w.Up[0].StoredManifest().Rebuilt != 0 {
		t.Errorf("a sender that remembers the manifest reports the gap %q, or has forgotten something", gap)
	}
	w.Newest()
}

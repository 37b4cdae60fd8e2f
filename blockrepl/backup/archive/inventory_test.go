package archive_test

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

// manifest returns the stored head object.
func manifest(w *modeltest.World) []byte {
	w.T.Helper()
	b, err := w.Store.Get(w.T.Context(), objstore.Join(objstore.ManifestsDir, modeltest.VolumeID.String()), objstore.ManifestBytes)
	if err != nil {
		w.T.Fatal(err)
	}
	return b
}

func setManifest(w *modeltest.World, b []byte) {
	w.T.Helper()
	if err := w.Store.Put(w.T.Context(), objstore.Join(objstore.ManifestsDir, modeltest.VolumeID.String()), b, false); err != nil {
		w.T.Fatal(err)
	}
}

// A slow server's stale head overwrites newer ones on a store without conditional writes, after the journals
// were trimmed. Nothing is lost, whether or not a server survives.
func TestOldManifestLosesNothing(t *testing.T) {
	for range modeltest.Short(8, 2) {
		seed := seeds.Next(t)
		t.Logf("seed %d", seed)
		m := storetest.NewMemoryStore()
		m.Unconditional, m.Versioned = true, seed%2 == 0
		w := modeltest.NewWorld(t, seed, nil, m)
		w.Busy = 0
		w.Writes(10)
		w.Send(0, false)
		w.StepBase()
		w.StepBase()
		old := manifest(w)
		last := w.Up[0]
		for range 5 { // both send, in overlapping parts
			w.Writes(w.Rand.IntN(30) + 1)
			w.Up[1].SetManifest(last.Manifest().Clone())
			w.Up[1].SetStoredManifest(last.StoredManifest())
			w.Up[1].SetObject(last.Object())
			w.Send(w.Rand.IntN(2), false)
			if w.Rand.IntN(3) == 0 {
				setManifest(w, old)
				w.Send(1, true)
			}
		}
		w.First = w.Commit + 1 - record.Seq(w.Rand.IntN(3))
		before := w.Spans()
		if len(before) != 1 || before[0][1] != w.Commit {
			t.Fatalf("the archive has %v, want all up to %d", before, w.Commit)
		}
		setManifest(w, old)
		if got := w.Spans(); len(got) != 1 || got[0] != before[0] {
			t.Fatalf("with an old head, and no server left: %v, want %v", got, before)
		}
		w.Writes(5)
		if gap := w.Send(1, true); gap != "" {
			t.Errorf("a server that begins from the old head: %s", gap)
		}
		if got := w.Spans(); len(got) != 1 || got[0] != [2]record.Seq{before[0][0], w.Commit} {
			t.Fatalf("then: %v, want %v and more", got, before)
		}
		w.Check()
	}
}

// A declared gap closes when its records turn up. A real gap stays, even with a stale head.
func TestGapsAreDerivedFromTheRecords(t *testing.T) {
	m := storetest.NewMemoryStore()
	m.Unconditional = true
	w := modeltest.NewWorld(t, 1, nil, m)
	w.Busy = 0
	w.Writes(10)
	w.Send(0, false)
	w.StepBase()
	w.StepBase()
	old := manifest(w)
	w.Writes(10)
	w.First = w.Commit + 1
	w.Writes(10)
	if gap := w.Send(0, false); !strings.Contains(gap, "were not kept") {
		t.Errorf("records are lost, and the gap is %q", gap)
	}
	w.StepBase()
	w.StepBase()
	w.Writes(10)
	w.Send(0, false)
	want := w.Spans()
	if len(want) != 2 {
		t.Fatalf("spans %v, want two", want)
	}
	setManifest(w, old)
	if got := w.Spans(); len(got) != 2 || got[0] != want[0] || got[1] != want[1] {
		t.Errorf("with an old head: %v, want %v", got, want)
	}
	w.First = w.Commit + 1
	w.Writes(1)
	if gap := w.Send(1, true); gap != "" {
		t.Errorf("with an old head: %s", gap)
	}
	if got := w.Spans(); len(got) != 2 || got[1][0] != want[1][0] {
		t.Errorf("after an old head: %v, want %v and more", got, want)
	}
	w.Check()
}

// A lost master's abandoned records never rejoin a line.
func TestAbandonedRecordsStayAbandoned(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		m := storetest.NewMemoryStore()
		m.Versioned = versioned
		w := modeltest.NewWorld(t, 3, nil, m)
		w.Busy = 0
		w.Writes(40)
		w.Send(0, false)
		w.GoBack()
		gap := ""
		for range 5 {
			w.Writes(2)
			gap += w.Send(0, false)
			w.Send(1, true)
			s, err := w.Up[0].Archive.Inventory(t.Context())
			if err != nil || s.Manifest.End().Pos != w.Last() {
				t.Fatalf("hoards %v: the archive ends at %v, %v; want %v", versioned, s.Manifest.End(), err, w.Last())
			}
		}
		if strings.Count(gap, "went back") != 1 {
			t.Errorf("hoards %v: %q, want one gap", versioned, gap)
		}
	}
}

// A lost head is rebuilt from the other objects.
func TestVolumeOutlivesItsManifest(t *testing.T) {
	name := objstore.Join(objstore.ManifestsDir, modeltest.VolumeID.String())
	for _, how := range []string{"lost", "damaged"} {
		m := storetest.NewMemoryStore()
		w := modeltest.NewWorld(t, 8, nil, m)
		w.Busy = 0
		w.Writes(20)
		w.StepBase()
		w.StepBase()
		w.Writes(20)
		w.Send(0, false)
		w.First = w.Commit + 1
		want := w.Spans()
		if how == "lost" {
			delete(m.Objects, name)
		} else {
			m.Objects[name][60] ^= 1
		}
		h, err := inventory.Find(t.Context(), m, nil, "vol0")
		if err != nil || h.Volume != modeltest.VolumeID {
			t.Fatalf("%s: find: %+v %v", how, h, err)
		}
		if got := w.Spans(); len(got) != 1 || got[0] != want[0] {
			t.Errorf("%s: %v, want %v", how, got, want)
		}
		w.Newest()
		if s, err := w.Up[0].Archive.Overview(t.Context()); err != nil || len(s.Missing) != 1 {
			t.Errorf("%s: nobody says that the head is: %+v %v", how, s, err)
		}
		w.Writes(2)
		if gap := w.Send(1, true); gap != "" {
			t.Errorf("%s: %s", how, gap)
		}
		if _, err := w.Up[0].Archive.Manifest(t.Context()); err != nil {
			t.Errorf("%s: the next records bring no new one: %v", how, err)
		}
		w.Check()
	}
}

// An emptied store is reported as a gap, which triggers a new base.
func TestEmptiedStoreIsFilledAgain(t *testing.T) {
	m := storetest.NewMemoryStore()
	w := modeltest.NewWorld(t, 10, nil, m)
	w.Busy = 0
	w.Writes(20)
	if gap := w.Send(0, false); gap != "" {
		t.Errorf("the first records: %s", gap)
	}
	clear(m.Objects)
	w.Writes(2)
	if gap := w.Send(0, false); !strings.Contains(gap, "is gone") {
		t.Errorf("the gap is %q", gap)
	}
	w.StepBase()
	w.StepBase()
	w.Newest()
}

// A versioned bucket keeps every head, and some stores allow only 10,000 versions.
func TestManifestIsRarelyReplacedInABucket(t *testing.T) {
	m := storetest.NewMemoryStore()
	m.Versioned = true
	w := modeltest.NewWorld(t, 9, nil, m)
	w.Busy = 0
	manifests := map[string]bool{}
	for range 50 {
		w.Writes(1)
		if w.VolumeSize != modeltest.ImageSize { // a resize rewrites the head
			break
		}
		w.Send(w.Rand.IntN(2), false)
		manifests[string(manifest(w))] = true
		if end, _ := w.Up[0].End(); len(manifests) == 1 && end.Seq > w.Commit {
			t.Fatalf("the archive ends at %d of %d", end.Seq, w.Commit)
		}
	}
	w.Send(0, true)
	if end, _ := w.Up[0].End(); end.Pos != w.Last() || len(manifests) > 2 {
		t.Errorf("%d heads for records up to %v, and a server finds them up to %v", len(manifests), w.Last(), end.Pos)
	}
}

// Servers before 0.2.0 read only the head, so they may declare a gap in the middle of a stored part.
func TestGapOfAnOlderServerIsClosed(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		m := storetest.NewMemoryStore()
		m.Versioned = versioned
		w := modeltest.NewWorld(t, 11, nil, m)
		w.Busy = 0
		w.Writes(10)
		w.Send(0, false)
		w.StepBase()
		w.StepBase()
		old, err := w.Up[0].Archive.Manifest(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		w.Writes(10)
		w.Send(0, false)
		began := w.Commit + 3
		w.Writes(10)
		segment, err := w.Up[0].Archive.PutRecords(t.Context(), w.Up[0].Manifest().End().Pos, w.Recs[w.Up[0].Manifest().End().Seq:])
		if err != nil {
			t.Fatal(err)
		}
		w.Writes(5)
		at := archive.TimedPos{Pos: w.Recs[began-1].Pos(), Time: w.Recs[began-1].Time}
		to, err := w.Up[0].Archive.PutRecords(t.Context(), at.Pos, w.Recs[began:])
		if err != nil {
			t.Fatal(err)
		}
		old.Timelines = append(old.Timelines, archive.Timeline{From: at, To: archive.TimedPos{Pos: to.To, Time: to.Time}})
		object, err := w.Up[0].Archive.SealManifest(old)
		if err != nil {
			t.Fatal(err)
		}
		setManifest(w, object)
		if got := w.Spans(); segment.To.Seq <= began || len(got) != 1 || got[0][1] == w.Commit {
			t.Fatalf("spans %v: want that of before the gap only", got)
		}
		w.First = w.Commit + 1
		w.Writes(2)
		if gap := w.Send(1, true); gap != "" {
			t.Errorf("hoards %v: %s", versioned, gap)
		}
		if got := w.Spans(); len(got) != 1 || got[0][1] != w.Commit {
			t.Errorf("hoards %v: %v, want one to %d", versioned, got, w.Commit)
		}
		w.Check()
		w.Newest()
	}
}

// A gap is backfilled if a journal still has its records.
func TestGapOfAnOlderServerIsFilled(t *testing.T) {
	w := modeltest.NewWorld(t, 12, nil, storetest.NewMemoryStore())
	w.Busy = 0
	w.Writes(10)
	w.Send(0, false)
	w.StepBase()
	w.StepBase()
	w.Writes(30)
	old, err := w.Up[0].Archive.Manifest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	at := archive.TimedPos{Pos: w.Last(), Time: w.Recs[w.Commit-1].Time}
	old.Timelines = append(old.Timelines, archive.Timeline{From: at, To: at})
	object, err := w.Up[0].Archive.SealManifest(old)
	if err != nil {
		t.Fatal(err)
	}
	setManifest(w, object)
	w.Writes(2)
	if gap := w.Send(1, true); gap != "" {
		t.Error(gap)
	}
	if got := w.Spans(); len(got) != 1 || got[0][1] != w.Commit {
		t.Errorf("%v, want one to %d", got, w.Commit)
	}
	w.Check()
}

// A bucket's head lags, so it may refer to parts that were pruned since.
func TestDeletedRecordsAreNotMissing(t *testing.T) {
	m := storetest.NewMemoryStore()
	m.Versioned = true
	w := modeltest.NewWorld(t, 13, nil, m)
	w.Busy = 0
	w.VolumeSize = modeltest.ImageSize + 3*archive.ChunkBytes // the maximum, so no later resize rewrites the head
	w.Add(record.NewResize(w.VolumeSize))
	for range 6 {
		w.Writes(10)
		w.Clock += 1e10
		w.StepBase()
		w.Up[0].About = func() archive.Manifest {
			return archive.Manifest{Cluster: "lab", Name: "vol0", Size: w.VolumeSize, Server: "a", Written: time.Unix(0, w.Clock)}
		}
		if c := w.Copying; c != nil {
			w.Copying = nil
			w.Send(0, false)
			if _, _, err := c.Finish(t.Context(), retention.Keep{Age: time.Second, Count: 1}); err != nil {
				t.Fatal(err)
			}
		}
		w.Writes(3)
		w.Send(0, false)
		w.Check()
	}
	if bases, err := w.Up[0].Archive.Bases(t.Context()); err != nil || len(bases) == 6 {
		t.Errorf("%d bases, %v: nothing was deleted", len(bases), err)
	}
}

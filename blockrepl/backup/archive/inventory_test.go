package archive

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

// manifest returns the stored head object.
func (w *world) manifest() []byte {
	w.t.Helper()
	b, err := w.store.Get(w.t.Context(), join(manifestsDir, volumeID.String()), manifestBytes)
	if err != nil {
		w.t.Fatal(err)
	}
	return b
}

func (w *world) setManifest(b []byte) {
	w.t.Helper()
	if err := w.store.Put(w.t.Context(), join(manifestsDir, volumeID.String()), b, false); err != nil {
		w.t.Fatal(err)
	}
}

// send runs one round on server i, after a restart if fresh is set.
func (w *world) send(i int, fresh bool) (gap string) {
	w.t.Helper()
	if fresh {
		w.up[i] = &Uploader{Archive: w.up[i].Archive, Journal: w, About: w.up[i].About}
	}
	if err := w.up[i].Refresh(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	gap, err := w.up[i].Send(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	return gap
}

func (w *world) writes(n int) {
	for range n {
		w.write()
	}
	w.commitTo(w.last().Seq)
}

// spans returns the first and last number of each span.
func (w *world) spans() (list [][2]record.Seq) {
	w.t.Helper()
	s, err := w.up[0].Archive.Overview(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	for _, span := range s.Spans {
		list = append(list, [2]record.Seq{span.First.Seq, span.Last.Seq})
	}
	return list
}

// A slow server's stale head overwrites newer ones on a store without conditional writes, after the journals
// were trimmed. Nothing is lost, whether or not a server survives.
func TestOldManifestLosesNothing(t *testing.T) {
	for range short(8, 2) {
		seed := seeds.Next(t)
		t.Logf("seed %d", seed)
		m := newMemoryStore()
		m.unconditional, m.versioned = true, seed%2 == 0
		w := newWorld(t, seed, nil, m)
		w.busy = 0
		w.writes(10)
		w.send(0, false)
		w.base()
		w.base()
		old := w.manifest()
		last := w.up[0]
		for range 5 { // both send, in overlapping parts
			w.writes(w.r.IntN(30) + 1)
			w.up[1].manifest = last.manifest.clone()
			w.up[1].stored = last.stored
			w.up[1].object = last.object
			w.send(w.r.IntN(2), false)
			if w.r.IntN(3) == 0 {
				w.setManifest(old)
				w.send(1, true)
			}
		}
		w.first = w.commit + 1 - record.Seq(w.r.IntN(3))
		before := w.spans()
		if len(before) != 1 || before[0][1] != w.commit {
			t.Fatalf("the archive has %v, want all up to %d", before, w.commit)
		}
		w.setManifest(old)
		if got := w.spans(); len(got) != 1 || got[0] != before[0] {
			t.Fatalf("with an old head, and no server left: %v, want %v", got, before)
		}
		w.writes(5)
		if gap := w.send(1, true); gap != "" {
			t.Errorf("a server that begins from the old head: %s", gap)
		}
		if got := w.spans(); len(got) != 1 || got[0] != [2]record.Seq{before[0][0], w.commit} {
			t.Fatalf("then: %v, want %v and more", got, before)
		}
		w.check()
	}
}

// A declared gap closes when its records turn up. A real gap stays, even with a stale head.
func TestGapsAreDerivedFromTheRecords(t *testing.T) {
	m := newMemoryStore()
	m.unconditional = true
	w := newWorld(t, 1, nil, m)
	w.busy = 0
	w.writes(10)
	w.send(0, false)
	w.base()
	w.base()
	old := w.manifest()
	w.writes(10)
	w.first = w.commit + 1
	w.writes(10)
	if gap := w.send(0, false); !strings.Contains(gap, "were not kept") {
		t.Errorf("records are lost, and the gap is %q", gap)
	}
	w.base()
	w.base()
	w.writes(10)
	w.send(0, false)
	want := w.spans()
	if len(want) != 2 {
		t.Fatalf("spans %v, want two", want)
	}
	w.setManifest(old)
	if got := w.spans(); len(got) != 2 || got[0] != want[0] || got[1] != want[1] {
		t.Errorf("with an old head: %v, want %v", got, want)
	}
	w.first = w.commit + 1
	w.writes(1)
	if gap := w.send(1, true); gap != "" {
		t.Errorf("with an old head: %s", gap)
	}
	if got := w.spans(); len(got) != 2 || got[1][0] != want[1][0] {
		t.Errorf("after an old head: %v, want %v and more", got, want)
	}
	w.check()
}

// A lost master's abandoned records never rejoin a line.
func TestAbandonedRecordsStayAbandoned(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		m := newMemoryStore()
		m.versioned = versioned
		w := newWorld(t, 3, nil, m)
		w.busy = 0
		w.writes(40)
		w.send(0, false)
		w.goBack()
		gap := ""
		for range 5 {
			w.writes(2)
			gap += w.send(0, false)
			w.send(1, true)
			s, err := w.up[0].Archive.Inventory(t.Context())
			if err != nil || s.Manifest.End().Pos != w.last() {
				t.Fatalf("hoards %v: the archive ends at %v, %v; want %v", versioned, s.Manifest.End(), err, w.last())
			}
		}
		if strings.Count(gap, "went back") != 1 {
			t.Errorf("hoards %v: %q, want one gap", versioned, gap)
		}
	}
}

// A lost head is rebuilt from the other objects.
func TestVolumeOutlivesItsManifest(t *testing.T) {
	name := join(manifestsDir, volumeID.String())
	for _, how := range []string{"lost", "damaged"} {
		m := newMemoryStore()
		w := newWorld(t, 8, nil, m)
		w.busy = 0
		w.writes(20)
		w.base()
		w.base()
		w.writes(20)
		w.send(0, false)
		w.first = w.commit + 1
		want := w.spans()
		if how == "lost" {
			delete(m.list, name)
		} else {
			m.list[name][60] ^= 1
		}
		h, err := Find(t.Context(), m, nil, "vol0", record.VolumeID{})
		if err != nil || h.Volume != volumeID {
			t.Fatalf("%s: find: %+v %v", how, h, err)
		}
		if got := w.spans(); len(got) != 1 || got[0] != want[0] {
			t.Errorf("%s: %v, want %v", how, got, want)
		}
		w.newest()
		if s, err := w.up[0].Archive.Overview(t.Context()); err != nil || len(s.Missing) != 1 {
			t.Errorf("%s: nobody says that the head is: %+v %v", how, s, err)
		}
		w.writes(2)
		if gap := w.send(1, true); gap != "" {
			t.Errorf("%s: %s", how, gap)
		}
		if _, err := w.up[0].Archive.Manifest(t.Context()); err != nil {
			t.Errorf("%s: the next records bring no new one: %v", how, err)
		}
		w.check()
	}
}

// An emptied store is reported as a gap, which triggers a new base.
func TestEmptiedStoreIsFilledAgain(t *testing.T) {
	m := newMemoryStore()
	w := newWorld(t, 10, nil, m)
	w.busy = 0
	w.writes(20)
	if gap := w.send(0, false); gap != "" {
		t.Errorf("the first records: %s", gap)
	}
	clear(m.list)
	w.writes(2)
	if gap := w.send(0, false); !strings.Contains(gap, "is gone") {
		t.Errorf("the gap is %q", gap)
	}
	w.base()
	w.base()
	w.newest()
}

// A versioned bucket keeps every head, and some stores allow only 10,000 versions.
func TestManifestIsRarelyReplacedInABucket(t *testing.T) {
	m := newMemoryStore()
	m.versioned = true
	w := newWorld(t, 9, nil, m)
	w.busy = 0
	manifests := map[string]bool{}
	for range 50 {
		w.writes(1)
		if w.size != imageSize { // a resize rewrites the head
			break
		}
		w.send(w.r.IntN(2), false)
		manifests[string(w.manifest())] = true
		if end, _ := w.up[0].End(); len(manifests) == 1 && end.Seq > w.commit {
			t.Fatalf("the archive ends at %d of %d", end.Seq, w.commit)
		}
	}
	w.send(0, true)
	if end, _ := w.up[0].End(); end.Pos != w.last() || len(manifests) > 2 {
		t.Errorf("%d heads for records up to %v, and a server finds them up to %v", len(manifests), w.last(), end.Pos)
	}
}

// Servers before 0.2.0 read only the head, so they may declare a gap in the middle of a stored part.
func TestGapOfAnOlderServerIsClosed(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		m := newMemoryStore()
		m.versioned = versioned
		w := newWorld(t, 11, nil, m)
		w.busy = 0
		w.writes(10)
		w.send(0, false)
		w.base()
		w.base()
		old, err := w.up[0].Archive.Manifest(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		w.writes(10)
		w.send(0, false)
		began := w.commit + 3
		w.writes(10)
		segment, err := w.up[0].Archive.PutRecords(t.Context(), w.up[0].manifest.End().Pos, w.recs[w.up[0].manifest.End().Seq:])
		if err != nil {
			t.Fatal(err)
		}
		w.writes(5)
		at := TimedPos{w.recs[began-1].Pos(), w.recs[began-1].Time}
		to, err := w.up[0].Archive.PutRecords(t.Context(), at.Pos, w.recs[began:])
		if err != nil {
			t.Fatal(err)
		}
		old.Timelines = append(old.Timelines, Timeline{From: at, To: TimedPos{to.To, to.Time}})
		object, err := w.up[0].Archive.sealManifest(old)
		if err != nil {
			t.Fatal(err)
		}
		w.setManifest(object)
		if got := w.spans(); segment.To.Seq <= began || len(got) != 1 || got[0][1] == w.commit {
			t.Fatalf("spans %v: want that of before the gap only", got)
		}
		w.first = w.commit + 1
		w.writes(2)
		if gap := w.send(1, true); gap != "" {
			t.Errorf("hoards %v: %s", versioned, gap)
		}
		if got := w.spans(); len(got) != 1 || got[0][1] != w.commit {
			t.Errorf("hoards %v: %v, want one to %d", versioned, got, w.commit)
		}
		w.check()
		w.newest()
	}
}

// A gap is backfilled if a journal still has its records.
func TestGapOfAnOlderServerIsFilled(t *testing.T) {
	w := newWorld(t, 12, nil, newMemoryStore())
	w.busy = 0
	w.writes(10)
	w.send(0, false)
	w.base()
	w.base()
	w.writes(30)
	old, err := w.up[0].Archive.Manifest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	at := TimedPos{w.last(), w.recs[w.commit-1].Time}
	old.Timelines = append(old.Timelines, Timeline{From: at, To: at})
	object, err := w.up[0].Archive.sealManifest(old)
	if err != nil {
		t.Fatal(err)
	}
	w.setManifest(object)
	w.writes(2)
	if gap := w.send(1, true); gap != "" {
		t.Error(gap)
	}
	if got := w.spans(); len(got) != 1 || got[0][1] != w.commit {
		t.Errorf("%v, want one to %d", got, w.commit)
	}
	w.check()
}

// A bucket's head lags, so it may refer to parts that were pruned since.
func TestDeletedRecordsAreNotMissing(t *testing.T) {
	m := newMemoryStore()
	m.versioned = true
	w := newWorld(t, 13, nil, m)
	w.busy = 0
	w.size = imageSize + 3*ChunkBytes // the maximum, so no later resize rewrites the head
	w.add(record.NewResize(w.size))
	for range 6 {
		w.writes(10)
		w.clock += 1e10
		w.base()
		w.up[0].About = func() Manifest {
			return Manifest{Cluster: "lab", Name: "vol0", Size: w.size, Server: "a", Written: time.Unix(0, w.clock)}
		}
		if c := w.copying; c != nil {
			w.copying = nil
			w.send(0, false)
			if _, _, err := c.Finish(t.Context(), Keep{Age: time.Second, Count: 1}); err != nil {
				t.Fatal(err)
			}
		}
		w.writes(3)
		w.send(0, false)
		w.check()
	}
	if bases, err := w.up[0].Archive.Bases(t.Context()); err != nil || len(bases) == 6 {
		t.Errorf("%d bases, %v: nothing was deleted", len(bases), err)
	}
}

package archive_test

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
)

func TestHeartbeatsTellManifestsOfOneInstantApart(t *testing.T) {
	w, _, _ := backedUp(t)
	u := w.Up[0]
	about := u.About()
	u.About = func() archive.Manifest { return about } // the clock stands still
	seen := map[uint64]bool{}
	for version := range 4 {
		u.ChangeProof(time.Now(), func(p *archive.Proof) { p.Number++ })
		w.Send(0, false)
		digest := u.HeartbeatEntry(new(archive.Description)).Digest
		if seen[digest] {
			t.Fatalf("version %d of the manifest has the digest of an earlier one", version)
		}
		seen[digest] = true
	}
}

func TestHeartbeatsTellDescriptionsOfOneInstantApart(t *testing.T) {
	w, _, _ := backedUp(t)
	u := w.Up[0]
	now := time.Now()
	seen := map[uint64]bool{}
	for _, name := range []string{"first", "second", "third"} {
		d, err := u.Archive.Describe(t.Context(), func(*archive.Description) *archive.Description {
			return &archive.Description{Name: name, Size: 1 << 20, Server: "a", Written: now}
		})
		if err != nil {
			t.Fatal(err)
		}
		digest := u.HeartbeatEntry(d).Digest
		if seen[digest] {
			t.Fatalf("the %s description has the digest of an earlier one", name)
		}
		seen[digest] = true
	}
}

func TestDescriptionNamesTheVolumeUnlessTheManifestIsOfALaterInstant(t *testing.T) {
	w, _, _ := backedUp(t)
	u := w.Up[0]
	about := u.About()
	about.Written = about.Written.Add(time.Hour)
	u.About = func() archive.Manifest { return about }
	modeltest.Describe(t, u.Archive, archive.Description{Cluster: about.Cluster, Name: "renamed", Size: about.Size, Written: about.Written})
	for _, want := range []string{"renamed", about.Name} {
		for range 3 {
			u.ChangeProof(time.Now(), func(p *archive.Proof) { p.Number++ })
			w.Send(0, false)
		}
		if e, err := inventory.ReadEntry(t.Context(), u.Archive); err != nil || e.Name != want {
			t.Fatalf("got %+v, %v; want the name %s", e, err, want)
		}
		about.Written = about.Written.Add(time.Millisecond)
	}
}

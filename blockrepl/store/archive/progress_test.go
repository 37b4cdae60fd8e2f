package archive

import (
	"testing"
	"time"
)

func TestHeartbeatsTellManifestsOfOneInstantApart(t *testing.T) {
	w, _, _ := backedUp(t)
	u := w.up[0]
	about := u.About()
	u.About = func() Manifest { return about } // the clock stands still
	seen := map[uint64]bool{}
	for version := range 4 {
		u.ChangeProof(time.Now(), func(p *Proof) { p.Number++ })
		w.send(0, false)
		digest := u.HeartbeatEntry(new(Description)).Digest
		if seen[digest] {
			t.Fatalf("version %d of the manifest has the digest of an earlier one", version)
		}
		seen[digest] = true
	}
}

func TestHeartbeatsTellDescriptionsOfOneInstantApart(t *testing.T) {
	w, _, _ := backedUp(t)
	u := w.up[0]
	now := time.Now()
	seen := map[uint64]bool{}
	for _, name := range []string{"first", "second", "third"} {
		d, err := u.Archive.Describe(t.Context(), func(*Description) *Description { return &Description{Name: name, Server: "a", Written: now} })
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

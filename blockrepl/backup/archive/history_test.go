package archive

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Every later version must read these archives. In both, db went to a second site and back, and web was removed and
// restored. Release 0.4.0 wrote sites040.txt, which therefore has no terms. The fixtures omit the volumes' content.
func TestStoredTermsAreReadAndOlderOnesDerived(t *testing.T) {
	for file, questions := range map[string][]struct{ name, at, want string }{
		"sites040.txt": {{"db", "05:03:29", "d28afda2"}, {"db", "05:03:33", "7d572829"}, {"db", "05:03:42", "d28afda2"}, {"web", "05:03:52", "d276e55d"}, {"web", "05:04:03", "a9e1fbe8"}},
		"terms1.txt": {{"db", "05:04:15", "bed2e23c"}, {"db", "05:04:20", "45428eed"}, {"db", "05:04:25", "bed2e23c"}, {"web", "05:04:36", "c16bcbef"}, {"web", "05:04:56", "a19777ad"},
			{"bed2e23c", "05:04:20", "bed2e23c"}, {"bed2e23c", "05:04:22", "45428eed"}},
	} {
		c, err := ReadCatalog(t.Context(), loadFixture(t, "testdata/"+file), nil)
		if err != nil || c.Damage != nil {
			t.Fatal(err, c.Damage)
		}
		for _, q := range questions {
			at, _ := time.Parse(time.DateTime, "2026-12-30 "+q.at)
			if a, err := c.Resolve(terms.Query{Name: q.name, Time: at}); err != nil || a.Volume.String()[:8] != q.want {
				t.Errorf("%s: %s at %s: got %s, %v; want %s", file, q.name, q.at, a.Volume, err, q.want)
			}
		}
	}
}

func TestDescriptionOfALaterReleaseHidesOnlyItsVolume(t *testing.T) {
	ctx, store := t.Context(), newMemoryStore()
	removed, other, newer := &Archive{Store: store, Volume: volumeID}, &Archive{Store: store, Volume: ancestor}, &Archive{Store: store, Volume: record.VolumeID{9}}
	small(t, removed)
	describe(t, removed, Description{Name: "vol0", Size: 1024, Removed: noon})
	describe(t, other, Description{Name: "other", Size: 1024})
	content, name := fmt.Appendf(nil, `{"version":%d}`, descriptionVersion+1), newer.descriptionName()
	if err := store.Put(ctx, name, newer.Key.seal(kindDescription, name, record.CodecNone, content, len(content)), false); err != nil {
		t.Fatal(err)
	}
	c, err := ReadCatalog(ctx, store, nil)
	if err != nil || len(c.Entries) != 2 || !errors.Is(c.Damage, ErrVersion) {
		t.Fatalf("got %+v, %v", c, err)
	}
	if _, err := c.Resolve(terms.Query{Name: "vol0"}); !errors.Is(err, ErrVersion) {
		t.Errorf("a name that the unreadable volume may have now: got %v", err)
	}
	if _, err := c.Resolve(terms.Query{Name: volumeID.String()}); err != nil {
		t.Errorf("an id: %v", err)
	}
	if err := c.CheckVersions(ctx, removed); !errors.Is(err, ErrVersion) {
		t.Errorf("deleting backups that the unreadable volume may need: got %v", err)
	}
}

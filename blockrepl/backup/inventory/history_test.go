package inventory

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
)

// Every later version must read these archives. In both, db went to a second site and back, and web was removed and
// restored. Release 0.4.0 wrote sites040.txt, which therefore has no terms. The fixtures omit the volumes' content.
func TestStoredTermsAreReadAndOlderOnesDerived(t *testing.T) {
	for file, questions := range map[string][]struct{ name, at, want string }{
		"sites040.txt": {{"db", "05:03:29", "d28afda2"}, {"db", "05:03:33", "7d572829"}, {"db", "05:03:42", "d28afda2"}, {"web", "05:03:52", "d276e55d"}, {"web", "05:04:03", "a9e1fbe8"}},
		"terms1.txt": {{"db", "05:04:15", "bed2e23c"}, {"db", "05:04:20", "45428eed"}, {"db", "05:04:25", "bed2e23c"}, {"web", "05:04:36", "c16bcbef"}, {"web", "05:04:56", "a19777ad"},
			{"bed2e23c", "05:04:20", "bed2e23c"}, {"bed2e23c", "05:04:22", "45428eed"}},
	} {
		c, err := ReadCatalog(t.Context(), storetest.LoadFixture(t, "testdata/"+file), nil)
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

package archive_test

import (
	"bytes"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Never change these texts. A manifest of 0.6.0 has no key listed_from, and must not gain an empty one.
func TestManifestIsReadAndStoredWithAndWithoutListedFrom(t *testing.T) {
	const kindManifest = 1
	const common = `{"version":1,"volume":"01020300-0000-0000-0000-000000000000","cluster":"lab","name":"db","size_bytes":1024,"server":"a",` +
		`"written":"2001-09-09T01:46:40Z","lines":[{"from":{"number":2,"sum":"00000000000000ab","time":"2001-09-09T01:46:40Z"},` +
		`"to":{"number":3,"sum":"00000000000000cd","time":"2001-09-09T01:46:41Z"}}],"epochs":[{"epoch":"7.a","first":1,"sum":"255"}]`
	for text, want := range map[string]record.Epoch{
		common + `}`:                     {},
		common + `,"listed_from":"7.a"}`: {Counter: 7, Server: record.MustServerID("a")},
	} {
		a := &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}
		stored := a.Key.Seal(kindManifest, a.ManifestName(), record.CodecNone, []byte(text), len(text))
		if err := a.Store.Put(t.Context(), a.ManifestName(), stored, false); err != nil {
			t.Fatal(err)
		}
		h, err := a.Manifest(t.Context())
		if err != nil || h.Listed != want {
			t.Fatalf("%s\nis read as %+v, %v", text, h, err)
		}
		if again, err := a.SealManifest(h); err != nil || !bytes.Equal(again, stored) {
			t.Errorf("%s\nis stored again as %q, %v", text, again, err)
		}
	}
}

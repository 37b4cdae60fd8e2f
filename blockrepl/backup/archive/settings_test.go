package archive_test

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

func TestFragmentOfVersion1IsRead(t *testing.T) {
	const name = "settings/9586f59c23d2e8b2-0000000000000001-0000000000000002-0000000000000000-0000000000000003"
	golden, err := os.ReadFile("testdata/fragment-1.bin")
	if err != nil {
		t.Fatal(err)
	}
	s, err := objstore.Open("file://" + t.TempDir())
	if err == nil {
		err = s.Put(t.Context(), name, golden, true)
	}
	if err != nil {
		t.Fatal(err)
	}
	list, err := archive.ListFragments(t.Context(), s)
	want := archive.Series{Cluster: archive.Key(nil).Tag("lab"), Kind: archive.FragmentOfSettings, Writer: 2}
	if err != nil || len(list) != 1 || list[0].Series != want {
		t.Fatalf("got %+v, %v", list, err)
	}
	if content, err := list[0].Read(t.Context(), s, nil); err != nil || string(content) != "{}" {
		t.Errorf("got %q, %v", content, err)
	}
}

func TestFragmentsOfATrailAreBoundedAndSettingsStay(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }
	fragment := func(kind archive.FragmentKind, n int, bytes int64) archive.Fragment {
		return archive.Fragment{Series: archive.Series{Kind: kind}, After: day(n - 1).UnixMicro(), Last: day(n).UnixMicro(), Bytes: bytes, Stored: day(n)}
	}
	stay := []archive.Fragment{fragment(archive.FragmentOfSettings, 1, 1), fragment(archive.FragmentOfChanges, 100, 1), fragment(archive.FragmentOfRefusals, 400, 1<<30)}
	all := append([]archive.Fragment{fragment(archive.FragmentOfChanges, 2, 1), fragment(archive.FragmentOfRefusals, 399, 1)}, stay...)
	for _, now := range []time.Time{day(400), day(9000)} { // the second clock is wrong
		if got, _ := archive.SplitFragments(all, now); !slices.Equal(got, stay) {
			t.Errorf("at %v: got %+v", now, got)
		}
	}
}

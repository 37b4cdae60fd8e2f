package config

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

func TestKeysThatPlaceTheLogsOfADisk(t *testing.T) {
	for keys, want := range map[string]string{
		"path = '/d'\njournal = '/fast/'":                     "<nil>",
		"path = '/d'\njournal = 'fast'":                       "must be absolute",
		"path = '/d'\njournal = '/var/lib/blockrepl/journal'": "keeps its own files there",
		"path = '/d'\nstore = 'ssd'":                          "only a thin pool",
		"pool = 'vg/thin'\nstore = 'ssd'":                     "<nil>",
		"pool = 'vg/thin'\nstore = 'data'":                    "<nil>",
		"pool = 'vg/thin'\nstore = 'd'":                       "table with a path",
		"pool = 'vg/thin'\njournal = '/fast'":                 "no journal of its own",
	} {
		c := Default()
		p := problems{c.Parse("[[disk]]\nname = 'd'\n" + keys + "\n[[disk]]\nname = 'ssd'\npath = '/ssd'")}
		c.checkDisks(&p)
		if got := fmt.Sprint(errors.Join(p...)); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", keys, got, want)
		}
	}
}

func TestUnitMustAllowTheJournalOfADisk(t *testing.T) {
	got := unitNotes([]disks.Config{{Name: "a", Path: DisksDir + "/a", Journal: DisksDir + "/fast"}, {Name: "b", Path: DisksDir + "/b", Journal: "/mnt/fast"}})
	if len(got) != 1 || !strings.Contains(got[0], "ReadWritePaths=-/mnt/fast") {
		t.Errorf("got %q, want a note about /mnt/fast", got)
	}
}

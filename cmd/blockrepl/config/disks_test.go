package config

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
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

func TestDiskThatHoldsOnlyALogNeedsItsTable(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	j, err := journal.Open(journal.Options{Dir: t.TempDir()})
	check(err)
	defer j.Close()
	anchor, err := j.Log(record.VolumeID{1})
	check(err)
	pending, err := anchor.Write(journal.Batch{Meta: []journal.MetaOp{datadir.HomeOp(&datadir.Home{Store: "1"})}})
	check(err)
	check(pending.Wait())
	known := []disks.Disk{{Config: disks.Config{Name: "empty"}, ID: "0"}, {Config: disks.Config{Name: "logs"}, ID: "1"}}
	for kept, want := range map[string]string{"logs": "<nil>", "empty": "blockrepl disk drain a/logs"} {
		c := Config{ID: "a", Disks: []Disk{{Name: kept, Path: "/d"}}}
		var p problems
		c.checkDisksOfLogs(known, []datadir.NamedLog{{Name: "v", Log: anchor}}, &p)
		if got := fmt.Sprint(errors.Join(p...)); !strings.HasSuffix(got, want) {
			t.Errorf("with the table of %s: got %s, want %s", kept, got, want)
		}
	}
}

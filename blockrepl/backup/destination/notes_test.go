package destination

import (
	"fmt"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestNotesNameServersThatBackUpDifferently(t *testing.T) {
	setting := &backupmeta.Archive{Version: 2, Values: map[string]string{"url": "file:///a"}, Address: "file:///a", Fingerprint: "1"}
	none := new(backupmeta.Archive)
	table := func(address, fingerprint, keep string) client.ArchiveUse {
		values := allValues(setting)
		values["url"] = "spelled otherwise"
		values["keep"] = keep
		return client.ArchiveUse{Source: client.ArchiveFromFile, Archive: address, Fingerprint: fingerprint, Values: values}
	}
	same := table("file:///a", "1", "0s")
	broken := client.ArchiveUse{Source: client.ArchiveFromCluster, Version: 2, Problem: "no key"}
	door := broken
	door.Door = true
	nowhere := client.ArchiveUse{Source: client.ArchiveFromNowhere}
	for name, c := range map[string]struct {
		setting *backupmeta.Archive
		uses    []client.ArchiveUse
		want    string // the servers of each note, and whether the note is serious
	}{
		"an equal table, a door, a silent server": {setting, []client.ArchiveUse{same, door, {Source: client.ArchiveUnknown}}, ""},
		"one cause is one note":                   {setting, []client.ArchiveUse{broken, same, broken}, "[a c] true"},
		"a server that lags":                      {setting, []client.ArchiveUse{nowhere}, "[a] true"},
		"the caller lags":                         {setting, []client.ArchiveUse{{Source: client.ArchiveFromNowhere, Version: 3}}, ""},
		"tables that differ from the setting":     {setting, []client.ArchiveUse{table("file:///b", "1", "0s"), table("file:///a", "", "0s"), table("file:///a", "1", "1h")}, "[a] true [b] true [c] false"},
		"no archive at all":                       {none, []client.ArchiveUse{nowhere, nowhere}, ""},
		"equal tables":                            {none, []client.ArchiveUse{same, same}, ""},
		"tables that differ from each other":      {none, []client.ArchiveUse{nowhere, same, table("file:///a", "2", "0s")}, "[a] false [c] false"},
	} {
		for i := range c.uses {
			c.uses[i].Server = string(rune('a' + i))
		}
		var got []string
		for _, n := range Notes(c.setting, c.uses) {
			got = append(got, fmt.Sprint(n.Servers, " ", n.Serious))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestConsequencesKnowPruneAndLock(t *testing.T) {
	setting := func(words string) *backupmeta.Archive {
		s := &backupmeta.Archive{Version: 2, Values: map[string]string{"url": "s3://b/p"}, Address: "s3://b/p"}
		for word := range strings.FieldsSeq(words) {
			key, value, _ := strings.Cut(word, "=")
			s.Values[key] = value
		}
		return s
	}
	for _, c := range []struct{ was, next, says string }{
		{"", "keep=720h prune=elsewhere", ""},
		{"keep=720h prune=elsewhere", "keep=720h", "this deletes the backups"},
		{"", "lock=24h", "nobody can shorten"},
		{"lock=24h", "lock=48h", "nobody can shorten"},
		{"lock=24h lock_mode=governance", "lock=24h", "nobody can shorten"},
		{"", "lock=24h lock_mode=governance", ""},
		{"lock=24h", "lock=24h every=1m", ""},
		{"lock=24h", "lock=24h lock_mode=governance", "bypass"},
		{"lock=48h", "lock=24h", "for only 24h"},
		{"lock=24h", "", "no longer extended"},
	} {
		got := strings.Join(consequences(setting(c.was), setting(c.next), true), "; ")
		if (got == "") != (c.says == "") || !strings.Contains(got, c.says) {
			t.Errorf("from %q to %q: got %q, want %q", c.was, c.next, got, c.says)
		}
	}
}

func TestTimeThatMayMeanMonthsIsRefused(t *testing.T) {
	for _, key := range []string{"keep", "keep_removed", "lock"} {
		if err := checkRequest(&client.SetArchiveRequest{Values: map[string]string{key: "3m"}}); err == nil || !strings.Contains(err.Error(), "3min or 3mo") {
			t.Errorf("%s=3m: got %v", key, err)
		}
		settings, _ := uploader.ParseSettings(map[string]string{key: "3min"})
		if err := checkRequest(&client.SetArchiveRequest{Values: settings.Values()}); err != nil {
			t.Errorf("the standard spelling of %s=3min: %v", key, err)
		}
	}
}

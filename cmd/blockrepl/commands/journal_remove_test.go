package commands

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/journaltool"
)

func TestJournalRemoveForgetsARetiredVolume(t *testing.T) {
	data, uuid := cmdtest.TwoVolumes(t)
	conf := filepath.Join(t.TempDir(), "blockrepl.toml")
	config := func(volumes ...string) {
		t.Helper()
		text := fmt.Sprintf("cluster = \"lab\"\nid = \"a\"\ndata = %q\n", data)
		for _, v := range volumes {
			text += fmt.Sprintf("[[volume]]\nname = %q\nsize = \"1MiB\"\n", v)
		}
		if err := os.WriteFile(conf, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	try := func(code int, want string, args ...string) {
		t.Helper()
		got, out, errs := runHere(t, append([]string{"journal"}, args...)...)
		if got != code || !strings.Contains(out+errs, want) {
			t.Errorf("%v: exit %d, want %d and %q: %s%s", args, got, code, want, out, errs)
		}
	}
	config("vol0", "vol1")
	try(term.ExitRefused, "take it out of the files", "remove", data, "vol0", "--config", conf)
	config("vol1")
	created := datadir.Entry{Name: "vol0", State: datadir.EntryLiving}
	if err := created.UUID.UnmarshalText([]byte(uuid)); err != nil {
		t.Fatal(err)
	}
	catalog := datadir.OpenCatalog(data, datadir.OSFiles{})
	if err := catalog.Put(created); err != nil {
		t.Fatal(err)
	}
	try(term.ExitRefused, "blockrepl volume remove vol0", "remove", data, "vol0", "--config", conf)
	if err := catalog.Drop(created.UUID); err != nil {
		t.Fatal(err)
	}
	try(term.ExitOK, "would remove vol0 ("+uuid+") from the journal: its saved state, records 1 to", "remove", data, "vol0", "--config", conf, "--dry-run")
	try(term.ExitOK, "vol0", "list", data)
	try(term.ExitError, `no volume "vol2"`, "remove", data, "vol2", "--config", conf)
	try(term.ExitUsage, "DATA and VOLUME", "remove", data)
	try(term.ExitOK, "its image is still there: "+filepath.Join(data, "images", "vol0.img"), "remove", data, uuid, "--config", conf)
	try(term.ExitError, `no volume "vol0"`, "remove", data, "vol0", "--config", conf)
	try(term.ExitOK, "vol1: records 1 to", "verify", data)
	if _, out, _ := runHere(t, "journal", "list", data); strings.Contains(out, "vol0") || strings.Contains(out, uuid) {
		t.Errorf("it is still there: %s", out)
	}
}

func TestJournalRemoveListsOnlyWhatWasThere(t *testing.T) {
	r := journaltool.RemoveReport{JournalInfo: client.JournalInfo{Volume: "vol0", UUID: "1a2b", First: 8, Last: 7, Quarantines: make([]client.QuarantineStatus, 1)}, Removed: true}
	var got strings.Builder
	printRemoval(&got, &r)
	want := "removed vol0 (1a2b) from the journal: its saved state, 1 quarantine\n"
	if got.String() != want {
		t.Errorf("got %q, want %q", got.String(), want)
	}
}

// A damaged log can be removed as long as its name is readable.
func TestJournalRemoveOfADamagedVolume(t *testing.T) {
	data, uuid := cmdtest.TwoVolumes(t)
	cmdtest.CorruptKey(t, data, uuid, 'l', "")
	code, out, errs := runHere(t, "journal", "remove", data, "vol0", "--json")
	if code != term.ExitOK || !strings.Contains(out, `"removed": true`) || !strings.Contains(out, `"damage": "`) {
		t.Errorf("exit %d: %s%s", code, out, errs)
	}
	data, uuid = cmdtest.TwoVolumes(t)
	cmdtest.CorruptKey(t, data, uuid, 'm', "hard")
	if code, out, errs := runHere(t, "journal", "remove", data, uuid); code != term.ExitError || !strings.Contains(errs, "the name of its volume is damaged") {
		t.Errorf("a volume without a name: exit %d: %s%s", code, out, errs)
	}
}

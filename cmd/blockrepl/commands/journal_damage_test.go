package commands

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
)

// Damage to one volume's log used to make a stopped server's whole journal unreadable.
func TestJournalOfAStoppedServerShowsIntactRecords(t *testing.T) {
	data, uuid := cmdtest.TwoVolumes(t)
	cmdtest.CorruptKey(t, data, uuid, 'l', "")
	checkDamaged(t, data, "vol0", "sets aside what is damaged")
	// Not even the name is known any more.
	cmdtest.CorruptKey(t, data, uuid, 'm', "hard")
	checkDamaged(t, data, uuid, "starts without this volume")
}

// checkDamaged uses the journal commands where the log called name is damaged, and vol1
// is not.
func checkDamaged(t *testing.T, data, name, next string) {
	t.Helper()
	for _, tt := range []struct {
		args []string
		code int
		want []string
	}{
		{[]string{"list", data}, term.ExitUnhealthy, []string{name, "DAMAGED: ", "state is corrupt", next, "vol1", " 1 "}},
		{[]string{"list", data, "--json"}, term.ExitUnhealthy, []string{`"volume": "` + name, `"damage": "`, `"volume": "vol1"`}},
		{[]string{"show", data, "vol1"}, term.ExitOK, []string{"epoch"}},
		{[]string{"show", data, name}, term.ExitUnhealthy, []string{"state is corrupt", next}},
		{[]string{"show", data, name, "--quarantine", "q"}, term.ExitError, []string{"there are: none"}},
		{[]string{"verify", data}, term.ExitUnhealthy, []string{name + ": records are not known", "1 DAMAGED", "state is corrupt", "vol1: records 1 to", ": good"}},
		{[]string{"verify", data, "vol1"}, term.ExitOK, []string{"vol1: records 1 to", ": good"}},
		{[]string{"dump", data, name, "--output", filepath.Join(t.TempDir(), "none")}, term.ExitUnhealthy, []string{"state is corrupt"}},
	} {
		code, out, errs := runHere(t, append([]string{"journal"}, tt.args...)...)
		if code != tt.code {
			t.Errorf("%v: exit %d, want %d: %s%s", tt.args, code, tt.code, out, errs)
		}
		for _, want := range tt.want {
			if !strings.Contains(out+errs, want) {
				t.Errorf("%v: lacks %q: %s%s", tt.args, want, out, errs)
			}
		}
	}
}

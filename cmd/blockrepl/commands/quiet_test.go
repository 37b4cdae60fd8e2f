package commands

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Cron mails whatever a job writes to standard error.
func TestSuccessLeavesStandardErrorEmptyWithoutATerminal(t *testing.T) {
	var polls atomic.Int32
	addr := adminServer(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(client.ServerHeader, "e")
		var report client.MoveReport
		if polls.Add(1) <= 2 {
			report.Moves = []client.CopyMove{{State: client.MoveRunning}}
		}
		answering(report)(w, r)
	})
	for _, args := range []string{"server drain c", "volume resize vol0 1GiB", "volume resize vol0 1GiB --json"} {
		code, out, errs := runHere(t, append(strings.Fields(args), "--admin", addr)...)
		if code != term.ExitOK || errs != "" || strings.Contains(out, "carried") || strings.Contains(out, "to go") {
			t.Errorf("%s: exit %d, output %q, errors %q", args, code, out, errs)
		}
	}
}

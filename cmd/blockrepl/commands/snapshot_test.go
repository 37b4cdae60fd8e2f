package commands

import (
	"encoding/json"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestSnapshotRemoveSparesAHeldOneOnAnOlderServer(t *testing.T) {
	var removed atomic.Int32
	addr := adminServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			answering(client.BookmarkList{Bookmarks: []client.Bookmark{{Name: "held", Held: true}, {Name: "plain"}}})(w, r)
			return
		}
		var q client.BookmarkRequest
		if err := json.NewDecoder(r.Body).Decode(&q); err != nil || q.UnlessHeld {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusBadRequest)
			_ = json.NewEncoder(w).Encode(client.CommandError{Code: client.CodeBadRequest, Text: "unknown field"})
			return
		}
		if !q.DryRun {
			removed.Add(1)
		}
		answering(client.BookmarkReport{Bookmark: client.Bookmark{Name: q.Name, Held: q.Name == "held"}})(w, r)
	})
	code, _, errs := runHere(t, "snapshot", "remove", "db@held", "--admin", addr)
	if code != term.ExitRefused || removed.Load() != 0 || !strings.Contains(errs, "blockrepl snapshot release db@held") {
		t.Errorf("a held one: exit %d, %d removals, %q", code, removed.Load(), errs)
	}
	if code, _, errs := runHere(t, "snapshot", "remove", "db@plain", "--admin", addr); code != term.ExitOK || removed.Load() != 1 {
		t.Errorf("another: exit %d, %d removals, %q", code, removed.Load(), errs)
	}
}

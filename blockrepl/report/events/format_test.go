package events

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

func TestFormatOfAnEventsTeamIsStable(t *testing.T) {
	fixture, err := os.ReadFile("testdata/events-team")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "events"), fixture, 0o600); err != nil {
		t.Fatal(err)
	}
	l := open(dir, datadir.OSFiles{}, new(bytes.Buffer))
	l.Close()
	if len(l.kept) != 2 {
		t.Fatalf("got %d events, want 2", len(l.kept))
	}
	for i, team := range []string{"shop", ""} {
		e := l.kept[i]
		if again, err := json.Marshal(e); err != nil || e.Team != team || !bytes.Equal(again, e.line) {
			t.Errorf("%s is read with the team %q, and written as %s, %v", e.line, e.Team, again, err)
		}
	}
}

package datadir

import (
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestJoinedServerListFormatIsStable reads the file of the first version that had one.
func TestJoinedServerListFormatIsStable(t *testing.T) {
	want := []Joined{{ID: record.MustServerID("d"), Addr: "10.0.0.4:10810", Change: 1}, {ID: record.MustServerID("e"), Addr: "host-e:1", Change: 3, Left: true}}
	if got, err := LoadJoined("testdata", OSFiles{}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, %v\nwant %+v", got, err, want)
	}
}

func TestDamagedJoinedServerListIsReported(t *testing.T) {
	if got, err := LoadJoined("/none", memFiles{vfs.NewMem()}); err != nil || got != nil {
		t.Errorf("a new data directory has %v, %v", got, err)
	}
	text, err := os.ReadFile(JoinedFile("testdata"))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for _, damage := range [][2]string{{"10.0.0.4", "10.0.0.5"}, {"{", ""}} {
		if err := os.WriteFile(JoinedFile(dir), []byte(strings.Replace(string(text), damage[0], damage[1], 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := LoadJoined(dir, OSFiles{}); !errors.Is(err, ErrJoined) || got != nil {
			t.Errorf("with %q for %q: %v, %v", damage[1], damage[0], got, err)
		}
	}
}

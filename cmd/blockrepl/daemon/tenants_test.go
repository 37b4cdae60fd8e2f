package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/front/door"
)

// The file is from an earlier boot, and its pid is another process's by now.
func TestClientOfAnEarlierBootIsReleased(t *testing.T) {
	data := t.TempDir()
	text, err := os.ReadFile("testdata/clients-v1.json")
	if err := errors.Join(err, os.WriteFile(filepath.Join(data, "clients"), text, 0o600)); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		attempts := make(chan door.Request, 3)
		release := func(_ context.Context, r door.Request) error {
			if attempts <- r; len(attempts) == 1 {
				return errors.New("no master")
			}
			return nil
		}
		for range 2 { // the second start finds nobody
			if _, err := openTenants(t.Context(), data, release, slog.New(slog.DiscardHandler)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
		}
		if len(attempts) != 2 {
			t.Fatalf("got %d attempts, want 2", len(attempts))
		}
		if r := <-attempts; r.Identity != "vm1" || r.Export.Token != 16777300 || r.ID.String() != "21eea010-2fc8-6087-7ffc-f40b73d99806" {
			t.Errorf("released %+v", r)
		}
	})
}

func TestStoredClientOfABackupKeepsItsMoment(t *testing.T) {
	var file tenantsFile
	text, err := os.ReadFile("testdata/clients-v1-backup.json")
	if err := errors.Join(err, json.Unmarshal(text, &file)); err != nil {
		t.Fatal(err)
	}
	const want = "vol0?backup&at=21eea010-2fc8-6087-7ffc-f40b73d99806~17~42"
	if c := file.Tenants[0]; boundName(c.Export, c) != want || !c.Reads {
		t.Errorf("got %+v, want a reader of %s", c, want)
	}
}

func TestUnreadableListOfClientsIsRefused(t *testing.T) {
	for _, text := range []string{"", `{"version":2}`, `{"version":1,"clients":[null]}`} {
		data := t.TempDir()
		if err := os.WriteFile(filepath.Join(data, "clients"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := openTenants(t.Context(), data, nil, slog.New(slog.DiscardHandler)); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

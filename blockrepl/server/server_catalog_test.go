package server_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// It was shown under its first name, which no other volume could then take on that server.
func TestVolumeWithADamagedFileHasItsNameFromTheDirectory(t *testing.T) {
	c := newCluster(t, 1, nil)
	c.Start(0)
	first := client.CreateRequest{SizeBytes: 1 << 20}
	made, err := c.Operator(0).Create(t.Context(), "old", first)
	c.Must(made, err)
	c.Must(c.Operator(0).Rename(t.Context(), "old", client.RenameRequest{To: "new"}))
	c.Stop(0, true)
	if err := os.WriteFile(filepath.Join(c.Options(0).DataDir, "volumes", made.UUID+".json"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Start(0)
	if got := c.Servers[0].Storage().UnservedNames(); !slices.Equal(got, []string{"new"}) {
		t.Errorf("got %q, want new", got)
	}
}

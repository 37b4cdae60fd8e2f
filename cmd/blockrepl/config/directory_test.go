package config

import (
	"fmt"
	"os"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
)

// The format's fixture has the retired server b and the volume v.
func TestRetiredServersSectionMayBeDeleted(t *testing.T) {
	stored, err := os.ReadFile("../../../blockrepl/cluster/dirsync/testdata/format1")
	if err != nil {
		t.Fatal(err)
	}
	for _, members := range []string{"", `servers = ["a", "b", "c"]`} {
		data := t.TempDir()
		text := fmt.Sprintf(`cluster = "lab"
id = "a"
data = %q
server = [{id = "a", addr = "127.0.0.1:1"}, {id = "c", addr = "127.0.0.1:3"}]
[[volume]]
name = "v"
size = "1MiB"
on_degraded = "majority"
%s`, data, members)
		cfg, err := parsed(t, text)
		if err != nil {
			t.Fatal(err)
		}
		if len(cfg.Check()) == 0 {
			t.Errorf("with %q: a new server accepts the file", members)
		}
		if err := os.WriteFile(dirsync.Path(data), stored, 0o600); err != nil {
			t.Fatal(err)
		}
		if p := cfg.Check(); len(p) > 0 {
			t.Errorf("with %q: %v", members, p)
		}
	}
}

package attach

import (
	"os"
	"path/filepath"
	"testing"
)

func TestShutdownAbortsOnlyTheSharesOfContainers(t *testing.T) {
	sys := t.TempDir()
	want := map[string]string{"0:51": "1", "0:52": ""}
	for number := range want {
		if err := os.MkdirAll(filepath.Join(sys, "fs/nfs", number), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(sys, "fs/nfs", number, "shutdown"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := &stack{nbdDevice: nbdDevice{sys: filepath.Join(sys, "block")}}
	s.abortShares([]string{"0:50", "0:51"}) // the first is unmounted already
	for number, text := range want {
		if got := readTrimmed(filepath.Join(sys, "fs/nfs", number, "shutdown")); got != text {
			t.Errorf("%s: got %q, want %q", number, got, text)
		}
	}
}

package commands

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestSystemdIsAskedUntilItSaysWhetherTheHostShutsDown(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	if stopping, err := shuttingDown(t.Context()); stopping || err != nil {
		t.Errorf("without systemctl: got %t, %v", stopping, err)
	}
	// The first call prints nothing, and the second prints "unknown".
	script := `#!/bin/sh
		if [ ! -e "$0.1" ]; then : >"$0.1"; elif [ ! -e "$0.2" ]; then echo unknown; : >"$0.2"; else echo stopping; fi; exit 1`
	if err := os.WriteFile(filepath.Join(dir, "systemctl"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	if stopping, err := shuttingDown(t.Context()); !stopping || err != nil {
		t.Errorf("at a shutdown: got %t, %v", stopping, err)
	}
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if stopping, err := shuttingDown(expired); stopping || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("without an answer in time: got %t, %v", stopping, err)
	}
}

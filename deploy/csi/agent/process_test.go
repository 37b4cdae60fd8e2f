package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestServerStartsWithOnlyTheCapabilityOfAnIOFlusher(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can start the server as another user")
	}
	dir := t.TempDir()
	o := &options{program: filepath.Join(dir, "server"), user: 65532}
	if err := os.WriteFile(o.program, []byte("#!/bin/sh\ngrep CapPrm /proc/self/status\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{o.program, dir, filepath.Dir(dir)} {
		if err := os.Chmod(path, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	want := "CapPrm:\t0000000000000000\n"
	if held, _ := unix.PrctlRetInt(unix.PR_CAPBSET_READ, unix.CAP_SYS_RESOURCE, 0, 0, 0); held == 1 {
		want = "CapPrm:\t0000000001000000\n"
	}
	var got strings.Builder
	if err := new(process).serve(t.Context(), o, &got); err != nil || got.String() != want {
		t.Errorf("got %q and %v, want %q", got.String(), err, want)
	}
}

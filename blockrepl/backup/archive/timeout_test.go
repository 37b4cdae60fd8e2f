package archive

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// Bug: each opened store had its own count, so a caller that opened the store again and again piled up threads.
func TestStoresOfOneDirectoryShareTheBoundOnHungCalls(t *testing.T) {
	dir := t.TempDir()
	pipe := filepath.Join(dir, "x") // opening it blocks like a dead NFS server
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // ends the calls
		if f, err := os.OpenFile(pipe, os.O_RDWR, 0); err == nil {
			f.Close()
		}
	})
	for range 100 * stuckMax { // on a loaded machine, some calls time out before they begin
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
		_, err := open(t, "file://"+dir).Get(ctx, "x", 10)
		cancel()
		if errors.Is(err, ErrSilent) {
			if _, err := open(t, "file://"+t.TempDir()).Get(t.Context(), "x", 10); !errors.Is(err, ErrMissing) {
				t.Errorf("another directory: got %v, want ErrMissing", err)
			}
			return
		}
	}
	t.Errorf("%d calls hang, and the next one still begins", 100*stuckMax)
}

func TestCallsBeyondTheBoundWaitForTheirTurn(t *testing.T) {
	path := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var all sync.WaitGroup
		for range 3 * stuckMax {
			all.Go(func() {
				if _, err := run(t.Context(), path, func(keepalive) (int, error) { time.Sleep(time.Second); return 0, nil }); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if time.Since(began) != 3*time.Second {
			t.Errorf("the calls took %v, want 3s", time.Since(began))
		}
	})
}

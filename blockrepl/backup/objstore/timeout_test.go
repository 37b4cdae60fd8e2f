package objstore_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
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
	for range 100 * objstore.StuckMax { // on a loaded machine, some calls time out before they begin
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
		_, err := storetest.Open(t, "file://"+dir).Get(ctx, "x", 10)
		cancel()
		if errors.Is(err, objstore.ErrSilent) {
			if _, err := storetest.Open(t, "file://"+t.TempDir()).Get(t.Context(), "x", 10); !errors.Is(err, objstore.ErrMissing) {
				t.Errorf("another directory: got %v, want ErrMissing", err)
			}
			return
		}
	}
	t.Errorf("%d calls hang, and the next one still begins", 100*objstore.StuckMax)
}

// A hung call times out.
func TestHungCallsTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := t.TempDir()
		free := make(chan struct{})
		hang := func(objstore.Keepalive) (int, error) {
			<-free
			return 1, nil
		}
		for range objstore.StuckMax {
			began := time.Now()
			if _, err := objstore.Run(t.Context(), path, hang); !errors.Is(err, objstore.ErrSilent) || time.Since(began) != objstore.SilentMax {
				t.Fatalf("%v after %v", err, time.Since(began))
			}
		}
		began := time.Now()
		if _, err := objstore.Run(t.Context(), path, hang); !errors.Is(err, objstore.ErrSilent) || time.Since(began) != 0 {
			t.Errorf("with %d that hang: %v after %v", objstore.StuckMax, err, time.Since(began))
		}
		close(free)
		synctest.Wait()
		if n, err := objstore.Run(t.Context(), path, hang); n != 1 || err != nil {
			t.Errorf("once they have ended: %d %v", n, err)
		}
	})
	// Opening a FIFO blocks like a dead NFS server.
	dir := t.TempDir()
	if err := syscall.Mkfifo(filepath.Join(dir, "x"), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := storetest.Open(t, "file://"+dir).Get(ctx, "x", 10); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("get: %v", err)
	}
}

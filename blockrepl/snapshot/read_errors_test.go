package snapshot

import (
	"bytes"
	"errors"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// Bug: a compaction replaced the old contents that it could not read for a moment, and the snapshot stayed damaged.
func TestOldContentsOutliveReadErrorsThatPass(t *testing.T) {
	var failing atomic.Int64 // the reads that succeed before all fail, plus one; 0 if none fails
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && (failing.Load() == 1 || failing.Load() > 1 && failing.Add(-1) == 0) {
			return syscall.EIO
		}
		return nil
	}))
	r := newRigOn(t, image.Options{Path: filepath.Join(t.TempDir(), "image"), Size: 1 << 20, Create: true}, fs, scratch)
	r.writeNoise(0, 1<<20)
	r.write(0, 4096, 1)
	r.take("a")
	r.writeNoise(0, 1<<20)
	for reads := range int64(12) {
		failing.Store(reads + 1)
		_ = r.storeAllAgain(t.Context(), append(r.Snapshots(), present))
		failing.Store(0)
		if _, err := r.content(r.Snapshots()[0]); err != nil {
			t.Fatalf("with errors after %d reads: %v", reads, err)
		}
		for next, err := record.Seq(1), error(nil); next != 0; {
			if next, err = r.Check(next); err != nil {
				t.Fatal(err)
			}
		}
		if r.Snapshots()[0].Damaged {
			t.Fatalf("with errors after %d reads, the snapshot counts as damaged after a clean check", reads)
		}
	}

	v, err := r.Look(r.Snapshots()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	failing.Store(1)
	recs, err := v.Records(nil, record.Extent{Hi: 4096})
	failing.Store(0)
	if err != nil || !errors.Is(v.CheckLost(recs), syscall.EIO) {
		t.Errorf("a block that the disk could not read may be given up: %v", err)
	}
}

// Bug: one failed read at a start deleted all snapshots of the copy.
func TestSnapshotsOutliveAReadErrorAtTheStart(t *testing.T) {
	var failing atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && failing.Load() {
			return syscall.EIO
		}
		return nil
	}))
	r := newRigOn(t, image.Options{Path: filepath.Join(t.TempDir(), "image"), Size: 4 << 20, Create: true}, fs, scratch)
	want := r.writeNoise(0, 4<<20)
	r.take("a")
	for i := range int64(400) {
		r.write(i*8192, 4096, 1)
	}
	r.Close()
	r.Store = New(r.o)
	failing.Store(true)
	if err := r.Load(r.log, r.seq, 0, ""); !errors.Is(err, syscall.EIO) {
		t.Fatalf("the start returns %v, want the read error", err)
	}
	failing.Store(false)
	r.restart()
	if got, err := r.content(r.Snapshots()[0]); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the snapshot has other content, or fails: %v", err)
	}
}

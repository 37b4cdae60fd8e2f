package snapshot

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

func runOrSkip(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Skipf("needs %s: %v: %s", name, err, out)
	}
}

// mountXFS mounts the file system in a file, if this machine permits it.
func mountXFS(t *testing.T, disk string) string {
	t.Helper()
	dir := t.TempDir()
	runOrSkip(t, "mount", "-o", "loop,nouuid", disk, dir)
	t.Cleanup(func() {
		if out, err := exec.Command("umount", dir).CombinedOutput(); err != nil {
			t.Errorf("umount: %v: %s", err, out)
		}
	})
	return dir
}

// restartIn restarts the store with the old contents of a journal in dir. The caller closes that journal.
func (r *rig) restartIn(dir string) *journal.Journal {
	r.t.Helper()
	j, err := journal.Open(journal.Options{Dir: filepath.Join(dir, "journal"), ReserveBytes: -1, MemTableBytes: 4 << 20})
	if err != nil {
		r.t.Fatal(err)
	}
	if r.log, err = j.Log(record.VolumeID{9}); err != nil {
		r.t.Fatal(err)
	}
	r.o.Log = func() (*journal.Log, error) { return r.log, nil }
	r.restart()
	return j
}

func TestReflinkedOldContentsAreNotCopiedAndOutliveAPowerCut(t *testing.T) {
	const size = listBytes + 2<<20 // so a list names the first contents, and only the journal's index names the last
	disk := filepath.Join(t.TempDir(), "disk")
	runOrSkip(t, "truncate", "-s", "320M", disk)
	runOrSkip(t, "mkfs.xfs", "-q", "-m", "reflink=1", disk)
	dir := mountXFS(t, disk)
	r := newRig(t, image.Options{Path: filepath.Join(dir, "image"), Size: size, Create: true, ReflinkFrom: dir})
	need, _ := r.img.SpaceNeed()
	r.o.FileSystem = need.FileSystem
	defer r.restartIn(dir).Close()
	var want []byte
	for off := int64(0); off < size; off += 1 << 20 {
		want = append(want, r.writeNoise(off, 1<<20)...) // the image is not synced
	}
	r.take("a")

	data := bytes.Repeat([]byte{1}, 1<<20)
	payloads, err := os.Create(filepath.Join(dir, "payloads"))
	if err != nil {
		t.Fatal(err)
	}
	defer payloads.Close()
	if _, err := payloads.Write(data); err != nil {
		t.Fatal(err)
	}
	for off := int64(0); off < size; off += 1 << 20 {
		changes := []image.Change{{Kind: record.KindWrite, Off: off, Len: 1 << 20, Data: data}}
		wantShared := 0.0 // the image overwrites the first blocks in place
		if off > 0 {
			changes[0].From = &image.Origin{File: payloads}
			wantShared = 1
		}
		r.seq++
		err := r.Keep(r.seq, changes)
		shared := r.img.Shared(record.Extent{Lo: off, Hi: off + 1<<20})
		if err := errors.Join(err, r.img.Apply(changes)); err != nil || shared != wantShared {
			t.Fatalf("%.2f of the old contents at %d are shared, want %.0f: %v", shared, off, wantShared, err)
		}
	}
	check := func(when string) {
		t.Helper()
		if got, err := r.content(r.Snapshots()[0]); err != nil || !bytes.Equal(got, want) || r.Bytes() > size+size/50 {
			t.Errorf("%s the power cut, the snapshot takes %d bytes for %d, or differs: %v", when, r.Bytes(), size, err)
		}
	}
	runOrSkip(t, "cp", disk, disk+".cut") // the copy lacks all that the file system has only in memory
	check("before")
	defer r.restartIn(mountXFS(t, disk+".cut")).Close()
	check("after")
}

package snapshot

import (
	"archive/zip"
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

const releasedBytes = 64 << 10

// releasedStep is a record of the history in testdata/journal-0.4.0.zip: a snapshot, or else a write of noise.
type releasedStep struct {
	take   string
	off, n int
}

// The code of 0.4.0 has played this history with lists of at most three contents, and payload files from 8 KiB on. After
// taking c, it stored a as a layer over b. The file is never regenerated.
var releasedHistory = []releasedStep{
	{off: 0, n: 16 << 10}, {take: "a"}, {off: 512, n: 512}, {off: 40 << 10, n: 4096},
	{take: "b"}, {off: 0, n: 12 << 10}, {off: 48 << 10, n: 512},
	{take: "c"}, {off: 4096, n: 512}, {off: 56 << 10, n: 512},
}

func (s releasedStep) data() []byte {
	b := make([]byte, s.n)
	rand.NewChaCha8([32]byte{byte(s.off >> 9), byte(s.n >> 9)}).Read(b)
	return b
}

// unzipJournal returns a file system with the files of a zip archive in /journal.
func unzipJournal(t *testing.T, path string) vfs.FS {
	archive, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	mem := vfs.NewMem()
	if err := mem.MkdirAll("/journal", 0o700); err != nil {
		t.Fatal(err)
	}
	for _, entry := range archive.File {
		b, readErr := fs.ReadFile(archive, entry.Name)
		f, err := mem.Create("/journal/"+entry.Name, "test")
		if err == nil {
			_, err = f.Write(b)
			err = errors.Join(err, f.Close())
		}
		if err = errors.Join(readErr, err); err != nil {
			t.Fatal(err)
		}
	}
	return mem
}

func TestOldContentsOf040OpenWholeAndContinueInPackedFiles(t *testing.T) {
	o := image.Options{Path: filepath.Join(t.TempDir(), "image"), Size: releasedBytes, Create: true}
	r := newRigOn(t, o, unzipJournal(t, "testdata/journal-0.4.0.zip"), scratch)
	now, want := make([]byte, releasedBytes), map[string][]byte{}
	for _, s := range releasedHistory {
		copy(now[s.off:], s.data())
		if s.take != "" {
			want[s.take] = bytes.Clone(now)
		}
	}
	r.seq = record.Seq(len(releasedHistory))
	if err := r.img.Apply([]image.Change{{Kind: record.KindWrite, Len: releasedBytes, Data: now}}); err != nil {
		t.Fatal(err)
	}
	wantSnapshots := func(names string) {
		t.Helper()
		if r.restart(); r.names() != names {
			t.Fatalf("snapshots %q, want %q", r.names(), names)
		}
		for _, b := range r.Snapshots() {
			if got, err := r.content(b); err != nil || b.Damaged || !bytes.Equal(got, want[b.Name]) {
				t.Errorf("among %q, snapshot %+v differs: %v", names, b, err)
			}
		}
	}
	wantSnapshots("abc")
	want["d"] = r.writeNoise(0, releasedBytes)
	r.take("d")
	r.writeNoise(8192, 8192)
	wantSnapshots("abcd")
	r.remove("b")
	if err := r.storeAllAgain(t.Context(), r.snapshots.compactable()); err != nil {
		t.Fatal(err)
	}
	wantSnapshots("acd")
	for _, name := range []string{"a", "c", "d"} {
		r.remove(name)
	}
	if r.Bytes() != 0 {
		t.Errorf("%d bytes are kept for nothing", r.Bytes())
	}
}

package datadir

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/journal/record"
)

// afterCut returns the files after a power cut, which loses all unsynced data.
func afterCut(mem *vfs.MemFS) memFiles { return memFiles{mem.CrashClone(vfs.CrashCloneCfg{})} }

// memFiles is Files on pebble's file system in memory.
type memFiles struct{ fs vfs.FS }

func (f memFiles) MkdirAll(dir string) error {
	if err := f.fs.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for dir != "/" {
		dir = path.Dir(dir)
		if err := f.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}
func (f memFiles) Lock(path string) (io.Closer, error) { return f.fs.Lock(path) }
func (f memFiles) Create(path string) (File, error)    { return f.fs.Create(path, "test") }
func (f memFiles) Rename(from, to string) error        { return f.fs.Rename(from, to) }
func (f memFiles) Remove(path string) error            { return f.fs.Remove(path) }
func (f memFiles) List(dir string) ([]string, error)   { return f.fs.List(dir) }
func (f memFiles) Free(string) (int64, error)          { return 1 << 40, nil }
func (f memFiles) Open(path string) (File, error) {
	if _, err := f.fs.Stat(path); err != nil {
		return nil, err // OpenReadWrite would make it
	}
	return f.fs.OpenReadWrite(path, "test")
}
func (f memFiles) SyncDir(dir string) error {
	d, err := f.fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func TestSmallFileOutlivesAPowerCutOnceItIsWritten(t *testing.T) {
	mem := vfs.NewCrashableMem()
	files := memFiles{mem}
	if err := files.MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"new", "in its place"} {
		if err := atomicfile.Write(files, "/data/identity", []byte(text)); err != nil {
			t.Fatal(err)
		}
		if b, err := readFile(afterCut(mem), "/data/identity"); err != nil || string(b) != text {
			t.Errorf("a power cut leaves %q, %v; written was %q", b, err, text)
		}
	}
}

func TestWrittenHighWaterMarksOutliveAPowerCut(t *testing.T) {
	mem := vfs.NewCrashableMem()
	o := Options{Files: memFiles{mem}, Dir: "/data", Logger: slog.New(slog.DiscardHandler)}
	if err := o.Files.MkdirAll(o.Dir); err != nil {
		t.Fatal(err)
	}
	m, err := openHighWater(&o)
	if err != nil {
		t.Fatal(err)
	}
	defer m.close()
	if _, err := readFile(afterCut(mem), filepath.Join(o.Dir, "marks")); err != nil {
		t.Errorf("a power cut takes the file: %v", err)
	}
	vol := record.VolumeID{1}
	for seq := record.Seq(1); seq < 4; seq++ {
		m.Set(vol, HighWaterMark{Durable: record.Pos{Seq: seq, Sum: 7}}, false)
		if err := m.Write(); err != nil {
			t.Fatal(err)
		}
		left := o
		left.Files = afterCut(mem)
		again, err := openHighWater(&left)
		if err != nil {
			t.Fatal(err)
		}
		if k := again.Get(vol); k.Durable.Seq != seq {
			t.Errorf("a power cut leaves the mark of number %d, written was %d", k.Durable.Seq, seq)
		}
		if err := again.close(); err != nil {
			t.Fatal(err)
		}
	}
}

// Every bit of the saved state must be protected: most flips leave valid JSON with another meaning.
func TestFlippedBitInTheSmallStateIsFound(t *testing.T) {
	b := encodeMeta(keyHard, &saved.Hard{Promised: record.Epoch{Counter: 1234}, Checkpoint: 5678})
	for i := range 8 * len(b) {
		bad := bytes.Clone(b)
		bad[i/8] ^= 1 << (i % 8)
		if err := decodeMeta(keyHard, bad, &saved.Hard{}); !errors.Is(err, ErrState) {
			t.Fatalf("bit %d flipped: %v, want ErrState", i, err)
		}
	}
}

func TestFlippedBitInTheHighWaterFileIsFound(t *testing.T) {
	b := encodeHighWater(3, map[record.VolumeID]HighWaterMark{{1}: {Durable: record.Pos{Seq: 1234, Sum: 5678}}})
	for i := range 8 * len(b) {
		bad := bytes.Clone(b)
		bad[i/8] ^= 1 << (i % 8)
		if gen, byVol, ok := decodeHighWater(bad); ok {
			t.Fatalf("bit %d flipped: generation %d, %v", i, gen, byVol)
		}
	}
}

// A damaged identity that still reads as one made the server another incarnation, or
// gave it another's.
func TestFlippedBitInTheIdentityIsFound(t *testing.T) {
	mem := vfs.NewCrashableMem()
	o := Options{Files: memFiles{mem}, Dir: "/data", Cluster: "lab", Server: record.MustServerID("a"),
		Draw: func() record.Incarnation { return record.Incarnation(bytes.Repeat([]byte{0x11}, 16)) }, Wall: time.Now}
	if err := o.Files.MkdirAll(o.Dir); err != nil {
		t.Fatal(err)
	}
	if _, err := loadIdentity(&o); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(o.Dir, "identity")
	b, err := readFile(o.Files, path)
	if err != nil {
		t.Fatal(err)
	}
	bad := strings.Replace(string(b), "1111", "1121", 1)
	if err := atomicfile.Write(o.Files, path, []byte(bad)); err != nil || bad == string(b) {
		t.Fatalf("%s: %v", b, err)
	}
	if id, err := loadIdentity(&o); !errors.Is(err, ErrIdentity) {
		t.Errorf("incarnation %s: %v, want ErrIdentity", id.Incarnation, err)
	}
}

package staging

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// plainServer keeps drafts as files.
type plainServer struct{ Server }

func (s plainServer) Open(path string, key record.VolumeID, size int64, _ *image.Image) (*image.Image, bool, error) {
	img, err := s.OpenEmpty(path, key, size, 0)
	return img, false, err
}

func (plainServer) OpenEmpty(path string, _ record.VolumeID, size, _ int64) (*image.Image, error) {
	return image.Open(image.Options{Path: path, Size: size, Create: true})
}

func (plainServer) Move(from, to string) error    { return os.Rename(from, to) }
func (plainServer) Remove(path string) error      { return os.RemoveAll(path) }
func (plainServer) CheckSpace(*image.Image) error { return nil }
func (plainServer) Has(record.VolumeID) bool      { return false }

// fakeSnapshot is a Remote in memory.
type fakeSnapshot struct {
	content []byte
	old     bool // it cannot compare
	lost    bool // the server that reports zeroes is gone, and only the reads find another
	fetched int  // bytes
}

func (s *fakeSnapshot) Zeroes(_ context.Context, off, end int64) (int64, error) {
	if s.lost {
		return 0, errors.New("no link")
	}
	rest := s.content[off:end]
	return int64(len(rest) - len(bytes.TrimLeft(rest, "\x00"))), nil
}

func (s *fakeSnapshot) Differing(_ context.Context, p []byte, off int64) (list []record.Extent, _ error) {
	if s.old {
		return nil, errors.New("unknown route")
	}
	for _, c := range image.Differences(p, s.content[off:][:len(p)], off, image.BlockBytes) {
		list = append(list, record.Extent{Lo: c.Off, Hi: c.Off + c.Len})
	}
	return list, nil
}

func (s *fakeSnapshot) ReadAt(_ context.Context, p []byte, off int64) error {
	s.fetched += copy(p, s.content[off:])
	return nil
}

func TestFetchedStagingImageIsExactAndTakesOnlyWhatItsRelativeLacks(t *testing.T) {
	const mib, size = 1 << 20, 6<<20 + 512
	content := make([]byte, size)
	noise := rand.NewChaCha8([32]byte{})
	noise.Read(content[:3*mib])
	noise.Read(content[5*mib:])
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	write := func(off, n int64) image.Change {
		return image.Change{Kind: record.KindWrite, Off: off, Len: n, Data: bytes.Repeat([]byte{9}, int(n))}
	}
	for _, test := range []struct {
		name              string
		alone, old, rots  bool
		lost              bool
		closesAt, fetches int64
	}{
		{name: "without a relative", alone: true, fetches: 4*mib + 512},
		{name: "after the loss of a server", alone: true, lost: true, fetches: size},
		{name: "with a relative", fetches: 2*4096 + 512},
		{name: "from a server that cannot compare", old: true, fetches: 4*mib + 512},
		{name: "with a rotten relative", rots: true, fetches: mib + 2*4096 + 512},
		{name: "with a relative that is removed meanwhile", closesAt: mib, fetches: mib + 2*4096 + 512},
	} {
		dir, store := t.TempDir(), sums.NewStore(datadirtest.Files{FS: vfs.NewMem()}, "/sums")
		relative, err := image.Open(image.Options{Path: filepath.Join(dir, "relative"), Size: 8 * mib, Create: true})
		must(err)
		relative.UseSums(store.Open(sums.Options{ID: record.VolumeID{9}, Blocks: 8 * mib / image.BlockBytes, Blank: true}))
		must(relative.Apply(image.Writes(content, 0, false)))
		must(relative.Apply([]image.Change{write(4096, 512), {Kind: record.KindTrim, Off: mib, Len: 4096}, write(3*mib+8192, 8192), write(size, 4096)}))
		if test.rots {
			f, err := os.OpenFile(relative.Path(), os.O_WRONLY, 0)
			must(err)
			_, err = f.WriteAt([]byte("rot"), 2*mib)
			must(errors.Join(err, f.Close()))
		}
		remote := &fakeSnapshot{content: content, old: test.old, lost: test.lost}
		from := RemoteSource{Remote: remote, Seq: 5, Size: size, Relative: relative}
		if test.alone {
			from.Relative = nil
		}
		stagingImages, o := New(plainServer{}, dir, func(string) (*sums.Store, error) { return store, nil }, nil), Spec{Key: record.VolumeID{1}, Volume: record.VolumeID{2}, Name: "clone"}
		for done := int64(0); done < size; {
			done, err = stagingImages.Fetch(t.Context(), o, from, 0)
			must(err)
			if done == test.closesAt {
				must(relative.Close())
			}
		}
		must(relative.Close())
		taken, err := stagingImages.Take(t.Context(), o.Volume, filepath.Join(dir, "clone"))
		must(err)
		clone, err := image.Open(image.Options{Path: filepath.Join(dir, "clone"), Size: size})
		must(err)
		clone.UseSums(store.Open(sums.Options{ID: o.Volume, Blocks: size/image.BlockBytes + 1}))
		got := make([]byte, size)
		must(errors.Join(clone.ReadAt(got, 0), clone.Close()))
		if !taken || !bytes.Equal(got, content) || int64(remote.fetched) > test.fetches {
			t.Errorf("%s: equal: %v; %d bytes were fetched, want at most %d", test.name, bytes.Equal(got, content), remote.fetched, test.fetches)
		}
	}
}

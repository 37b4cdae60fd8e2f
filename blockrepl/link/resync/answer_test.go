package resync

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestAnswerMakesTheImagesEqual(t *testing.T) {
	rnd := seeded(t)
	for range 30 {
		size := 512 * (1 + rnd.Int64N(windowBytes/512))
		ours, theirs := sparseImage(t, rnd, size), sparseImage(t, rnd, size)
		if rnd.IntN(3) == 0 { // the master's volume has become smaller
			if err := ours.Resize(512*(1+rnd.Int64N(size/512)), nil); err != nil {
				t.Fatal(err)
			}
		}
		a := newAnswerer(t, &source{}, ours)
		out := &wire.ExtentData{Length: size}
		if err := (&comparison{Answerer: a}).compare(queryOf(t, theirs, size), out); err != nil {
			t.Fatal(err)
		}
		for i := range out.Chunks {
			ch, _, err := changeOf(&out.Chunks[i], 0, size, nil)
			if err != nil {
				t.Fatal(err)
			}
			if !out.Chunks[i].Zero && record.IsZero(ch.Data) || ch.Len > chunkBytes && !out.Chunks[i].Zero {
				t.Errorf("chunk %d of %d bytes at %d is sent as data", i, ch.Len, ch.Off)
			}
			apply(t, theirs, ch)
		}
		want := append(content(t, ours), make([]byte, size-ours.Size())...)
		if !bytes.Equal(content(t, theirs), want) {
			t.Fatalf("%d bytes differ after the answer", size)
		}
		again := &wire.ExtentData{Length: size}
		if err := (&comparison{Answerer: a}).compare(queryOf(t, theirs, size), again); err != nil {
			t.Fatal(err)
		}
		for _, k := range again.Chunks {
			if k.Offset+k.Length <= ours.Size()/Block*Block {
				t.Errorf("%d bytes at %d still differ", k.Length, k.Offset)
			}
		}
	}
}

// The holes of a sparse image cost a resync as much as data.
func TestResyncTransfersNoHoles(t *testing.T) {
	im := openImage(t, windowBytes)
	apply(t, im, image.Change{Kind: record.KindWrite, Off: chunkBytes, Len: 512, Data: make([]byte, 512)})
	out := &wire.ExtentData{}
	err := (&comparison{Answerer: newAnswerer(t, &source{}, im)}).compare(queryOf(t, im, windowBytes), out)
	if err != nil || len(out.Chunks) != 0 {
		t.Errorf("the answer has %d chunks, %v", len(out.Chunks), err)
	}
}

// While clients write a resync or a verify reads no more of the image than its budget;
// else as much as it can.
func TestClientIOTakesPriorityOverResync(t *testing.T) {
	const answers = 36
	im := openImage(t, windowBytes)
	apply(t, im, image.Change{Kind: record.KindWrite, Len: windowBytes, Data: bytes.Repeat([]byte("x"), windowBytes)})
	q := queryOf(t, im, windowBytes)
	q.Epoch = masters
	const took, perRest = 10 * time.Millisecond, 3 // three answers earn the shortest rest; nobody waits for the last
	for busy, want := range map[bool]time.Duration{true: (2*answers - perRest) * took, false: answers * took} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			server := pacer.NewServer(func() time.Duration { return time.Since(start) })
			slow := slowImage(t, content(t, im), func() {
				for i := 0; busy && i < 1000; i++ {
					server.Read()
				}
				time.Sleep(took * chunkBytes / windowBytes)
			})
			a := newAnswerer(t, &source{gate: server.NewGate(pacer.Heal)}, slow)
			got := 0
			l := newLink("b", func(wire.Message) { got++ })
			began := time.Now()
			for range answers {
				if err := a.answer(l, ofHashes(q)); err != nil {
					t.Fatal(err)
				}
			}
			if took := time.Since(began).Round(time.Millisecond); took != want || got != answers {
				t.Errorf("clients read %v: %d answers in %v, want %d in %v", busy, got, took, answers, want)
			}
		})
	}
}

// slowFile calls wait before each read of a whole chunk.
type slowFile struct {
	*os.File
	wait func()
}

func (f slowFile) ReadAt(p []byte, off int64) (int, error) {
	if len(p) == chunkBytes {
		f.wait()
	}
	return f.File.ReadAt(p, off)
}

func slowImage(t *testing.T, content []byte, wait func()) *image.Image {
	f, err := os.Create(filepath.Join(t.TempDir(), "image"))
	if err == nil {
		_, err = f.Write(content)
	}
	if err != nil {
		t.Fatal(err)
	}
	im, err := image.Open(image.Options{Size: int64(len(content)), OpenFile: func() (image.File, error) { return slowFile{f, wait}, nil }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = im.Close() })
	return im
}

// A master that was replaced while it answered gave bytes of another past, or of an
// image that was just being replaced, in the name of its own epoch.
func TestReplacedMasterDoesNotAnswer(t *testing.T) {
	im := openImage(t, Block)
	q := queryOf(t, im, Block)
	q.Epoch = masters
	for _, replaced := range []bool{false, true} {
		s := &source{}
		s.committed = func() { s.over.Store(replaced) }
		got := 0
		err := newAnswerer(t, s, im).answer(newLink("b", func(wire.Message) { got++ }), ofHashes(q))
		if want := map[bool]int{false: 1, true: 0}[replaced]; err != nil || got != want {
			t.Errorf("replaced %v: %d answers, %v; want %d", replaced, got, err, want)
		}
	}
}

func TestMalformedHashQueryClosesTheLink(t *testing.T) {
	im := openImage(t, windowBytes)
	for what, spoil := range map[string]func(*wire.HashQuery){
		"other blocks":    func(q *wire.HashQuery) { q.Block = 4096 },
		"nothing":         func(q *wire.HashQuery) { q.Length, q.Hashes = 0, nil },
		"too much":        func(q *wire.HashQuery) { q.Length, q.Hashes = queryMax+Block, make([]uint64, queryMax/Block+1) },
		"too few hashes":  func(q *wire.HashQuery) { q.Hashes = q.Hashes[1:] },
		"too many hashes": func(q *wire.HashQuery) { q.Hashes = append(q.Hashes, 0) },
	} {
		q := queryOf(t, im, windowBytes)
		q.Epoch = masters
		spoil(q)
		l := newLink("b", func(wire.Message) { t.Errorf("%s: it was answered", what) })
		if err := newAnswerer(t, &source{}, im).answer(l, ofHashes(q)); err != nil || l.closed == "" {
			t.Errorf("%s: the link was not closed, %v", what, err)
		}
	}
}

// badFile cannot be read in [lo, lo+4096) while bad is set.
type badFile struct {
	image.File
	lo  int64
	bad atomic.Bool
}

func (f *badFile) ReadAt(p []byte, off int64) (int, error) {
	if f.bad.Load() && off < f.lo+4096 && off+int64(len(p)) > f.lo {
		return 0, syscall.EIO
	}
	return f.File.ReadAt(p, off)
}

// An operator who gives up a bad sector must know how much to overwrite.
func TestUnanswerableQueryIsReportedUntilItSucceeds(t *testing.T) {
	f := &badFile{lo: 40 << 10}
	im, err := image.Open(image.Options{Path: "image", Size: Block, Create: true, OpenFile: func() (image.File, error) {
		file, err := vfs.NewMem().Create("image", vfs.WriteCategoryUnspecified)
		f.File = file
		return f, err
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer im.Close()
	apply(t, im, image.Change{Kind: record.KindWrite, Len: Block, Data: bytes.Repeat([]byte("x"), Block)})
	q := queryOf(t, im, Block)
	q.Epoch = masters
	a, got := newAnswerer(t, &source{}, im), 0
	l := newLink("b", func(wire.Message) { got++ })
	f.bad.Store(true)
	if err := a.answer(l, ofHashes(q)); err != nil || got != 0 {
		t.Errorf("%d answers, %v", got, err)
	}
	if peer, why := a.Stuck(); peer != l.peer || !strings.Contains(why, "[40960,45056)") || !strings.Contains(why, syscall.EIO.Error()) {
		t.Errorf("stuck is %v: %s", peer, why)
	}
	f.bad.Store(false)
	if err := errors.Join(a.answer(newLink("c", func(wire.Message) {}), ofHashes(q)), a.answer(l, ofHashes(q))); err != nil || got != 1 {
		t.Errorf("%d answers, %v", got, err)
	}
	if peer, why := a.Stuck(); !peer.IsZero() {
		t.Errorf("stuck is still %v: %s", peer, why)
	}
}

func TestAnswerThatWillWaitForTheNetworkGetsZstd(t *testing.T) {
	ours, theirs := openImage(t, windowBytes), openImage(t, windowBytes)
	data := bytes.Repeat([]byte("resync. "), Block/8)
	apply(t, ours, image.Change{Kind: record.KindWrite, Len: Block, Data: data})
	for wait, want := range map[time.Duration]record.Codec{0: record.CodecS2, time.Second: record.CodecZstd} {
		out := &wire.ExtentData{}
		err := (&comparison{Answerer: newAnswerer(t, &source{}, ours), wait: wait}).compare(queryOf(t, theirs, windowBytes), out)
		if err != nil || len(out.Chunks) != 1 || out.Chunks[0].Codec != want {
			t.Fatalf("with a wait of %v the answer is %+v, %v", wait, out.Chunks, err)
		}
		if got, _, err := changeOf(&out.Chunks[0], 0, windowBytes, nil); err != nil || !bytes.Equal(got.Data, data) {
			t.Errorf("%v: the chunk has other bytes: %v", want, err)
		}
	}
}

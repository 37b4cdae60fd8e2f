package resync

import (
	"bytes"
	"context"
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeTransport is a link to a peer with scripted responses.
type fakeTransport struct {
	peer record.ServerID
	done chan struct{}
	hear func(wire.Message) // called in Send

	mu     sync.Mutex
	closed string // why
}

func newLink(peer string, hear func(wire.Message)) *fakeTransport {
	return &fakeTransport{peer: record.MustServerID(peer), done: make(chan struct{}), hear: hear}
}

func (l *fakeTransport) Peer() record.ServerID           { return l.peer }
func (l *fakeTransport) Send(_ uint64, msg wire.Message) { l.hear(msg) }
func (l *fakeTransport) Wait() time.Duration             { return 0 }
func (l *fakeTransport) Expects(uint64) bool             { return false }
func (l *fakeTransport) Done() <-chan struct{}           { return l.done }

func (l *fakeTransport) Close(reason string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed == "" {
		l.closed = reason
		close(l.done)
	}
}

func seeded(t *testing.T) *rand.Rand {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	return rand.New(rand.NewPCG(seed, seed))
}

func noise(r *rand.Rand, n int) []byte {
	p := make([]byte, 0, n+8)
	for len(p) < n {
		p = binary.LittleEndian.AppendUint64(p, r.Uint64())
	}
	return p[:n:n]
}

// openImage makes an empty one.
func openImage(t *testing.T, size int64) *image.Image {
	t.Helper()
	im, err := image.Open(image.Options{Path: filepath.Join(t.TempDir(), "image"), Size: size, Create: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { im.Close() })
	// The first sync ties the image's lock to this goroutine's bubble, or to none, so that the cleanup can take it.
	if err := im.Sync(); err != nil {
		t.Fatal(err)
	}
	return im
}

// sparseImage is an image whose blocks are holes, zeroes, or one of a few contents.
func sparseImage(t *testing.T, rnd *rand.Rand, size int64) *image.Image {
	t.Helper()
	im := openImage(t, size)
	for off := int64(0); off < size; {
		// Runs of blocks, so that pieces and whole windows are of one kind.
		n := min(Block*(1+rnd.Int64N(1<<rnd.IntN(7))), size-off)
		c := image.Change{Kind: record.KindWrite, Off: off, Len: n}
		switch rnd.IntN(4) {
		case 0:
			off += n
			continue
		case 1:
			c.Data = make([]byte, n)
		case 2:
			c.Data = bytes.Repeat([]byte{byte(1 + rnd.IntN(3))}, int(n))
		case 3:
			c.Data = noise(rand.New(rand.NewPCG(1, rnd.Uint64N(3))), int(n))
		}
		apply(t, im, c)
		off += n
	}
	return im
}

func apply(t *testing.T, im *image.Image, c image.Change) {
	t.Helper()
	if err := im.Apply([]image.Change{c}); err != nil {
		t.Fatal(err)
	}
}

func content(t *testing.T, im *image.Image) []byte {
	t.Helper()
	p := make([]byte, im.Size())
	if err := im.ReadAt(p, 0); err != nil {
		t.Fatal(err)
	}
	return p
}

// queryOf is a query of the whole image.
func queryOf(t *testing.T, im *image.Image, size int64) *wire.HashQuery {
	t.Helper()
	hashes, err := im.HashBlocks(nil, 0, size, Block)
	if err != nil {
		t.Fatal(err)
	}
	return &wire.HashQuery{Block: Block, Length: size, Hashes: hashes}
}

// source is the master of epoch 5 until over, whose image holds all that is committed.
type source struct {
	over      atomic.Bool
	gate      *pacer.Gate
	committed func() // called when that is waited for; may be nil
}

var masters = record.Epoch{Counter: 5, Server: record.MustServerID("a")}

func (s *source) Leads(e record.Epoch) bool       { return e == masters && !s.over.Load() }
func (s *source) Helps(record.Epoch) bool         { return false }
func (s *source) Gone(repair.Set) bool            { return false }
func (s *source) Doubts(record.Extent) repair.Set { return nil }
func (s *source) Applying() record.Seq            { return 42 }

func (s *source) AwaitCommitted(context.Context) error {
	if s.committed != nil {
		s.committed()
	}
	return nil
}

func newAnswerer(t *testing.T, s *source, im *image.Image) *Answerer {
	a := NewAnswerer(s, im, 1, s.gate, jobs.New(nil), slog.New(slog.DiscardHandler))
	t.Cleanup(a.jobs.Stop)
	return a
}

func now() replica.Time { return replica.Time(time.Now().UnixNano()) }

func expectsNothing() bool { return false }

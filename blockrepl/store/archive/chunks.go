package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sync/errgroup"
)

// Comes from: a volume in use. Does: uploads the chunks that the store lacks. Goes to: base.go, which lists
// them.

// Source is the volume from which a base is copied.
type Source interface {
	Size() int64
	// Read reads len(p) bytes at off. If zero is set, the range is all zeroes and p is undefined.
	Read(ctx context.Context, p []byte, off int64) (zero bool, err error)
}

// CopyOptions configures CopyChunks. All fields are optional.
type CopyOptions struct {
	// Last is an earlier base.
	Last *Base
	// Same reports whether a chunk is certainly unchanged since Last.
	Same func(index int64) bool
	// Progress receives the number of bytes done so far.
	Progress func(off int64)

	present *stored  // chunks that need no upload
	partial *partial // an interrupted base to resume
	// save records that chunks [first, end) are stored.
	save func(ctx context.Context, first, end int64, chunks []chunk) error
}

// stored is the set of chunks in a store.
type stored struct {
	sums []Sum // ascending
	bad  []Sum // present but damaged; ascending
	cold []Sum // present, but only readable if somebody has thawed them; ascending
}

// chunkMin is the size of the smallest valid object. Anything shorter was truncated.
const chunkMin = frameHeader + 32

// stored lists the chunks on which a base may rely. Cold chunks count as missing, like those that Verify marked as
// damaged, so that the next base uploads them again.
func (a *Archive) stored(ctx context.Context) (*stored, error) {
	noted, err := listParsed(ctx, a, damagedDir, parseSum)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(noted, compareSums)
	s := &stored{bad: slices.Clone(noted)}
	err = a.Store.List(ctx, a.dir(chunksDir), "", func(o Object) error {
		switch sum, ok := parseSum(o.Name); {
		case !ok, contains(noted, sum):
		case o.Bytes < chunkMin:
			s.bad = append(s.bad, sum)
		case o.Cold:
			s.cold = append(s.cold, sum)
		default:
			s.sums = append(s.sums, sum)
		}
		return nil
	})
	slices.SortFunc(s.sums, compareSums)
	slices.SortFunc(s.bad, compareSums)
	slices.SortFunc(s.cold, compareSums)
	return s, err
}

// restorable is like stored, but includes the cold chunks, because the operator may have thawed them for a restore.
// It returns nil if the plan is not to check the chunks.
func (a *Archive) restorable(ctx context.Context) (*stored, error) {
	if a.near != nil {
		return nil, nil
	}
	s, err := a.stored(ctx)
	if err != nil || len(s.cold) == 0 {
		return s, err
	}
	sums := slices.Concat(s.sums, s.cold)
	slices.SortFunc(sums, compareSums)
	return &stored{sums: sums, bad: s.bad}, nil
}

func (s *stored) has(sum Sum) bool { return s != nil && contains(s.sums, sum) }

// isBad reports whether an upload of the chunk must replace an object.
func (s *stored) isBad(sum Sum) bool {
	return s != nil && (contains(s.bad, sum) || contains(s.cold, sum))
}

func contains(ascending []Sum, sum Sum) bool {
	_, ok := slices.BinarySearchFunc(ascending, sum, compareSums)
	return ok
}

func compareSums(a, b Sum) int { return bytes.Compare(a[:], b[:]) }

// missing returns an error for the first chunk of b that is not in s.
func (s *stored) missing(b *Base) error {
	if s == nil {
		return nil
	}
	for _, c := range b.chunks {
		if contains(s.cold, c.sum) {
			return coldAsLost(fmt.Errorf("base of number %d: chunk %d, %s: %w", b.At.Seq, c.index, c.sum, ErrCold))
		}
		if !s.has(c.sum) {
			return fmt.Errorf("base of number %d: %w: chunk %d, %s", b.At.Seq, ErrMissing, c.index, c.sum)
		}
	}
	return nil
}

// coldAsLost turns ErrCold into damage, for the servers that make backups: they cannot wait for somebody to thaw an
// object, and store its content again.
func coldAsLost(err error) error {
	if errors.Is(err, ErrCold) {
		return absent(err.Error())
	}
	return err
}

// chunker stores the chunks of one base.
type chunker struct {
	a       *Archive
	src     Source
	c       CopyOptions
	b       *Base
	put     *errgroup.Group
	buffers chan []byte // free buffers, which bound memory use
	saved   int64       // index of the first chunk after the last saved stretch
	list    int         // len(b.chunks) at the last save
	at      time.Time   // time of the last save
}

// CopyChunks uploads the content of src. The base becomes visible only with PutBase.
func (a *Archive) CopyChunks(ctx context.Context, src Source, c CopyOptions) (*Base, error) {
	if c.Last == nil {
		c.Last = new(Base)
	}
	k := &chunker{a: a, src: src, c: c, b: &Base{Version: baseVersion, Size: src.Size()}, buffers: make(chan []byte, chunksInFlight), at: time.Now()}
	for range chunksInFlight {
		k.buffers <- nil
	}
	whole := ctx
	k.put, ctx = errgroup.WithContext(ctx)
	if err := k.run(ctx); err != nil {
		k.put.Go(func() error { return err }) // cancels the other uploads
	}
	if err := k.put.Wait(); err != nil {
		return nil, err
	}
	return k.b, whole.Err()
}

func (k *chunker) run(ctx context.Context) error {
	next := int64(0)
	if was := k.c.partial; was != nil {
		next = was.next
		for _, c := range was.base.chunks {
			if k.c.present.has(c.sum) && (k.b.Size == was.base.Size || (c.index+1)*ChunkBytes <= was.base.Size) { // otherwise the last chunk has grown
				k.b.chunks = append(k.b.chunks, c)
			} else if err := k.copy(ctx, c.index); err != nil {
				return err
			}
		}
		k.saved, k.list = next, len(k.b.chunks)
	}
	for ; next*ChunkBytes < k.b.Size && ctx.Err() == nil; next++ {
		if k.c.Progress != nil {
			k.c.Progress(next * ChunkBytes)
		}
		if last, had := k.c.Last.find(next); k.c.Same != nil && k.c.Same(next) && (!had || k.c.present.has(last.sum)) {
			if had {
				k.b.chunks = append(k.b.chunks, last)
			}
		} else if err := k.copy(ctx, next); err != nil {
			return err
		}
		if err := k.save(ctx, next+1); err != nil {
			return err
		}
	}
	return nil
}

// copy reads a chunk and starts its upload.
func (k *chunker) copy(ctx context.Context, index int64) error {
	var p []byte
	select {
	case p = <-k.buffers:
	case <-ctx.Done():
		return nil // put.Wait returns the cause
	}
	if p == nil {
		p = make([]byte, ChunkBytes)
	}
	off := index * ChunkBytes
	p = p[:min(ChunkBytes, k.b.Size-off)]
	end, err := k.a.Gate.Step(ctx, ChunkBytes)
	if err != nil {
		return nil // put.Wait returns the cause
	}
	zero, err := k.src.Read(ctx, p, off)
	if err != nil {
		return err
	}
	if zero || record.IsZero(p) {
		end()
		k.buffers <- p[:ChunkBytes]
		return nil
	}
	sum := k.a.Key.sum(p)
	k.b.chunks = append(k.b.chunks, chunk{index, sum})
	if k.c.present.has(sum) {
		end()
		k.buffers <- p[:ChunkBytes]
		return nil
	}
	k.put.Go(func() error {
		defer func() { k.buffers <- p[:ChunkBytes] }()
		return k.a.putChunk(ctx, sum, p, k.c.present.isBad(sum), end)
	})
	return nil
}

// save periodically waits for the uploads in flight and records the progress.
func (k *chunker) save(ctx context.Context, end int64) error {
	if k.c.save == nil || time.Since(k.at) < stretchEvery {
		return nil
	}
	var idle [][]byte
	defer func() {
		for _, p := range idle {
			k.buffers <- p
		}
	}()
	for len(idle) < chunksInFlight {
		select {
		case p := <-k.buffers:
			idle = append(idle, p)
		case <-ctx.Done():
			return nil
		}
	}
	if ctx.Err() != nil { // an upload failed
		return nil
	}
	if err := k.c.save(ctx, k.saved, end, k.b.chunks[k.list:]); err != nil {
		return err
	}
	k.saved, k.list, k.at = end, len(k.b.chunks), time.Now()
	return nil
}

// complete uploads again any chunk of a new base that the store does not list.
func (a *Archive) complete(ctx context.Context, src Source, b *Base) error {
	present, err := a.stored(ctx)
	if err != nil {
		return err
	}
	p := make([]byte, ChunkBytes)
	for i, c := range b.chunks {
		if present.has(c.sum) {
			continue
		}
		p := p[:min(ChunkBytes, b.Size-c.index*ChunkBytes)]
		end, err := a.Gate.Step(ctx, ChunkBytes)
		if err != nil {
			return err
		}
		zero, err := src.Read(ctx, p, c.index*ChunkBytes)
		if err != nil {
			end()
			return err
		}
		if zero {
			clear(p)
		}
		b.chunks[i].sum = a.Key.sum(p) // the chunk may have changed, which the replayed records account for
		if err := a.putChunk(ctx, b.chunks[i].sum, p, present.isBad(b.chunks[i].sum), end); err != nil {
			return err
		}
	}
	return nil
}

// damagedDir holds a marker for each chunk found to be damaged, so that the next base uploads it again.
const damagedDir = "damaged"

// noteDamage marks a chunk as damaged.
func (a *Archive) noteDamage(ctx context.Context, sum Sum) error {
	name := join(a.dir(damagedDir), sum.String())
	err := a.Store.Put(ctx, name, a.Key.seal(kindLock, name, record.CodecNone, []byte("{}"), 2), true)
	if errors.Is(err, ErrExists) {
		return nil
	}
	return err
}

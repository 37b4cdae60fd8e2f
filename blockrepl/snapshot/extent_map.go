package snapshot

import (
	"errors"
	"iter"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a view, as it learns which record holds which old content. Does: keeps the newest mappings in
// memory and spills the rest to files. Goes to: the view's readers.

const (
	// spillPieces is the number of pieces kept in memory before they spill to a file: 6 MiB.
	spillPieces = 1 << 18
	// mergeFiles is how many index files of one tier are merged into one file of the next tier.
	mergeFiles = 8
	// stepBytes is how many bytes of the volume a full scan of the map looks up at a time.
	stepBytes = 16 << 20
)

// source maps byte ranges to the records that hold their content.
type source interface {
	// within appends the pieces that overlap x to list. They are ascending and disjoint.
	within(list []piece, x record.Extent) ([]piece, error)
	// find returns the first piece that overlaps x. The part of that piece outside x may be wrong, because another
	// piece may override it there.
	find(x record.Extent) (e piece, ok bool, err error)
}

// layers is a stack of sources, oldest first. Where they overlap, the older wins.
type layers []source

func (l layers) within(list []piece, x record.Extent) ([]piece, error) {
	var all pieces
	var found []piece
	for _, s := range l {
		var err error
		if found, err = s.within(found[:0], x); err != nil {
			return list, err
		}
		for _, e := range found {
			all.add(e)
		}
	}
	return all.within(list, x), nil
}

func (l layers) find(x record.Extent) (e piece, ok bool, err error) {
	var all pieces
	for _, s := range l {
		if e, ok, err = s.find(x); err != nil {
			return e, false, err
		}
		if ok {
			all.add(e) // An older source may cut e short. The rest of e does not matter, because only the first piece is returned.
		}
	}
	e, ok = all.find(x)
	return e, ok, nil
}

// inMemory adapts pieces to source.
type inMemory struct{ pieces }

func (m inMemory) within(list []piece, x record.Extent) ([]piece, error) {
	return m.pieces.within(list, x), nil
}

func (m inMemory) find(x record.Extent) (piece, bool, error) {
	e, ok := m.pieces.find(x)
	return e, ok, nil
}

// ascending yields a source's pieces from byte lo on, in order, and stops after an error. It may miss pieces
// added meanwhile.
func ascending(s source, lo int64) iter.Seq2[piece, error] {
	return func(yield func(piece, error) bool) {
		var list []piece
		for {
			first, ok, err := s.find(record.Extent{Lo: lo, Hi: math.MaxInt64})
			if err != nil {
				yield(first, err)
			}
			if err != nil || !ok {
				return
			}
			lo = max(lo, first.Lo)
			end := lo + stepBytes
			list = append(list[:0], first)
			if first.Hi < end {
				if list, err = s.within(list[:0], record.Extent{Lo: lo, Hi: end}); err != nil {
					yield(first, err)
					return
				}
			}
			for i, e := range list {
				if i > 0 && e.Hi > end { // Look the piece up again in the next step, because another source may override its part beyond end.
					break
				}
				e.Lo = max(e.Lo, lo)
				if !yield(e, nil) {
					return
				}
				lo = e.Hi
			}
		}
	}
}

// extentMap maps byte ranges to the records of one log. Where pieces overlap, the first one added wins.
type extentMap struct {
	scratch func() (Scratch, error) // creates a file to spill to; if nil, all pieces stay in memory

	writing  clock.Mutex  // held while files are made; taken before mu
	rewrites atomic.Int64 // grows before rewrite closes files; a lookup that fails meanwhile is repeated

	mu     sync.Mutex // guards the fields below; never held during I/O
	most   int        // spill threshold, in pieces
	newest pieces
	moving pieces    // the pieces that are being written to a file; older than newest
	busy   bool      // move is spilling pieces to a file
	files  []*index  // oldest first, all older than the pieces in memory; copy-on-write
	opened []Scratch // Every file created so far stays open until close or rewrite, because readers may still use files that were merged.
	closed bool
}

var errMapClosed = errors.New("the snapshot's view is closed")

// add adds pieces to the map, oldest first. It reports whether so many are in memory that the caller should call move
// to spill them to a file.
func (a *extentMap) add(list ...piece) (long bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return false
	}
	for _, e := range list {
		a.newest.add(e)
	}
	return !a.busy && a.scratch != nil && a.newest.len() >= a.most
}

// len returns an upper bound on the number of pieces.
func (a *extentMap) len() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	n := a.newest.len() + a.moving.len()
	for _, x := range a.files {
		n += x.count
	}
	return n
}

func (a *extentMap) within(list []piece, x record.Extent) ([]piece, error) {
	for {
		rewrites := a.rewrites.Load()
		if found, err := a.withinOnce(list, x); err == nil || rewrites == a.rewrites.Load() {
			return found, err
		}
	}
}

func (a *extentMap) withinOnce(list []piece, x record.Extent) ([]piece, error) {
	a.mu.Lock()
	if len(a.files) == 0 && !a.busy || a.closed {
		defer a.mu.Unlock()
		return a.newest.within(list, x), a.closedLocked()
	}
	all := a.filesLocked()
	for _, p := range []*pieces{&a.moving, &a.newest} {
		if young := p.within(nil, x); len(young) > 0 {
			all = append(all, inMemory{pieces{[][]piece{young}}})
		}
	}
	a.mu.Unlock()
	return all.within(list, x)
}

func (a *extentMap) find(x record.Extent) (piece, bool, error) {
	for {
		rewrites := a.rewrites.Load()
		if e, ok, err := a.findOnce(x); err == nil || rewrites == a.rewrites.Load() {
			return e, ok, err
		}
	}
}

func (a *extentMap) findOnce(x record.Extent) (piece, bool, error) {
	a.mu.Lock()
	all := a.filesLocked()
	for _, p := range []*pieces{&a.moving, &a.newest} {
		if e, ok := p.find(x); ok {
			all = append(all, inMemory{pieces{[][]piece{{e}}}})
		}
	}
	err := a.closedLocked()
	a.mu.Unlock()
	if err != nil {
		return piece{}, false, err
	}
	return all.find(x)
}

func (a *extentMap) closedLocked() error {
	if a.closed {
		return errMapClosed
	}
	return nil
}

func (a *extentMap) filesLocked() layers {
	all := make(layers, 0, len(a.files)+2)
	for _, x := range a.files {
		all = append(all, x)
	}
	return all
}

// move spills the pieces in memory to a file. On failure they stay in memory and the threshold doubles.
func (a *extentMap) move() error {
	a.mu.Lock()
	if a.busy || a.closed {
		a.mu.Unlock()
		return nil
	}
	moving := a.newest
	a.busy = true
	a.moving = moving
	a.newest = pieces{}
	a.mu.Unlock()

	a.writing.Lock()
	defer a.writing.Unlock()
	a.mu.Lock()
	files := a.files
	a.mu.Unlock()
	x, err := a.file(inMemory{moving})
	if err == nil {
		files, err = a.merge(append(slices.Clone(files), x))
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.busy = false
	if a.closed {
		return nil
	}
	if x == nil {
		for e := range ascending(inMemory{a.newest}, 0) {
			a.moving.add(e)
		}
		a.newest = a.moving
		a.most = 2 * a.most
	} else {
		a.files = files
	}
	a.moving = pieces{}
	return err
}

// rewrite replaces all files by one new file, and closes them. On failure they stay in use.
func (a *extentMap) rewrite() error {
	a.writing.Lock()
	defer a.writing.Unlock()
	a.mu.Lock()
	files, all, old := a.files, a.filesLocked(), a.opened
	a.mu.Unlock()
	if len(files) == 0 {
		return nil
	}
	one, err := a.file(all)
	if err != nil {
		return err
	}
	one.tier = files[0].tier
	a.mu.Lock()
	if a.closed {
		a.mu.Unlock()
		return nil
	}
	a.files, a.opened = []*index{one}, []Scratch{one.file}
	a.mu.Unlock()
	a.rewrites.Add(1)
	closeScratch(old)
	return nil
}

// merge replaces the newest mergeFiles index files with one file of the next tier, for as long as they are all of the
// same tier.
func (a *extentMap) merge(files []*index) ([]*index, error) {
	for {
		last := len(files) - mergeFiles
		if last < 0 || files[last].tier != files[len(files)-1].tier {
			return files, nil
		}
		var all layers
		for _, x := range files[last:] {
			all = append(all, x)
		}
		one, err := a.file(all)
		if err != nil {
			return files, err
		}
		one.tier = files[last].tier + 1
		files = append(files[:last], one)
	}
}

// file writes a source's pieces to a new index file.
func (a *extentMap) file(s source) (*index, error) {
	f, err := a.scratch()
	if err != nil {
		return nil, err
	}
	x := &index{file: f}
	for e, failed := range ascending(s, 0) {
		if err = failed; err == nil {
			err = x.add(e, 0)
		}
		if err != nil {
			break
		}
	}
	if err = errors.Join(err, x.flush()); err == nil && !a.keeps(f) {
		err = errMapClosed
	}
	if err != nil {
		_ = f.Close() // the file is temporary, so an error does not matter
		return nil, err
	}
	return x, nil
}

// keeps registers f, so that closing the map closes the file. It returns false if the map is closed already.
func (a *extentMap) keeps(f Scratch) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.closed {
		a.opened = append(a.opened, f)
	}
	return !a.closed
}

// close releases the files. Later lookups fail.
func (a *extentMap) close() {
	a.mu.Lock()
	opened := a.opened
	a.closed = true
	a.newest = pieces{}
	a.moving = pieces{}
	a.files = nil
	a.opened = nil
	a.mu.Unlock()
	closeScratch(opened)
}

func closeScratch(files []Scratch) {
	for _, f := range files {
		_ = f.Close() // the file is temporary, so an error does not matter
	}
}

package space

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the journal or the image, when a file system is full although the last check found space. Does:
// waits, retries and warns the operator. Nothing fails and clients see no error; the state machine stops
// numbering writes until there is space. Goes to: the volume.

// Volume is an Account's view of its volume. No method may block.
type Volume interface {
	// Applied returns the number of the last record that was applied to the image.
	Applied() record.Seq
	// Space tells the volume's state machine how much disk space is available to it.
	Space(replica.Space)
	// Full notifies the operator that a part is out of space or, if err is nil, has space again.
	Full(p Part, err error)
}

// Image is an Account's view of an image.
type Image interface {
	Device() bool
	Size() int64
	SpaceNeed() (image.SpaceNeed, bool)
	KeepBlocks(bool)
}

// Part is a part of a volume that needs disk space.
type Part int

// The parts of a volume.
const (
	InJournal Part = iota
	InImage
	parts
)

// Account tracks the disk space of one volume.
type Account struct {
	w      *Watch
	volume Volume
	store  atomic.Pointer[Store]
	image  Image // nil if this server has none
	full   [parts]atomic.Bool
	asked  record.Seq // the applied record number at the last refresh, or neverAsked; owned by the Watch

	// Guarded by w.mu.
	dir      string // the image's directory
	reported bool   // the volume has been told the value in the field last
	last     replica.Space
	missedAt int              // the value of w.checks when a write last ran out of space
	still    *image.SpaceNeed // how much the image can still grow, as of the last refresh
}

// neverAsked is the value of Account.asked before the first refresh. It differs from every applied record number.
const neverAsked = record.Seq(math.MaxUint64)

// Add registers a volume and returns its Account. img, which may be nil, is an image in the directory or the thin
// pool that dir names.
func (w *Watch) Add(v Volume, in *Store, img Image, dir string) *Account {
	r := &Account{w: w, volume: v, image: img, dir: dir, asked: neverAsked}
	r.store.Store(in)
	w.mu.Lock()
	w.accounts = append(w.accounts, r)
	w.mu.Unlock()
	return r
}

// Moved notes that the image lies in another directory or pool from now on.
func (r *Account) Moved(dir string) {
	r.w.mu.Lock()
	r.dir = dir
	r.reported = false
	r.w.mu.Unlock()
	r.refresh()
}

// MoveTo notes that the volume's logs lie in another store from now on.
func (r *Account) MoveTo(s *Store) {
	r.store.Store(s)
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	r.reported = false
}

// Close unregisters the account. A check in progress may still call the volume.
func (r *Account) Close() {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	r.w.accounts = slices.DeleteFunc(r.w.accounts, func(o *Account) bool { return o == r })
}

// Now measures and returns the space that is available to the volume.
func (r *Account) Now() replica.Space {
	r.refresh()
	now, _ := r.w.freeOf(r, newCheckCache())
	return now
}

// refresh updates how much the image can still grow. If the image cannot answer now, the old value stays.
func (r *Account) refresh() {
	if r.image == nil || r.image.Device() {
		return
	}
	if need, ok := r.image.SpaceNeed(); ok {
		r.w.mu.Lock()
		r.still = &need
		r.w.mu.Unlock()
	}
}

// Left returns how much the image can still grow as of the last check, or size if that is unknown.
func (r *Account) Left(size int64) int64 {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	if r.still == nil {
		return size
	}
	return r.still.Left
}

// Full reports whether a part waits for space.
func (r *Account) Full(p Part) bool { return r.full[p].Load() }

// Missing records that a write to the journal or the image ran out of space. It notifies the operator the first time,
// and tells the state machine at once, without waiting for the next check.
func (r *Account) Missing(p Part, err error) {
	if !r.full[p].Swap(true) {
		r.volume.Full(p, err)
	}
	r.w.mu.Lock()
	now := r.last
	// The next check must report the space again, even if it has not changed.
	r.reported = false
	r.missedAt = r.w.checks
	r.w.mu.Unlock()
	now.Free = 1
	r.volume.Space(now)
}

// dirOutOfSpace returns the directory of the journal or the image if writes to it keep running out of space, and otherwise
// "". A write to the image that was not retried within retryChecks has been given up, and does not count.
func (r *Account) dirOutOfSpace() string {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	switch {
	case r.Full(InJournal):
		return r.store.Load().Log.Dir
	case r.Full(InImage) && r.w.checks-r.missedAt <= retryChecks:
		return r.dir
	}
	return ""
}

// Found records that a write to the journal or the image succeeded. If that part was out of space, Found clears the
// flag and notifies the operator.
func (r *Account) Found(p Part) {
	if r.full[p].Load() && r.full[p].Swap(false) {
		r.volume.Full(p, nil)
	}
}

// Await retries do, a change to the image, until it no longer fails for lack of space or ctx ends. A failed change may
// be partly applied, and the image cannot be read until the change is complete.
func (r *Account) Await(ctx context.Context, do func() error) error {
	for {
		err := do()
		if !errors.Is(err, image.ErrNoSpace) {
			r.Found(InImage)
			return err
		}
		r.Missing(InImage, err)
		if !clock.Sleep(ctx, Every) {
			return ctx.Err()
		}
	}
}

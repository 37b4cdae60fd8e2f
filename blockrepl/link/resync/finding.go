package resync

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Findings remembers the differences that a Verification found in the image, until a later one finds it equal or
// repairs it, or a Copier has compared the whole image.
//
// Comes from: the end of a verify, here or on a peer, or of a resync. Goes to: the status, and the journal, so
// that a differing image does not appear healthy after a restart.
//
// A server with a finding stays in service, because most of its image is intact, but no planned handover picks
// it. A client write may also remove the difference, but only the next verify detects that.
type Findings struct {
	// Keep starts storing a finding, or deleting it if nil, and returns a function that waits until that is
	// durable. The last call wins.
	Keep func(*client.VerifyFinding) (wait func())

	now atomic.Pointer[client.VerifyFinding] // nil: nothing

	mu sync.Mutex // held while changing now and calling Keep
	// copies counts completed resyncs and the verdicts of peers. Each invalidates any verify that began before.
	copies int
	lost   bool // see Restore
}

// Restore sets the finding stored by the last run, which may be nil. lost means that it was unreadable; then
// even a clean full comparison must overwrite it.
func (f *Findings) Restore(kept *client.VerifyFinding, lost bool) {
	f.now.Store(kept)
	f.lost = lost
}

// Now returns the current finding, or nil.
func (f *Findings) Now() *client.VerifyFinding { return f.now.Load() }

// Suspect reports whether the current finding casts doubt on the local image.
func (f *Findings) Suspect() bool { return f.Now().Suspect() }

// Blamed stores the difference that a peer's verify found in the local image. A tie does not replace a decided
// finding.
func (f *Findings) Blamed(x *client.VerifyFinding) {
	f.mu.Lock()
	old := f.now.Load()
	if !x.Outvoted() && old != nil && (old.Outvoted() || old.SourceDamagedBytes > 0) {
		f.mu.Unlock()
		return
	}
	f.copies++
	f.changeLocked(old, keepDamage(old, x), false)
}

// Agrees clears an undecided difference with a peer, which no longer doubts the local image.
func (f *Findings) Agrees(peer string) {
	f.mu.Lock()
	old := f.now.Load()
	if old == nil || old.Source != peer || old.Outvoted() {
		f.mu.Unlock()
		return
	}
	f.changeLocked(old, nil, false)
}

// Begin must be called before a Verification, and the returned function after it with the remaining
// differences (nil if none, or repaired). A verify that failed has not seen the whole image, so an earlier
// finding stays.
func (f *Findings) Begin() (end func(found *client.VerifyFinding, err error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	began := f.copies
	return func(found *client.VerifyFinding, err error) {
		f.mu.Lock()
		old := f.now.Load()
		whole := began == f.copies && err == nil
		if began != f.copies || err != nil && old != nil {
			found = old
		}
		f.changeLocked(old, keepDamage(old, found), whole)
	}
}

// keepDamage returns next with the damage of old that a tie has left open. A full list of extents is incomplete,
// so it may hide such damage.
func keepDamage(old, next *client.VerifyFinding) *client.VerifyFinding {
	if !old.Outvoted() || next == nil || next == old || next.UndecidedBytes == 0 {
		return next
	}
	open := slices.DeleteFunc(slices.Clone(old.Damaged), func(x client.DifferentExtent) bool {
		return len(next.Different) < ExtentsMax && !overlaps(next.Different, x.Offset, x.Length)
	})
	if len(open) == 0 && len(old.Damaged) < ExtentsMax {
		return next
	}
	kept := *next
	kept.DamagedBytes = min(max(old.DamagedBytes, next.DamagedBytes), next.DifferentBytes)
	all := slices.Compact(slices.SortedFunc(slices.Values(append(open, next.Damaged...)), func(a, b client.DifferentExtent) int {
		return cmp.Compare(a.Offset, b.Offset)
	}))
	kept.Damaged = all[:min(len(all), ExtentsMax)]
	return &kept
}

// overlaps reports whether any of the extents shares a byte with the n bytes at off.
func overlaps(list []client.DifferentExtent, off, n int64) bool {
	return slices.ContainsFunc(list, func(x client.DifferentExtent) bool { return x.Offset < off+n && off < x.Offset+x.Length })
}

// Copied clears the finding after a complete, durable resync.
func (f *Findings) Copied() {
	f.mu.Lock()
	f.copies++
	f.changeLocked(f.now.Load(), nil, true)
}

// changeLocked stores next, releases mu, and waits until the change is durable. whole means that the entire
// image was compared.
func (f *Findings) changeLocked(old, next *client.VerifyFinding, whole bool) {
	if old == next && !(whole && f.lost) {
		f.mu.Unlock()
		return
	}
	f.now.Store(next)
	f.lost = false
	wait := f.Keep(next)
	f.mu.Unlock()
	wait()
}

package volume

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client's large trim. Does: finds out whether the range is vacant, so that the trim would free nothing
// on any copy. Goes to: an immediate reply, or the master, which completes the trim without a record (replica/idle.go).
//
// mkfs and fstrim trim a whole volume, a few GiB at a time, however little it holds. A record for each piece would cost
// an fsync on every server. The local image shows that a piece holds no data, but another copy may still keep blocks
// there, such as written zeroes that a resync has not passed on. So this server asks the other copies, once for many
// trims. Their answers concern only space: the content of a volume never depends on them.

const (
	// vacantTrimLeast is the shortest trim, in bytes, that is checked for whether it would free anything. Shorter trims
	// usually follow the deletion of a file, and so do free data.
	vacantTrimLeast = 1 << 20
	// vacancyKept is how long the other copies' answers about their allocated ranges are used, and also the time limit
	// for those answers.
	vacancyKept = 10 * time.Second
)

// allocatedRoute returns the parts of a range that take space on a server's copy. Every trim gets a record while
// a copy does not answer.
var allocatedRoute = relay.Route[record.Extent, repair.Set]{Path: "/peer/volumes/{name}/allocated"}

// vacancy caches which ranges take no disk space on any other copy of the volume.
type vacancy struct {
	mu     sync.Mutex // guards the fields below; never held while blocking
	asking bool
	until  replica.Time
	// The other copies were asked about the range that begins at the offset from. vacant lists the parts that take no
	// space on any of them. From the offset cut on, an answer may have been abridged, and list too much as allocated.
	from, cut int64
	vacant    repair.Set
}

func (h *Host) serveAllocated(ctx context.Context, x record.Extent) (repair.Set, error) {
	v, err := h.Called(ctx)
	switch {
	case err != nil:
		return nil, err
	case v.Image == nil || x.Lo < 0 || x.Len() <= 0 || x.Hi > v.Image.Size():
		return nil, fmt.Errorf("%w: server %s has no image with the range %s", relay.ErrNotFound, h.ID, x)
	}
	return v.Image.Allocated(x)
}

// vacantElsewhere reports whether x is known to take no space on any other copy. It does not wait. If it has no current
// answer for x, it returns false, and asks the copies in the background for the trims that follow.
func (v *Volume) vacantElsewhere(x record.Extent) bool {
	s := &v.vacancy
	s.mu.Lock()
	defer s.mu.Unlock()
	if v.host.Clock() < s.until && s.from <= x.Lo && x.Lo < s.cut {
		return s.vacant.Covers(x)
	}
	if !s.asking {
		s.asking = true
		v.jobs.Go(func(ctx context.Context) { v.askVacancy(ctx, x.Lo) })
	}
	return false
}

// askVacancy asks the other copies which ranges they have allocated from an offset on, and caches the result in
// v.vacancy. No range counts as vacant unless all copies answer.
func (v *Volume) askVacancy(ctx context.Context, from int64) {
	began := v.host.Clock()
	state := v.State()
	rest := record.Extent{Lo: from, Hi: v.published.size.Load()}
	vacant := repair.Set{rest}
	cut := rest.Hi
	others := roster.Without(state.Roster.Copies(), v.host.ID)
	for _, a := range allocatedRoute.On(v.Name(), v.UUID()).Within(vacancyKept).All(ctx, v.host.Relay, others, rest) {
		if a.Err != nil {
			vacant = nil
			cut = rest.Hi
			break
		}
		vacant = vacant.Without(a.Answer...)
		if n := len(a.Answer); n > 1 && a.Answer[n-1].Hi >= rest.Hi {
			cut = min(cut, a.Answer[n-1].Lo)
		}
	}
	s := &v.vacancy
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asking = false
	s.until = began.Add(vacancyKept)
	s.from = from
	s.cut = cut
	s.vacant = vacant
}

// mayNeedNoRecord reports whether w is an OpHole or a large trim. Such a change needs no journal record if
// changesNothing confirms that it has no effect.
func mayNeedNoRecord(w *Write) bool {
	return w.Kind == OpHole || w.Kind == OpTrim && w.Len >= vacantTrimLeast
}

// changesNothing reports whether the range of w is a hole. For a trim it must also take no space on any copy.
func (v *Volume) changesNothing(w *Write) (bool, error) {
	if w.Kind == OpHole {
		return v.Image.IsHole(w.Off, w.Len)
	}
	vacant, err := v.Image.IsVacant(w.Off, w.Len)
	return vacant && v.vacantElsewhere(record.Extent{Lo: w.Off, Hi: w.Off + w.Len}), err
}

// completesAtOnce reports whether a trim or zeroing of x, which was a hole at the record number holeAt, can be answered
// without the volume's loop. It changes nothing, so it is ordered like a read: under the master's lease, if no
// committed record since holeAt touches x. The connection must have committed a record, which shows that its client may
// write and that the writes of earlier clients are settled. The connection must also have no change in flight that this
// one could overtake.
func (c *Conn) completesAtOnce(x record.Extent, holeAt record.Seq, imageGen uint64) bool {
	v := c.v
	if _, busy := c.oldest(); busy || holeAt == 0 || !c.committed.Load() {
		return false
	}
	return v.published.hasLease() && v.ring.Spares(x, holeAt+1, v.published.committed()) && v.imageGen.Load() == imageGen &&
		c.wasCurrent(imageGen, v.host.Clock()) && !c.blockedByRollback() && !c.ended()
}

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

// Comes from: a client's large trim. Does: finds out whether it would free nothing on any copy. Goes to: its reply at
// once, or the master, which completes it without a record (replica/idle.go).
//
// mkfs and fstrim trim a whole volume, a few GiB at a time, however little it holds. A record for each piece would cost
// an fsync on every server. The local image shows that a piece holds no data, but another copy may still keep blocks
// there, such as written zeroes that a resync has not passed on. So the others are asked, once for many trims. Their
// answers concern only space: the content of a volume never depends on them.

const (
	// vacantTrimLeast is the shortest trim that is examined, in bytes. Shorter ones follow a deletion, and find data.
	vacantTrimLeast = 1 << 20
	// vacancyKept is how long the answers of the other copies count, and how long they may take.
	vacancyKept = 10 * time.Second
)

// allocatedRoute returns the parts of a range that take space on a server's copy. Servers of 0.4.0 lack it, so that
// each trim of their volumes gets a record.
var allocatedRoute = relay.Route[record.Extent, repair.Set]{Path: "/peer/volumes/{name}/allocated"}

// vacancy is what the other copies have said about their space.
type vacancy struct {
	mu     sync.Mutex // guards the fields below; never held while blocking
	asking bool
	until  replica.Time
	// They were asked about the volume from offset from on. vacant lists the ranges that take no space on any of them,
	// and cut is the offset from which on an answer may be coarse.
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

// vacantElsewhere reports whether x is known to take no space on any other copy. It does not wait: if it does not
// know, it has them asked for the trims that follow.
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

// askVacancy asks the other copies about the volume from an offset on. Nothing counts as vacant unless all answer.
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

// mayNeedNoRecord reports whether w is worth a call of changesNothing.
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

// completesAtOnce reports whether a change of x, which was a hole at the given number, can be answered without the
// volume's loop. It changes nothing, so it takes its place in the order as a read does: under the master's lease, if no
// committed record since then touches x. The connection must have committed a record, which shows that its client may
// write and that the writes of earlier clients are settled. It must have nothing in flight that the change could pass.
func (c *Conn) completesAtOnce(x record.Extent, holeAt record.Seq, imageGen uint64) bool {
	v := c.v
	if _, busy := c.oldest(); busy || holeAt == 0 || !c.committed.Load() {
		return false
	}
	return v.published.hasLease() && v.ring.Spares(x, holeAt+1, v.published.committed()) && v.imageGen.Load() == imageGen &&
		c.wasCurrent(imageGen, v.host.Clock()) && !c.meetsRollback() && !c.ended()
}

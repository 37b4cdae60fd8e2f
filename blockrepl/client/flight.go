package client

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// request is one NBD request: a piece of a caller's read, write, trim or zero, or a flush.
type request struct {
	nbdclient.Request
	sent        time.Time     // when the request was sent on the current connection
	restartedAt time.Time     // when the server last answered an earlier request, which restarts the timeout; zero if it has not
	before      int64         // the value of flight.served when the request was sent
	late        int           // how often the request has timed out; each time doubles its timeout
	left        bool          // abandoned by its caller
	done        chan struct{} // closed with the answer
}

// changes reports whether the request changes the disk.
func (r *request) changes() bool { return r.Cmd != nbdclient.Read && r.Cmd != nbdclient.Flush }

// flight tracks the requests in flight. It has no clock and no I/O. A caller that removes a request must
// complete it.
//
// Two rules keep an old write from reverting a newer one. First, a request is resent only over a newer
// attachment, which makes the servers discard everything still queued on the old connection. Second, a change
// waits for earlier overlapping changes, even abandoned ones, because NBD does not order them and a change
// whose reply was lost runs twice.
type flight struct {
	unsent    []*request // the oldest first
	out       []*request // sent and not answered, the oldest first
	served    int64      // requests that were answered
	late      int        // timeouts since the last reply; new requests inherit the count, since the volume may be blocked
	ahead     time.Time  // the earliest send time among the requests answered since the last call of overdue; zero if none
	checkedAt time.Time  // when overdue was last called
}

// next returns the next request to send and marks it as sent, or returns nil.
func (f *flight) next(now time.Time) *request {
	for i, r := range f.unsent {
		if !r.overlapsEarlier(f.out) && !r.overlapsEarlier(f.unsent[:i]) {
			f.unsent = slices.Delete(f.unsent, i, i+1)
			f.out = append(f.out, r)
			r.sent, r.before, r.late = now, f.served, max(r.late, f.late)
			return r
		}
	}
	return nil
}

// overlapsEarlier reports whether r must wait, because it changes a range that one of the earlier requests changes too.
func (r *request) overlapsEarlier(earlier []*request) bool {
	return r.changes() && slices.ContainsFunc(earlier, func(e *request) bool { return e.changes() && overlap(e, r) })
}

func overlap(a, b *request) bool { return a.Off < b.Off+b.Len && b.Off < a.Off+a.Len }

// answered removes a request that got its reply.
func (f *flight) answered(r *request) {
	f.out = remove(f.out, r)
	f.late = 0
	f.served++
	if f.ahead.IsZero() || r.sent.Before(f.ahead) {
		f.ahead = r.sent
	}
}

// leave marks r as abandoned. If r is still unsent, it removes r and returns true.
func (f *flight) leave(r *request) bool {
	r.left = true
	before := len(f.unsent)
	f.unsent = remove(f.unsent, r)
	return len(f.unsent) < before
}

// cut requeues the unanswered requests of a lost connection ahead of newer ones. It removes and returns the
// abandoned ones.
func (f *flight) cut() (dropped []*request) {
	var again []*request
	for _, r := range f.out {
		if r.left {
			dropped = append(dropped, r)
		} else {
			again = append(again, r)
		}
	}
	f.out = nil
	f.unsent = append(again, f.unsent...)
	return dropped
}

// end removes and returns all requests.
func (f *flight) end() []*request {
	all := append(f.out, f.unsent...)
	f.out = nil
	f.unsent = nil
	return all
}

// overdue reports whether any sent request has timed out. That request gets more time on the next server, because it
// may be slow everywhere even while other requests complete.
//
// A request's timeout restarts whenever an earlier request is answered, because a volume with rate limits works through
// a deep queue slowly. Requests that were sent at about the same time count as earlier, because they may be answered in
// any order.
func (f *flight) overdue(now time.Time, silence time.Duration) (overdue bool) {
	for _, r := range f.out {
		if r.before < f.served && !f.ahead.IsZero() && f.ahead.Sub(r.sent) < silence/8 {
			r.restartedAt = f.checkedAt
		}
		if min(now.Sub(r.sent), now.Sub(r.restartedAt)) >= doubledTimeout(silence, r.late) {
			r.late++
			f.late = max(f.late, r.late)
			overdue = true
		}
	}
	f.ahead = time.Time{}
	f.checkedAt = now
	return overdue
}

func remove(list []*request, r *request) []*request {
	if i := slices.Index(list, r); i >= 0 {
		return slices.Delete(list, i, i+1)
	}
	return list
}

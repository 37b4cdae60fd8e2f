package door

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a client that needs a member. Does: tries the members with staggered starts, so that a frozen one
// costs little time. Goes to: failover.go and watch.go.

// nearest returns the member that a client of server self should use: self if it has a copy in sync, or else the
// master.
func (l *Layout) nearest(self record.ServerID) record.ServerID {
	if slices.Contains(l.InSync, self) {
		return self
	}
	return l.Master
}

// order returns the servers with a copy in the order in which to try them: first, the master, those in sync, the
// others, and last. first and last may be zero.
func (l *Layout) order(first, last record.ServerID) []record.ServerID {
	rank := func(id record.ServerID) int {
		switch {
		case id == last:
			return 4
		case id == first:
			return 0
		case id == l.Master:
			return 1
		case slices.Contains(l.InSync, id):
			return 2
		}
		return 3
	}
	return slices.SortedStableFunc(slices.Values(l.Copies), func(a, b record.ServerID) int { return rank(a) - rank(b) })
}

// search tries each of a volume's members once, with staggered starts, until one of them succeeds.
type search[T any] struct {
	members []record.ServerID
	try     func(context.Context, record.ServerID) (T, error)
	final   func(error) bool // reports whether one member's error ends the search
	// prefer is called with the first successful answer. It returns the member whose answer wins instead if it arrives
	// within grace. If prefer is nil, the first answer wins.
	prefer func(first T) record.ServerID
	// isBusy, if not nil, reports whether the first answer shows that the preferred member is sound. Its answer is then awaited
	// until the search ends, or silent is closed.
	isBusy  func(first T) bool
	silent  <-chan struct{}
	discard func(T) // releases an answer that did not win; may be nil
}

type attempt[T any] struct {
	member record.ServerID
	value  T
	err    error
}

// run returns the winning answer, a final error, or a *searchError.
func (s search[T]) run(ctx context.Context) (value T, err error) {
	ctx, cancel := context.WithCancel(ctx)
	results := make(chan attempt[T], len(s.members))
	var all sync.WaitGroup
	untried := slices.Clone(s.members)
	start := func(id record.ServerID) {
		if i := slices.Index(untried, id); i >= 0 {
			untried = slices.Delete(untried, i, i+1)
			all.Go(func() {
				value, err := s.try(ctx, id)
				results <- attempt[T]{id, value, err}
			})
		}
	}
	defer func() {
		cancel()
		all.Wait()
		for len(results) > 0 {
			s.drop(<-results)
		}
	}()
	failed := new(searchError)
	for len(failed.members) < len(s.members) {
		var next <-chan time.Time
		if len(untried) > 0 {
			start(untried[0])
			next = time.After(stagger)
		}
		select {
		case <-next:
		case a := <-results: // every attempt ends with ctx
			switch {
			case a.err == nil && s.prefer == nil:
				return a.value, nil
			case a.err == nil:
				if id := s.prefer(a.value); id != a.member && slices.Contains(s.members, id) && !slices.Contains(failed.members, id) {
					start(id)
					a = s.await(id, a, results)
				}
				return a.value, nil
			case s.final(a.err):
				return value, a.err
			}
			failed.members = append(failed.members, a.member)
			failed.errs = append(failed.errs, a.err)
		}
	}
	return value, failed
}

// await returns the preferred member's answer if it succeeds in time, and first otherwise.
func (s search[T]) await(preferred record.ServerID, first attempt[T], results <-chan attempt[T]) attempt[T] {
	late := time.After(grace)
	if s.isBusy != nil && s.isBusy(first.value) {
		late = nil
	}
	for {
		select {
		case <-late:
			return first
		case <-s.silent:
			return first
		case a := <-results:
			switch {
			case a.member != preferred:
				s.drop(a)
			case a.err != nil:
				return first
			default:
				s.drop(first)
				return a
			}
		}
	}
}

func (s search[T]) drop(a attempt[T]) {
	if a.err == nil && s.discard != nil {
		s.discard(a.value)
	}
}

// searchError lists why each member failed.
type searchError struct {
	members []record.ServerID
	errs    []error
}

func (e *searchError) Error() string {
	texts := make([]string, len(e.errs))
	for i, err := range e.errs {
		texts[i] = fmt.Sprintf("server %s: %v", e.members[i], err)
	}
	slices.Sort(texts)
	return "no member serves the volume (" + strings.Join(texts, "; ") + ")"
}

// refusal returns one member's refusal if all members have refused, or nil.
func (e *searchError) refusal() (err error) {
	for _, err = range e.errs {
		if !denied(err) && !unknown(err) && !errors.Is(err, volume.ErrDiverged) {
			return nil
		}
	}
	return err
}

// rejects reports whether all members in the layout fresh have rejected the client. If they have all answered "unknown
// export", that counts only if the layout is current, because a server that the volume has left gives the same answer.
func (e *searchError) rejects(fresh *Layout) bool {
	untried := slices.ContainsFunc(fresh.Copies, func(id record.ServerID) bool { return !slices.Contains(e.members, id) })
	knows := slices.ContainsFunc(e.errs, func(err error) bool { return !unknown(err) })
	return !untried && e.refusal() != nil && (fresh.Current || knows)
}

// denied reports whether a member knows the volume and rejects the client.
func denied(err error) bool {
	return !endsUpstream(err) && (errors.Is(err, nbd.ErrNotPermitted) || errors.Is(err, nbd.ErrTLSRequired))
}

func unknown(err error) bool { return errors.Is(err, nbd.ErrUnknownExport) }

func superseded(err error) bool { return errors.Is(err, volume.ErrSuperseded) }

// forNewClient converts a failed search into an error of nbd.Exports, whose text reaches the client.
func forNewClient(err error) error {
	failed, ok := errors.AsType[*searchError](err)
	switch {
	case !ok && superseded(err) && !denied(err): // the connection has joined the group of an older one
		return fmt.Errorf("%w: %w; stop its old VM or device, which is still connected", nbd.ErrNotPermitted, err)
	case !ok:
		return err
	case failed.refusal() != nil:
		return failed.refusal()
	}
	return fmt.Errorf("%w: %v", nbd.ErrNotPermitted, err)
}

// round returns a context with the timeout for one search over all members.
func (d *Door) round(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, roundTimeout+d.cfg.PeerTimeout)
}

// Query asks the servers with a copy of the volume the question q, and returns the first answer.
func (d *Door) Query(ctx context.Context, r *Request, l Layout, q Question) (Answer, error) {
	ctx, cancel := d.round(ctx)
	defer cancel()
	a, err := search[Answer]{members: l.order(l.nearest(d.cfg.Self), record.ServerID{}), final: denied,
		try: func(ctx context.Context, id record.ServerID) (Answer, error) { return d.query(ctx, id, r, q) }}.run(ctx)
	return a, forNewClient(err)
}

// Addresses returns the NBD addresses of the copies that answer within addressTimeout, and the first
// Answer.Namesake.
func (d *Door) Addresses(ctx context.Context, r *Request, l Layout) (found []client.Addr, namesake string) {
	ctx, cancel := context.WithTimeout(ctx, addressTimeout)
	defer cancel()
	for _, reply := range relay.AskAll(ctx, l.Copies, func(ctx context.Context, id record.ServerID) (Answer, error) {
		return d.query(ctx, id, r, AskAddresses)
	}) {
		if reply.Err == nil {
			found = append(found, reply.Answer.Addresses...)
			namesake = cmp.Or(namesake, reply.Answer.Namesake)
		}
	}
	return found, namesake
}

func (d *Door) query(ctx context.Context, id record.ServerID, r *Request, q Question) (Answer, error) {
	if id == d.cfg.Self {
		return d.cfg.Backend.Query(ctx, r, q)
	}
	t, err := d.dial(ctx, id, nil)
	if err != nil {
		return Answer{}, err
	}
	defer t.Close()
	return ask[Answer](ctx, t, header{op: opQuery}, &arguments{Request: r, Question: q})
}

package daemon

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a client with queues=N, which is Linux's driver with N connections. Does: keeps the writes of each of
// the driver's queues on one connection. Goes to: the client's disk, direct or through the door.
//
// The driver closes the connection of an overdue request and at once resends the request on a sibling, under the
// same token. The first copy may still be in the network, ahead of the FIN, and must not overwrite later writes.
// Both copies name the same hardware queue in their cookie. So the first connection that brings a write of a queue
// owns the queue, and any other that brings one is closed without a reply. The client then reconnects with a new
// token.
//
// While the sockets are being installed, a queue may briefly use a sibling. So ownership begins after queuesGrace,
// when nothing can have been resent yet, and once the writes from that time have completed.

const (
	// queuesGrace counts from the opening of the last connection. The driver's shortest timeout is a second.
	queuesGrace = 750 * time.Millisecond
	// queueTags is above the depth of the driver's queues, which is 128.
	queueTags = 1 << 12
)

var (
	errResent     = errors.New("the client has resent a write on another connection")
	errIncomplete = errors.New("the client's connections do not all lead to this server; attach it with one connection, or without a load balancer")
)

// queueSets holds the queueSet of each attachment that has an open connection.
type queueSets struct {
	now func() replica.Time

	mu   sync.Mutex // guards sets and their users
	sets map[queueKey]*queueSet
}

type queueKey struct {
	volume, identity string
	token            uint64
}

// queueSet is the connections of one attachment.
type queueSet struct {
	users int

	mu      sync.Mutex // never held while blocking
	missing int        // connections that have yet to open
	whole   replica.Time
	order   cookieOrder
	owners  [client.QueuesMax]*queueDisk
	early   int           // unanswered writes from the grace period
	settled chan struct{} // closed when early drops to 0; nil unless a write waits for that
	lost    bool          // an early write was aborted, and may still be under way
}

// volumeDisk is a writable export, direct or through the door.
type volumeDisk interface {
	nbd.Disk
	nbd.NowReader
	nbd.Grower
	nbd.MetaReader
	nbd.Leaver
}

// queueDisk is one connection of a queueSet.
type queueDisk struct {
	volumeDisk
	sets *queueSets
	key  queueKey
	set  *queueSet
}

// join adds d to the n connections of an attachment.
func (q *queueSets) join(key queueKey, n int, d volumeDisk) *queueDisk {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.sets[key]
	if s == nil {
		s = &queueSet{missing: n}
		q.sets[key] = s
	}
	s.users++
	s.mu.Lock()
	defer s.mu.Unlock()
	s.missing--
	if s.missing == 0 {
		s.whole = q.now()
	}
	return &queueDisk{d, q, key, s}
}

// Close implements nbd.Disk.
func (d *queueDisk) Close() error {
	d.sets.mu.Lock()
	d.set.users--
	if d.set.users == 0 {
		delete(d.sets.sets, d.key)
	}
	d.sets.mu.Unlock()
	return d.volumeDisk.Close()
}

// Submit implements nbd.Disk.
func (d *queueDisk) Submit(ctx context.Context, w *nbd.Write) {
	early, settled, err := d.set.admit(d, w.Cookie)
	if settled != nil {
		select {
		case <-settled:
			_, _, err = d.set.admit(d, w.Cookie)
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	switch {
	case err != nil:
		d.Free(w.Data)
		w.Done(fmt.Errorf("%w: %w", nbd.ErrHang, err))
	case early:
		counted := *w
		counted.Done = func(err error) {
			d.set.finishEarly(err)
			w.Done(err)
		}
		d.volumeDisk.Submit(ctx, &counted)
	default:
		d.volumeDisk.Submit(ctx, w)
	}
}

// admit judges a write that d has received. An early one must be reported to finishEarly. If settled is not nil,
// the caller must wait for it and ask again.
func (s *queueSet) admit(d *queueDisk, cookie uint64) (early bool, settled <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	first, second := s.order.queues(cookie)
	switch {
	case s.missing > 0:
		return false, nil, errIncomplete
	case s.settled == nil && d.sets.now().Sub(s.whole) < queuesGrace: // read under mu, so that no early write follows a later one
		s.early++
		return true, nil, nil
	case s.early > 0:
		if s.settled == nil {
			s.settled = make(chan struct{})
		}
		return false, s.settled, nil
	case s.lost:
		return false, nil, errResent
	}
	for _, queue := range [...]int{first, second} {
		if owner := s.owners[queue]; owner != nil && owner != d {
			return false, nil, errResent
		}
		s.owners[queue] = d
	}
	return false, nil, nil
}

func (s *queueSet) finishEarly(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lost = s.lost || err != nil
	s.early--
	if s.early == 0 && s.settled != nil {
		close(s.settled)
	}
}

// cookieOrder is the byte order of a driver's cookies, once one of them has shown it. A cookie is a counter of 32
// bits, the queue and a tag of 16 each. Linux sends it big-endian since 6.5, and in the host's order before.
type cookieOrder struct{ big, little bool }

// queues returns the queue that a cookie names twice, or both candidates if it fits either order. Cookies of an
// unknown layout all count as queue 0, which is safe.
func (o *cookieOrder) queues(cookie uint64) (first, second int) {
	big, isBig := queueOf(cookie)
	little, isLittle := queueOf(bits.ReverseBytes64(cookie))
	if !o.big && !o.little && isBig != isLittle {
		*o = cookieOrder{isBig, isLittle}
	}
	switch {
	case o.big:
		return big, big
	case o.little:
		return little, little
	}
	return big, little
}

func queueOf(cookie uint64) (queue int, ok bool) {
	queue = int(uint16(cookie >> 16))
	tag := uint16(cookie)
	if queue >= client.QueuesMax || tag >= queueTags {
		return 0, false
	}
	return queue, true
}

package archive

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the heartbeats of all servers in a store. Does: keeps the newest of each server, and combines their
// entries about a volume. Goes to: standbys, which read a volume only if it has changed, and the catalog.

const (
	// LiveFor is how long a heartbeat's volumes count as live after the heartbeat was first read. It is measured by the
	// reader's clock alone.
	LiveFor = 2 * HeartbeatEvery
	// relistEvery is the interval between two listings of the heartbeats. A listing finds the heartbeats of dead
	// servers, and of servers with wrong clocks.
	relistEvery = 2 * time.Minute
	// A poll reads only quietPerPoll of the heartbeats whose entries have not changed lately, so that its cost hardly
	// grows with the number of idle servers. Each of them is read after quietMax at the latest.
	quietPerPoll = 4
	quietMax     = 25 * time.Second
)

// beat is a server's heartbeat together with the list of entries to which it refers. It is immutable.
type beat struct {
	heartbeat
	listed  map[record.VolumeID]HeartbeatEntry
	entries map[record.VolumeID]HeartbeatEntry // the entries of listed, overridden by the heartbeat's own
	digest  uint64                             // a hash of all entries' volumes and digests
	arrived time.Time                          // when it was first read
	moved   time.Time                          // when the entries of this heartbeat last changed
}

// readBeat reads a heartbeat and its list. known is the result of the last read, or nil, and is returned if the store
// has no later heartbeat.
func readBeat(ctx context.Context, s objstore.Store, k Key, name string, known *beat) (*beat, error) {
	h, err := readHeartbeat(ctx, s, k, name)
	if err != nil {
		return nil, err
	}
	if known != nil && h.Run == known.Run && h.Count <= known.Count { // a delayed write may have replaced a later one
		return known, nil
	}
	b := &beat{heartbeat: h, listed: map[record.VolumeID]HeartbeatEntry{}, arrived: time.Now()}
	if known != nil && known.List == h.List {
		b.listed = known.listed
	} else if h.List != "" {
		list, err := readHeartbeat(ctx, s, k, h.List)
		if err != nil {
			return nil, err
		}
		for _, n := range list.Entries {
			b.listed[n.Volume] = n
		}
	}
	b.entries = maps.Clone(b.listed)
	for _, n := range h.Entries {
		b.entries[n.Volume] = n
	}
	for id, n := range b.entries {
		b.digest += n.Digest ^ binary.LittleEndian.Uint64(id[:])
	}
	if known != nil {
		b.moved = known.moved
		if !maps.Equal(known.entries, b.entries) {
			b.moved = b.arrived
		}
	}
	return b, nil
}

// watched is what a reader knows about one heartbeat object.
type watched struct {
	beat     *beat     // nil if none could be read
	read     time.Time // the time of the last attempt to read it; zero makes the next poll read it
	stamp    time.Time // the object's time in the last listing
	enrolled time.Time // when the current period's servers object last named it
}

// Heartbeats follows the servers' heartbeats in one store, as far as one key decrypts them. It is safe for concurrent
// use.
type Heartbeats struct {
	pollLock chan struct{} // held by a poll

	// Owned by the holder of pollLock.
	names        map[string]*watched
	listed       time.Time
	began, ended time.Time // the start and end of the last poll
	thorough     bool      // the last poll read all heartbeats that may have changed
	err          error

	mu    sync.Mutex // guards beats, whose elements never change
	beats []*beat
}

// NewHeartbeats returns a reader that has read nothing yet.
func NewHeartbeats() *Heartbeats {
	return &Heartbeats{pollLock: make(chan struct{}, 1), names: map[string]*watched{}}
}

// Poll looks for new heartbeats. If another poll has ended less than maxAge ago, it only returns that poll's error.
// With a maxAge of 0 it finds all heartbeats that were stored before the call.
func (h *Heartbeats) Poll(ctx context.Context, s objstore.Store, k Key, maxAge time.Duration) error {
	called := time.Now()
	if err := clock.Take(ctx, h.pollLock); err != nil {
		return err
	}
	defer func() { <-h.pollLock }()
	if time.Since(h.ended) < maxAge || h.thorough && h.began.After(called) {
		return h.err
	}
	began := time.Now()
	err := h.find(ctx, s)
	err = cmp.Or(err, h.read(ctx, s, k, h.due(began, maxAge == 0)))
	var beats []*beat
	for _, name := range slices.Sorted(maps.Keys(h.names)) {
		if b := h.names[name].beat; b != nil {
			beats = append(beats, b)
		}
	}
	h.mu.Lock()
	h.beats = beats
	h.mu.Unlock()
	if ctx.Err() == nil { // a canceled poll is not remembered, because its error concerns only this caller
		h.began = began
		h.ended = time.Now()
		h.thorough = maxAge == 0
		h.err = err
	}
	return err
}

// find updates h.names, the set of heartbeats to watch, from the period's servers object and an occasional listing.
func (h *Heartbeats) find(ctx context.Context, s objstore.Store) error {
	now := time.Now()
	periods := []time.Duration{0}
	relists := now.Sub(h.listed) >= relistEvery
	if relists {
		periods = append(periods, -1, 1) // the writer's clock may be ahead
	}
	named := map[string]bool{}
	for _, period := range periods {
		names, _, err := loadServers(ctx, s, now.Add(period*HeartbeatPeriod))
		if err != nil {
			return err
		}
		for _, name := range names {
			named[name] = true
			if w := h.watch(name); period == 0 {
				w.enrolled = now
			}
		}
	}
	if !relists {
		return nil
	}
	listed, err := listHeartbeats(ctx, s)
	if err != nil {
		return err
	}
	for _, o := range listed {
		named[o.Name] = true
		if w := h.watch(o.Name); !w.stamp.Equal(o.Time) {
			w.stamp = o.Time
			w.read = time.Time{}
		}
	}
	h.listed = now
	maps.DeleteFunc(h.names, func(name string, w *watched) bool { return !named[name] && !w.isLive(now) })
	return nil
}

// watch returns the reader's state for the heartbeat with this name, and creates it if needed. Beyond serversMax names,
// a new state is not kept.
func (h *Heartbeats) watch(name string) *watched {
	w := cmp.Or(h.names[name], &watched{})
	if len(h.names) < serversMax {
		h.names[name] = w
	}
	return w
}

func (w *watched) isLive(now time.Time) bool {
	return w.beat != nil && now.Sub(w.beat.arrived) < LiveFor
}

// due returns the names of the heartbeats that this poll must read, the longest unread first.
func (h *Heartbeats) due(now time.Time, thorough bool) (list []string) {
	longestUnread := func(a, b string) int { return cmp.Or(h.names[a].read.Compare(h.names[b].read), cmp.Compare(a, b)) }
	quiet := 0
	for _, name := range slices.SortedFunc(maps.Keys(h.names), longestUnread) {
		w := h.names[name]
		switch {
		case w.read.IsZero():
		case !w.isLive(now) && w.enrolled.Before(now): // the heartbeat's server has died, or uses the next period's name
			continue
		case thorough, now.Sub(w.read) >= quietMax, w.beat != nil && now.Sub(w.beat.moved) < HeartbeatEvery:
		case w.beat != nil && quiet < quietPerPoll: // a heartbeat that was never readable belongs to a cluster with another key
			quiet++
		default:
			continue
		}
		list = append(list, name)
	}
	return list
}

// read reads the named heartbeats, and returns the first failure of the store. If there are only a few, it reads them
// one after the other, so that they share a connection.
func (h *Heartbeats) read(ctx context.Context, s objstore.Store, k Key, names []string) (failure error) {
	type result struct {
		beat *beat
		err  error
	}
	began := time.Now()
	get := func(ctx context.Context, name string) (r result, _ error) {
		r.beat, r.err = readBeat(ctx, s, k, name, h.names[name].beat)
		return r, nil
	}
	take := func(name string, r result) error {
		w := h.names[name]
		switch {
		case r.err == nil:
			if w.beat == nil && !w.stamp.IsZero() && began.Sub(w.stamp) > listAgain { // an old heartbeat of a long dead server must not count as new
				r.beat.arrived = w.stamp
			}
			w.beat = r.beat
			w.read = began
		case IsUnreadable(r.err): // keep the last readable heartbeat, which expires by itself
			w.read = began
		default:
			failure = cmp.Or(failure, r.err)
		}
		return nil
	}
	atOnce := 1
	if len(names) > 2*quietPerPoll {
		atOnce = len(names)
	}
	for batch := range slices.Chunk(names, atOnce) {
		if err := objstore.Prefetch(ctx, batch, get, take); err != nil || failure != nil {
			return cmp.Or(failure, err)
		}
	}
	return ctx.Err()
}

func (h *Heartbeats) current() []*beat {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.beats
}

// Digest returns a number that changes when a volume appears, or gets another manifest or description.
func (h *Heartbeats) Digest() (sum uint64) {
	for _, b := range h.current() {
		sum += b.digest
	}
	return sum
}

// Sign is a sign of life: it says that a volume existed at Time, and that Number was its last committed record.
type Sign struct {
	Time   time.Time
	Epoch  record.Epoch
	Number record.Seq
}

// News is what the heartbeats say about one volume.
type News struct {
	Seen time.Time // the last time at which any server reported the volume as live; zero if no heartbeat names it
	// Sign comes from the server with the latest epoch and record, so that a server that was cut off cannot hide later
	// writes.
	Sign Sign
	// Live is set while some server reports the volume as live and knows of all its writes. Suspended is set while a
	// reporting server may be cut off from the others. Stored is the last record that any of these servers has seen in
	// the archive.
	Live, Suspended bool
	Stored          record.Seq

	Digests  []uint64 // one for each reporting server; it changes with the manifest or description
	segments []LogSegment
}

// Of returns what the heartbeats said about a volume at the last poll.
func (h *Heartbeats) Of(id record.VolumeID) (news News) {
	var signs []Sign
	for _, b := range h.current() {
		n, ok := b.entries[id]
		if !ok {
			continue
		}
		sign := Sign{b.Time, n.Epoch, n.Number}
		if n.Ended != 0 {
			sign.Time = time.Unix(0, n.Ended).UTC()
		}
		signs = append(signs, sign)
		news.Seen = order.Later(news.Seen, sign.Time)
		news.Digests = append(news.Digests, n.Digest)
		if n.Ended == 0 && time.Since(b.arrived) < LiveFor {
			news.add(n)
		}
	}
	for _, s := range signs {
		best := news.Sign
		abandoned := news.Seen.Sub(s.Time) >= quietFor // the cluster may have gone on without that server's writes
		if !abandoned && cmp.Or(s.Epoch.Compare(best.Epoch), cmp.Compare(s.Number, best.Number), s.Time.Compare(best.Time)) > 0 {
			news.Sign = s
		}
	}
	return news
}

// add merges into n the heartbeat entry of a server that reports the volume as live.
func (n *News) add(heartbeatEntry HeartbeatEntry) {
	if heartbeatEntry.Suspended {
		n.Suspended = true
	} else {
		n.Live = true
	}
	n.Stored = max(n.Stored, heartbeatEntry.Stored)
	for name := range strings.FieldsSeq(heartbeatEntry.Segments) {
		if p, ok := ParseSegment(name); ok {
			n.segments = append(n.segments, p)
		}
	}
}

// Outdates reports whether a volume's manifest or description has changed in the archive since the news earlier: the
// heartbeats in n name a version that those in earlier did not.
func (n News) Outdates(earlier News) bool {
	return slices.ContainsFunc(n.Digests, func(digest uint64) bool { return !slices.Contains(earlier.Digests, digest) })
}

// SegmentsAfter returns the log segments that lead from a position to record n.Stored, or nil unless the heartbeats
// name them all.
func (n News) SegmentsAfter(at record.Pos) (chain []LogSegment) {
	for at.Seq < n.Stored {
		i := slices.IndexFunc(n.segments, func(p LogSegment) bool { return p.From == at })
		if i < 0 {
			return nil
		}
		chain = append(chain, n.segments[i])
		at = n.segments[i].To
	}
	return chain
}

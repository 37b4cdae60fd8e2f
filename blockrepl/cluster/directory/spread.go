package directory

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	core "github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: changes made here, new links, and a timer. Does: sends changes to the peers and compares digests
// with them (rule N1). Goes to: Serve on the peers.

// peer is the state of the exchange on one link.
type peer struct {
	session uint64
	unsent  map[core.Key]bool
	fetch   bool // digests are to be compared, and the peer's differing buckets fetched
	offer   bool // with fetch: the peer is then asked to fetch in turn
	fetched bool // that has succeeded on this link
	intact  bool // and the peer counted toward a majority when it began
	busy    bool
	retryAt time.Duration
}

// pushLocked queues entries for the linked peers, except those in skip.
func (d *Directory) pushLocked(entries []core.Entry, skip map[record.ServerID]bool) {
	if len(entries) == 0 {
		return
	}
	d.watchLinksLocked()
	for id, p := range d.peers {
		if skip[id] {
			continue
		}
		for _, e := range entries {
			p.unsent[e.Key()] = true
		}
		if len(p.unsent) > unsentMax {
			clear(p.unsent)
			p.fetch, p.offer = true, true
		}
	}
	signal(d.wake)
}

// watchLinksLocked brings peers up to date with the links.
func (d *Directory) watchLinksLocked() {
	others := d.opt.Host.Others()
	maps.DeleteFunc(d.peers, func(id record.ServerID, p *peer) bool { return d.opt.Host.Link(id).Session != p.session })
	for _, id := range others {
		if l := d.opt.Host.Link(id); l.Session != 0 && !l.Mute && d.peers[id] == nil {
			d.peers[id] = &peer{session: l.Session, unsent: map[core.Key]bool{}, fetch: true}
		}
	}
}

// runSpreader starts the exchanges that are due, until ctx ends.
func (d *Directory) runSpreader(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	starting := time.After(min(firstLinksWait, d.opt.PeerTimeout))
	endStart := sync.OnceFunc(func() { starting = nil; close(d.heard) })
	defer endStart()
	for turn := d.opt.Rand() >> 1; ; {
		select {
		case <-ctx.Done():
			return
		case <-d.wake:
		case <-timer.C:
		case <-starting:
			endStart()
		}
		if (starting != nil || !d.Merged()) && d.noteMerged() {
			endStart()
		}
		d.mu.Lock()
		d.watchLinksLocked()
		now := d.opt.Clock()
		if now >= d.compareAt {
			d.rest = min(max(d.rest*3/2, d.opt.PeerTimeout), restTimeoutsMax*d.opt.PeerTimeout)
			d.compareAt, turn = now+d.rest, turn+1
			if ids := slices.SortedFunc(maps.Keys(d.peers), record.ServerID.Compare); len(ids) > 0 {
				p := d.peers[ids[turn%uint64(len(ids))]]
				p.fetch, p.offer = true, true
			}
		}
		timer.Reset(d.startExchangesLocked(now) - now)
		d.mu.Unlock()
	}
}

// noteMerged reports whether this server has merged with a majority over its present links, and records that.
func (d *Directory) noteMerged() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	voters := d.Voters() // under the lock, so that they include those that the fetches have brought
	if d.Merged() {
		return core.Majority(voters, func(id record.ServerID) bool { return d.sourceLocked(id) >= core.Forgetful }) == nil
	}
	var sources []core.Source
	for _, id := range voters {
		sources = append(sources, d.sourceLocked(id))
	}
	if !core.MayCount(sources) {
		return false
	}
	d.merged.Store(true)
	d.announce()
	signal(d.urgent) // after a crash the servers that it has heard may be away
	return true
}

func (d *Directory) sourceLocked(id record.ServerID) core.Source {
	p := d.peers[id]
	switch s, _ := d.Table().Server(id); {
	case p != nil && p.intact || d.opt.Host.Link(id).Mute:
		return core.Intact
	case p != nil && p.fetched || id == d.opt.ID:
		return core.Forgetful
	case s.Version > 0:
		return core.Silent
	}
	return core.Unseen
}

// startExchangesLocked returns when it must be called again.
func (d *Directory) startExchangesLocked(now time.Duration) (next time.Duration) {
	next = d.compareAt
	for id, p := range d.peers {
		fetch := p.fetch && d.comparing < comparesMax
		if p.busy || !fetch && len(p.unsent) == 0 {
			continue
		}
		if now < p.retryAt {
			next = min(next, p.retryAt)
			continue
		}
		keys, offer := p.unsent, p.offer
		p.unsent, p.busy = map[core.Key]bool{}, true
		if fetch {
			p.fetch, p.offer = false, false
			d.comparing++
		}
		d.opt.Host.Go(func(ctx context.Context) { d.exchange(ctx, id, p, keys, fetch, offer) })
	}
	return next
}

// exchange sends changes to a peer and, with fetch, compares digests.
func (d *Directory) exchange(ctx context.Context, to record.ServerID, p *peer, keys map[core.Key]bool, fetch, offer bool) {
	var entries []core.Entry
	for key := range keys {
		e, _ := d.Table().Get(key)
		entries = append(entries, e)
	}
	intact, err := false, d.send(ctx, to, entries)
	if err == nil && fetch {
		intact, err = d.compare(ctx, to, offer)
	}
	if err != nil {
		d.opt.Logger.Debug("cannot exchange the directory with a server", "peer", to.String(), "err", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	p.busy = false
	if fetch {
		d.comparing--
		p.fetched, p.intact = p.fetched || err == nil, p.intact || intact && err == nil
	}
	if len(keys) > 0 {
		p.retryAt = d.opt.Clock() + pushPause
	}
	if err != nil {
		p.fetch, p.offer, p.retryAt = true, true, d.opt.Clock()+d.opt.PeerTimeout/2
	}
	if fetch || p.fetch || len(p.unsent) > 0 {
		signal(d.wake)
	}
}

func (d *Directory) send(ctx context.Context, to record.ServerID, entries []core.Entry) error {
	for batch := range slices.Chunk(entries, batchMax) {
		if _, err := d.ask(ctx, to, &Request{Entries: batch}); err != nil {
			return err
		}
	}
	return nil
}

// compare fetches the buckets in which a peer differs. With offer it asks the peer to do likewise, if the two still
// differ. It reports whether the peer counted toward a majority from the first bucket on.
func (d *Directory) compare(ctx context.Context, to record.ServerID, offer bool) (intact bool, err error) {
	r, err := d.ask(ctx, to, &Request{})
	intact = r.Counts
	if err != nil || r.Digest == d.Table().Digest() {
		return intact, err
	}
	for from := 0; from < core.Buckets; from = max(r.Next, from+1) {
		if r, err = d.ask(ctx, to, &Request{Sums: new(d.Table().Sums()), From: from}); err != nil {
			return false, err
		}
	}
	if offer && r.Digest != d.Table().Digest() {
		_, err = d.ask(ctx, to, &Request{Fetch: true})
	}
	return intact, err
}

package dirsync

import (
	"context"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: changes made here, new links, and a timer. Does: sends changes to the peers and compares digests
// with them (rule N1). Goes to: Serve on the peers.

// peer is the state of the exchange on one link.
type peer struct {
	session uint64
	unsent  map[directory.Key]bool
	fetch   bool      // digests are to be compared, and the peer's differing buckets fetched
	offer   bool      // after the fetch, the peer is asked to fetch from this server too
	fetched bool      // a fetch has succeeded on this link
	intact  bool      // a fetch has succeeded, and the peer counted toward a majority when it began
	job     *jobs.Job // runs the exchanges with this peer
}

// pushLocked queues entries for the linked peers, except those in skip.
func (d *Directory) pushLocked(entries []directory.Entry, skip map[record.ServerID]bool) {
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
			p.fetch = true
			p.offer = true
		}
	}
	d.spreader.Wake()
}

// watchLinksLocked drops the entries of d.peers whose link has ended, and adds one for each new link.
func (d *Directory) watchLinksLocked() {
	for id, p := range d.peers {
		if d.opt.Host.Link(id).Session != p.session {
			p.job.End()
			delete(d.peers, id)
		}
	}
	for _, id := range d.opt.Host.Others() {
		if l := d.opt.Host.Link(id); l.Session != 0 && d.peers[id] == nil {
			job := d.opt.Jobs.Add(jobs.Kind{Name: "exchange directory", Routine: true, Offered: true, Retry: jobs.Steady(d.opt.PeerTimeout / 2), Then: d.spreader}, nil)
			job.About("", "with "+id.String())
			d.peers[id] = &peer{session: l.Session, unsent: map[directory.Key]bool{}, fetch: true, job: job}
		}
	}
}

// spread is the job that starts the due exchanges with peers: it pushes queued changes, and periodically picks the next
// peer with which to compare digests.
func (d *Directory) spread(context.Context) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.opt.Clock()
	if d.startEnds == 0 {
		d.startEnds, d.turn = now+min(firstLinksWait, d.opt.PeerTimeout), d.opt.Rand()>>1
	}
	starting := now < d.startEnds
	merged := (starting || !d.Informed() || !d.Upgraded()) && d.noteMergedLocked()
	if merged {
		d.informed.Store(true)
		d.noteUpgradedLocked()
	}
	if merged || !starting {
		d.endStart()
	} else {
		d.spreader.WakeIn(d.startEnds - now)
	}
	d.watchLinksLocked()
	ids := slices.SortedFunc(maps.Keys(d.peers), record.ServerID.Compare)
	if now >= d.compareAt {
		d.pause = backoff.Between(d.opt.PeerTimeout, pauseTimeoutsMax*d.opt.PeerTimeout).Next(d.pause)
		d.compareAt = now + d.pause
		d.turn++
		if len(ids) > 0 {
			p := d.peers[ids[d.turn%uint64(len(ids))]]
			p.fetch = true
			p.offer = true
		}
	}
	for _, id := range ids {
		d.startExchangeLocked(id, d.peers[id])
	}
	d.spreader.Pause(d.compareAt - now)
	return nil
}

// noteMergedLocked reports whether this server has fetched the directory from a majority over its current links. The
// first time, it sets Merged.
func (d *Directory) noteMergedLocked() bool {
	voters := d.Voters() // read under the lock, so that it includes the servers that the fetches have added
	if d.Merged() {
		return directory.Majority(voters, func(id record.ServerID) bool { return d.sourceLocked(id) >= directory.Forgetful }) == nil
	}
	var sources []directory.Source
	for _, id := range voters {
		sources = append(sources, d.sourceLocked(id))
	}
	if !directory.MayCount(sources) {
		return false
	}
	d.merged.Store(true)
	d.announceLocked()
	d.saver.Wake() // save at once, because after a crash the peers that it fetched from may be down
	return true
}

// noteUpgradedLocked opens the gate of an upgrade if no server is behind. The server must have fetched the directory
// from a majority, because the others may have gone back to the previous release while it was down.
func (d *Directory) noteUpgradedLocked() {
	if d.Upgraded() || len(d.View().Behind()) > 0 {
		return
	}
	d.upgraded.Store(true)
	d.announceLocked()
	d.saver.Wake()
}

func (d *Directory) sourceLocked(id record.ServerID) directory.Source {
	p := d.peers[id]
	switch s, _ := d.Metadata().Server(id); {
	case p != nil && p.intact:
		return directory.Intact
	case p != nil && p.fetched || id == d.opt.ID:
		return directory.Forgetful
	case s.Version > 0:
		return directory.Silent
	}
	return directory.Unseen
}

// startExchangeLocked starts an exchange with a peer, if one is due and none is under way.
func (d *Directory) startExchangeLocked(id record.ServerID, p *peer) {
	keys := p.unsent
	fetch := p.fetch && d.comparing < comparesMax
	offer := p.offer
	if !fetch && len(keys) == 0 {
		return
	}
	if !p.job.Offer(0, func(ctx context.Context) error { return d.exchange(ctx, id, p, keys, fetch, offer) }) {
		return
	}
	p.unsent = map[directory.Key]bool{}
	if fetch {
		p.fetch = false
		p.offer = false
		d.comparing++
	}
}

// exchange sends changes to a peer and, with fetch, compares digests.
func (d *Directory) exchange(ctx context.Context, to record.ServerID, p *peer, keys map[directory.Key]bool, fetch, offer bool) error {
	intact := false
	err := d.send(ctx, to, entriesOf(d.Metadata(), keys))
	if err == nil && fetch {
		intact, err = d.compare(ctx, to, offer)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if fetch {
		d.comparing--
		p.fetched = p.fetched || err == nil
		p.intact = p.intact || intact && err == nil
	}
	if err != nil {
		p.fetch = true
		p.offer = true
	} else if len(keys) > 0 {
		p.job.Pause(pushPause)
	}
	return err
}

func (d *Directory) send(ctx context.Context, to record.ServerID, entries []directory.Entry) error {
	for batch := range slices.Chunk(entries, batchMax) {
		if _, err := d.ask(ctx, to, &Request{Entries: batch}); err != nil {
			return err
		}
	}
	return nil
}

// compare fetches the entries of the hash buckets in which a peer's directory differs. With offer it asks the peer to
// fetch too, if the two still differ. intact reports whether the peer already counted toward a majority when the
// comparison began.
func (d *Directory) compare(ctx context.Context, to record.ServerID, offer bool) (intact bool, err error) {
	r, err := d.ask(ctx, to, &Request{})
	intact = r.Counts
	if err != nil || r.Digest == d.Metadata().Digest() {
		return intact, err
	}
	for from := 0; from < directory.Buckets; from = max(r.Next, from+1) {
		if r, err = d.ask(ctx, to, &Request{Sums: new(d.Metadata().Sums()), From: from}); err != nil {
			return false, err
		}
	}
	if offer && r.Digest != d.Metadata().Digest() {
		_, err = d.ask(ctx, to, &Request{Fetch: true})
	}
	return intact, err
}

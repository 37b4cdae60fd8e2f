package dirsync

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a peer's Directory, or this server's own. Does: answers one Request. Goes to: the metadata, and the
// claims that this server has granted.

// Route calls Serve on a peer. It also works over links without TLS, because an operator who runs servers without TLS
// has declared their network trusted.
var Route = relay.Route[*Request, Reply]{Path: "/peer/directory", Plain: true}

// Request is a message to another Directory. Its parts are optional, and are carried out in this order.
type Request struct {
	Release []directory.Claim `json:"release,omitempty"`
	// Claims must all be granted, or the rest of the request is refused. With Lasting the receiver holds them until
	// they are released; otherwise it only checks them.
	Claims  []directory.Claim `json:"claims,omitempty"`
	Lasting bool              `json:"hold,omitempty"`
	Entries []directory.Entry `json:"entries,omitempty"` // to merge
	Durable bool              `json:"durable,omitempty"` // reply once Entries are on disk, and return any newer versions of them
	Urgent  bool              `json:"urgent,omitempty"`  // reply at once, but start writing Entries to disk now

	Keys  []directory.Key `json:"keys,omitempty"`  // send these entries
	Names []string        `json:"names,omitempty"` // send the volumes that hold these names
	// Removed asks for the volumes that were removed under this name.
	Removed string `json:"removed,omitempty"`
	// Sums holds the sender's checksum of each hash bucket of entries. It asks for the entries of the buckets that
	// differ, beginning with bucket From.
	Sums *directory.Sums `json:"sums,omitempty"`
	From int             `json:"from,omitempty"`
	// Fetch asks the receiver to compare digests and fetch from the sender, which has entries that the receiver lacks.
	Fetch bool `json:"fetch,omitempty"`
}

// Reply answers a Request.
type Reply struct {
	Digest  uint64                `json:"digest"`
	Counts  bool                  `json:"counts,omitempty"` // the server counts toward a majority; see Directory.Merged
	Door    bool                  `json:"door,omitempty"`
	Taken   *directory.TakenError `json:"taken,omitempty"` // why a claim was refused
	Entries []directory.Entry     `json:"entries,omitempty"`
	Next    int                   `json:"next,omitempty"` // the From of the next request; directory.Buckets at the end
}

// Serve answers a server's request.
func (d *Directory) Serve(ctx context.Context, from record.ServerID, q *Request) (r Reply, err error) {
	if q == nil || q.From < 0 || len(q.Keys)+len(q.Names)+len(q.Claims) > batchMax {
		return r, errors.New("a request to the directory is out of bounds: it is empty, has a negative position, or asks for too many entries")
	}
	if err := check(q.Entries); err != nil {
		return r, err
	}
	// Read Merged before the metadata, so that Counts never vouches for entries that were read before the merge.
	r.Counts = d.Merged()
	r.Door = d.opt.Door
	r.Taken = d.apply(from, q)
	if r.Taken == nil && q.Durable {
		if err := d.Flush(ctx); err != nil {
			return r, err
		}
	}
	if q.Urgent {
		d.saver.Wake()
	}
	t := d.Metadata()
	r.Digest = t.Digest()
	if q.Sums != nil {
		r.Entries, r.Next = t.Differing(q.Sums, q.From, batchMax)
	}
	for _, sent := range q.Entries {
		if e, ok := t.Overtaker(sent); ok && q.Durable {
			r.Entries = append(r.Entries, e)
		}
	}
	for _, key := range q.Keys {
		if e, ok := t.Get(key); ok {
			r.Entries = append(r.Entries, e)
		}
	}
	for _, name := range q.Names {
		for _, v := range t.Holders(name) {
			r.Entries = append(r.Entries, v.Entry())
		}
	}
	for _, v := range wanted(t, q) {
		r.Entries = append(r.Entries, v.Entry())
	}
	return r, nil
}

// wanted returns the volumes that a request needs but whose keys the sender cannot know, up to batchMax: those most
// recently removed under a name, or those of a server that is to be retired.
func wanted(t *directory.Metadata, q *Request) (list []directory.Volume) {
	if q.Removed != "" {
		list = t.Removals(q.Removed)
	}
	for _, c := range q.Claims {
		if !c.Retire.IsZero() {
			list = append(list, slices.DeleteFunc(t.Volumes(directory.Living), func(v directory.Volume) bool { return !v.Has(c.Retire) })...)
		}
	}
	return list[:min(len(list), batchMax)]
}

// apply grants the claims and merges the entries of q in one step, so that no other request comes between.
func (d *Directory) apply(from record.ServerID, q *Request) *directory.TakenError {
	for _, c := range q.Claims {
		if q.Lasting && d.opt.Unlisted != nil && d.opt.Unlisted(c) {
			return &directory.TakenError{Name: c.Name, By: d.opt.ID, Unlisted: true}
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.peers[from]; p != nil && q.Fetch {
		p.fetch = true
		d.spreader.Wake()
	}
	for _, c := range q.Release {
		d.grants.Release(c)
	}
	for _, c := range q.Claims {
		taken := d.grants.Check(d.Metadata(), c, d.opt.Clock())
		if q.Lasting {
			taken = d.grants.Grant(d.Metadata(), c, directory.Claimant{Server: from, Session: d.opt.Host.Link(from).Session}, d.opt.Clock())
		}
		if taken != nil {
			return taken
		}
	}
	d.mergeLocked(q.Entries)
	for _, e := range q.Entries {
		if v := e.Volume; v != nil && v.State != directory.New { // the stored entry now holds the name, so the claim is no longer needed
			d.grants.Release(directory.Claim{Name: v.Name, Volume: v.ID})
		}
	}
	return nil
}

// ask sends a request to a server, which may be this one, and merges the entries of its reply.
func (d *Directory) ask(ctx context.Context, to record.ServerID, q *Request) (Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeouts*d.opt.PeerTimeout)
	defer cancel()
	if to == d.opt.ID {
		return d.Serve(ctx, to, q)
	}
	r, err := d.opt.Host.Ask(ctx, to, q)
	if err != nil {
		return r, err
	}
	entries := r.Entries
	if r.Taken != nil && r.Taken.Holder != nil {
		entries = append(slices.Clone(entries), r.Taken.Holder.Entry())
	}
	return r, d.Merge(to, entries)
}

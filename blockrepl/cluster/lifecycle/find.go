package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client or a command that has a volume's id. Does: asks the members that the directory lists where
// the volume is now. Goes to: the caller.

// Location says which servers hold a volume and which is its master, according to the server Source.
type Location struct {
	Name    string            `json:"name"`
	ID      record.VolumeID   `json:"id,omitzero"` // zero before its creation
	Members []record.ServerID `json:"members"`     // witnesses included
	Master  record.ServerID   `json:"master,omitzero"`
	Epoch   record.Epoch      `json:"epoch,omitzero"`
	Usable  bool              `json:"usable"`           // clients can write at Source, so its list of members is current
	Leased  bool              `json:"leased,omitempty"` // Source is the master and holds a lease, so no other master can exist
	Source  record.ServerID   `json:"source"`
}

// The ranks of a Location by its source, from the least to the most trustworthy.
const (
	fromNobody = iota
	fromFormerMember
	fromMember
	fromUsableMember
	fromMaster
)

func (at *Location) rank() int {
	switch {
	case at.Source.IsZero():
		return fromNobody
	case !slices.Contains(at.Members, at.Source):
		return fromFormerMember
	case at.Leased:
		return fromMaster
	case at.Usable:
		return fromUsableMember
	}
	return fromMember
}

// outranks reports whether at deserves more trust than o.
func (at *Location) outranks(o *Location) bool {
	if cmd := cmp.Or(cmp.Compare(at.rank(), o.rank()), at.Epoch.Compare(o.Epoch)); cmd != 0 {
		return cmd > 0
	}
	return !at.Source.IsZero() && (o.ID.IsZero() || at.Source == at.Master)
}

// Locate finds a living volume anywhere in the cluster: by id, or by name if id is zero. It returns ErrNotFound
// if no reachable server has it, and the errors of Identify.
func (l *Volumes) Locate(ctx context.Context, name string, id record.VolumeID) (at Location, err error) {
	if id.IsZero() {
		if id, err = l.Identify(ctx, name); err != nil {
			return at, err
		}
	}
	name = cmp.Or(name, id.String())
	if !id.IsZero() {
		at = l.find(ctx, name, id, fromUsableMember)
	}
	d, listed := l.listing(id)
	// The directory may be outdated: all of the volume's copies may have moved.
	if at.rank() < fromUsableMember && listed && ctx.Err() == nil {
		l.refresh(ctx, "", id)
		if now, _ := l.listing(id); !slices.Equal(now.MemberIDs(), d.MemberIDs()) {
			at = l.find(ctx, name, id, fromUsableMember)
		}
	}
	at = l.search(ctx, name, id, at)
	if at.rank() > fromNobody {
		return at, nil
	}
	if d.State == directory.Living {
		return at, cmp.Or(ctx.Err(), errUnreachable(&d))
	}
	return at, cmp.Or(ctx.Err(), errNoVolume(name))
}

// WhyMissing explains why no server was found for a volume, if it exists or may exist. It goes by name if id is
// zero, and returns nil only if the cluster has no such volume.
func (l *Volumes) WhyMissing(ctx context.Context, name string, id record.VolumeID) error {
	d, listed := l.listing(id)
	if holders := l.Directory.Metadata().Holders(name); id.IsZero() && len(holders) > 0 {
		d = holders[0]
		listed = true
	}
	switch {
	case !listed || d.State != directory.Living: // a majority may know better: a removed volume may have been undeleted
		return l.doubt(ctx, "there is a volume "+name)
	case !slices.ContainsFunc(d.MemberIDs(), l.answers):
		return errUnreachable(&d)
	}
	return cmp.Or(l.doubt(ctx, "volume "+name+" is still on "+roster.Listed(d.MemberIDs())),
		finding.Errorf("%w: volume %s exists, but none of its servers (%s) has answered for it; see `%v`", ErrUnreachable, d.Name, roster.Listed(d.MemberIDs()), finding.Run("status", d.Name)))
}

// doubt returns an error if too few servers answer for this server to be sure that its directory is current. what is
// the fact in question, for the error's text.
func (l *Volumes) doubt(ctx context.Context, what string) error {
	if few := l.Directory.Doubt(ctx); few != nil {
		return fault.Because(client.CauseUnavailable, fmt.Errorf("server %s cannot know whether %s: %s; %s", l.ID, what, few.Reason(), few.Next()))
	}
	return nil
}

func errUnreachable(d *directory.Volume) error {
	return finding.Errorf("%w: none of the servers of volume %s answers (%s); see `%v`", ErrUnreachable, d.Name, roster.Listed(d.MemberIDs()), finding.Run("status"))
}

func errNoVolume(name string) error {
	return fmt.Errorf("%w: no server that answers has a volume %q", ErrNotFound, name)
}

// find asks a volume's members for its Location, and returns the most trustworthy answer. It returns as soon as an
// answer reaches the rank given as enough, and takes at most the peer timeout.
func (l *Volumes) find(ctx context.Context, name string, id record.VolumeID, enough int) Location {
	d, _ := l.listing(id)
	members := d.MemberIDs()
	var best Location
	if v := l.Server.ByID(id); v != nil {
		best = l.locationHere(ctx, v, enough < fromMaster)
		members = slices.Concat(members, best.Members)
	}
	slices.SortFunc(members, record.ServerID.Compare)
	return l.improve(ctx, slices.Compact(members), name, id, best, enough)
}

// improve asks servers for a volume's Location until an answer reaches the rank given as enough, and returns the most
// trustworthy of best and the answers. It merges the directory entries that come with the answers.
func (l *Volumes) improve(ctx context.Context, servers []record.ServerID, name string, id record.VolumeID, best Location, enough int) Location {
	if best.rank() >= enough {
		return best
	}
	for from, a := range poll(ctx, l, findPart, servers, named(name, id)) {
		at := a.Location
		// In a search by name, ignore a listed volume: only the directory decides its name.
		if l.Directory.Merge(from, a.Entries) != nil || id.IsZero() && l.isListed(at.ID) {
			continue
		}
		if at.outranks(&best) {
			best = at
		}
		if best.rank() >= enough {
			break
		}
	}
	return best
}

// locationHere returns this server's Location of a running volume. To learn whether the volume is usable, it asks the
// volume's event loop only if life is set or the members are unknown, because that loop may hang.
func (l *Volumes) locationHere(ctx context.Context, v Volume, life bool) Location {
	v.RenewLease(ctx)
	st := v.State()
	l.publish(v, &st)
	at := Location{Name: v.Name(), ID: v.ID(), Members: st.Roster.MemberIDs(), Master: st.Roster.Master(), Epoch: st.Roster.Epoch,
		Usable: st.Leased, Leased: st.Leased, Source: l.ID}
	if d, _ := l.listing(at.ID); l.isFormer(&d, &st) {
		return Location{Name: d.Name, ID: d.ID, Members: d.MemberIDs(), Master: d.Master(), Source: l.ID}
	}
	if life && !at.Usable || st.Roster.IsZero() {
		ctx, cancel := context.WithTimeout(ctx, l.PeerTimeout/4)
		defer cancel()
		if life, err := v.Life(ctx); err == nil {
			at.Members = life.Members
			at.Master = life.Master
			at.Usable = life.Usable
		}
	}
	return at
}

// findReply is a server's answer to findPart: all that it knows of a volume's name or id.
type findReply struct {
	Has      bool              `json:"has,omitempty"` // a running volume has the name
	Location Location          `json:"location,omitzero"`
	Entries  []directory.Entry `json:"entries,omitempty"` // the directory's entries for the volume and for the name
	Removed  bool              `json:"removed,omitempty"` // a removed volume or a former copy has the name
	Entry    *datadir.Entry    `json:"entry,omitempty"`   // the catalog entry of the removed volume that can be restored
	Kept     []record.VolumeID `json:"kept,omitempty"`    // the restorable volumes of that name, in the order of their removal
	Stopped  bool              `json:"stopped,omitempty"` // the volume is on this server's disk, but does not run
	Deleted  bool              `json:"deleted,omitempty"`
}

func (l *Volumes) answerFind(ctx context.Context, name string, id record.VolumeID) (a findReply) {
	v := l.Server.Volume(name)
	a.Has = v != nil
	if !id.IsZero() {
		v = l.Server.ByID(id)
	}
	if v != nil {
		a.Location = l.locationHere(ctx, v, true)
		id = v.ID()
	}
	t := l.Directory.Metadata() // read after the lease was checked, so that the entries are at least as new as the lease
	if d, ok := t.Volume(id); ok {
		a.Entries = append(a.Entries, d.Entry())
	}
	for _, d := range t.Holders(name) {
		if d.ID != id {
			a.Entries = append(a.Entries, d.Entry())
		}
	}
	last, removed := l.lastRemovedAsMember(name)
	a.Removed = removed || isAside(name) && l.Keeps(name)
	if removed {
		a.Entry = &last
		a.Kept = l.keptUnder(name)
	}
	a.Stopped, a.Deleted = l.fateOf(id)
	return a
}

// Holder finds a peer that has a living volume of that name or, if removed is set, a restorable one. If the name cannot
// be confirmed, Holder trusts this server's directory, so the peer must look the name up again.
func (l *Volumes) Holder(ctx context.Context, name string, removed bool) (id record.ServerID, ok bool) {
	if !removed {
		at, err := l.Locate(ctx, name, record.VolumeID{})
		if errors.Is(err, ErrUnconfirmed) {
			if guess, unknown := l.Guess(name); unknown == nil && !guess.IsZero() {
				at, err = l.Locate(ctx, name, guess)
			}
		}
		return at.Source, err == nil && at.Source != l.ID
	}
	for from, a := range poll(ctx, l, findPart, l.others(), named(name, record.VolumeID{})) {
		if a.Entry != nil {
			return from, true
		}
		if a.Removed { // this peer has only a former copy; keep looking for a better one
			id = from
			ok = true
		}
	}
	return id, ok
}

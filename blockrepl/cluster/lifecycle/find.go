package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client or a command that has a volume's id. Does: asks the members that the directory lists where
// the volume is now. Goes to: the caller.

// Location is one server's answer to the question which servers have a volume.
type Location struct {
	Name    string            `json:"name"`
	ID      record.VolumeID   `json:"id,omitzero"` // zero before its creation
	Members []record.ServerID `json:"members"`     // witnesses included
	Master  record.ServerID   `json:"master,omitzero"`
	Epoch   record.Epoch      `json:"epoch,omitzero"`
	Usable  bool              `json:"usable"`           // clients can write at Source, so its roster is current
	Leased  bool              `json:"leased,omitempty"` // Source is the master, and no other can exist
	Source  record.ServerID   `json:"source"`
}

// How far a Location can be trusted.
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
	if at.rank() < fromUsableMember && listed && ctx.Err() == nil { // all its copies may have moved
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
	case !listed || d.State != directory.Living: // a removed volume may have been undeleted
		return l.doubt(ctx, "there is a volume "+name)
	case !slices.ContainsFunc(d.MemberIDs(), l.answers):
		return errUnreachable(&d)
	}
	return cmp.Or(l.doubt(ctx, "volume "+name+" is still on "+roster.Listed(d.MemberIDs())),
		fmt.Errorf("%w: volume %s exists, but none of its servers (%s) has answered for it; see `blockrepl status %[2]s`", ErrUnreachable, d.Name, roster.Listed(d.MemberIDs())))
}

// doubt returns an error if too few servers answer for this one to deny something.
func (l *Volumes) doubt(ctx context.Context, what string) error {
	if few := l.Directory.Doubt(ctx); few != nil {
		return fmt.Errorf("server %s cannot know whether %s: %s; %s", l.ID, what, few.Reason(), few.Next())
	}
	return nil
}

func errUnreachable(d *directory.Volume) error {
	return fmt.Errorf("%w: none of the servers of volume %s answers (%s); see `blockrepl status`", ErrUnreachable, d.Name, roster.Listed(d.MemberIDs()))
}

func errNoVolume(name string) error {
	return fmt.Errorf("%w: no server that answers has a volume %q", ErrNotFound, name)
}

// find returns the best answer of a volume's members, as soon as one has the rank enough. It takes at most the
// peer timeout.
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

// improve returns the most trustworthy of best and the servers' answers. It merges their entries.
func (l *Volumes) improve(ctx context.Context, servers []record.ServerID, name string, id record.VolumeID, best Location, enough int) Location {
	if best.rank() >= enough {
		return best
	}
	for from, a := range poll(ctx, l, findPart, servers, named(name, id)) {
		at := a.Location
		if l.Directory.Merge(from, a.Entries) != nil || id.IsZero() && l.isListed(at.ID) { // only the directory names a volume that it lists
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

// locationHere returns this server's knowledge of a running volume. It asks the volume's loop, which may hang,
// whether it is usable only with life.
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

// finding answers findPart.
type finding struct {
	Has      bool              `json:"has,omitempty"` // a running volume has the name
	Location Location          `json:"location,omitzero"`
	Entries  []directory.Entry `json:"entries,omitempty"` // of the directory
	Removed  bool              `json:"removed,omitempty"` // a removed volume or a former copy has the name
	Entry    *datadir.Entry    `json:"entry,omitempty"`   // the one that can be restored
	Kept     []record.VolumeID `json:"kept,omitempty"`    // see keptUnder
	Stopped  bool              `json:"stopped,omitempty"` // see fateOf
	Deleted  bool              `json:"deleted,omitempty"`
}

func (l *Volumes) answerFind(ctx context.Context, name string, id record.VolumeID) (a finding) {
	v := l.Server.Volume(name)
	a.Has = v != nil
	if !id.IsZero() {
		v = l.Server.ByID(id)
	}
	if v != nil {
		a.Location = l.locationHere(ctx, v, true)
		id = v.ID()
	}
	t := l.Directory.Metadata() // after the lease was checked
	if d, ok := t.Volume(id); ok {
		a.Entries = append(a.Entries, d.Entry())
	}
	for _, d := range t.Holders(name) {
		if d.ID != id {
			a.Entries = append(a.Entries, d.Entry())
		}
	}
	last, removed := l.whole(name)
	a.Removed = removed || isAside(name) && l.Keeps(name)
	if removed {
		a.Entry = &last
		a.Kept = l.keptUnder(name)
	}
	a.Stopped, a.Deleted = l.fateOf(id)
	return a
}

// Holder finds a peer that has a living volume of that name or, if removed is set, a restorable one. If the name
// cannot be confirmed, it goes by this server's directory, so the peer must look the name up again.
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
		if a.Removed { // it has only a former copy
			id = from
			ok = true
		}
	}
	return id, ok
}

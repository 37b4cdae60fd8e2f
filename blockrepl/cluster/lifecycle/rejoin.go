package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a peer that lists this server as a member of a volume it lacks, because its data directory is
// new (after a disk loss), it has just been added, or it missed the creation. Does: adds the volume as the peers
// describe it; they then send the data. Goes to: add.go.

// Membership is a peer's assertion that this server is a member of a volume that is not running here.
type Membership struct {
	Name    string // the volume's original name
	ID      record.VolumeID
	Members []record.ServerID
	Role    roster.Role
	Roster  roster.Roster // the members according to the peer; zero if unknown
	// FromSection is set if a [[volume]] section of the configuration created the volume.
	FromSection bool
	// Joined is set if the membership is new according to this server's stored state: it never had the
	// volume, or was removed from it and then added again.
	Joined bool
	// Missed is set if this server's stored roster (membership) is older than the peer's, and still lists this server.
	// If its copy is set aside even so, this server was removed from the volume without seeing that roster.
	Missed bool
	// Unproven is set if the peer knows of no committed record, as after its restart. The volume may then be a failed
	// creation that is being undone.
	Unproven bool
	// Newcomer is set if this server never had a copy, so that no file here can be the volume's image.
	Newcomer bool
}

// MembershipOf interprets a peer's status message about a volume that does not run on h. A message without a committed
// record needs further proof, because the volume's creation may be being undone. That does not apply to a volume from a
// [[volume]] section, for which such a message comes from a witness.
func MembershipOf(h *volume.Host, tag uint64, g *wire.StatusMessage) Membership {
	self, _ := g.State.Member(h.ID)
	m := Membership{Name: g.State.Name, ID: g.UUID, Members: g.State.MemberIDs(), Role: self.Role, Roster: g.State.Roster, FromSection: wire.Tag(g.Name) == tag, Joined: true}
	if was := h.LastRoster(g.UUID); was != nil {
		_, member := was.Member(h.ID)
		older := was.Compare(&g.State.Roster) < 0
		m.Joined = older && !member
		m.Missed = older && member
	} else if !m.FromSection {
		m.Newcomer = self.Incarnation == h.Data.Identity.Incarnation || self.Incarnation.IsZero() && !self.Votes
	}
	m.Unproven = g.Committed == 0 && !m.FromSection
	return m
}

// Rejoin adds the volume of m in the background. It returns whether the volume is expected to appear, and why the last
// attempt failed, if it did.
//
// It does not add a removed volume whose removal has yet to reach the peer. Nor does it add a volume whose [[volume]]
// section was deleted from this server's configuration, because only that section may locate the image; the operator
// gets a warning instead.
func (l *Volumes) Rejoin(m Membership) (comes bool, why string) {
	e, known := l.Entry(m.ID)
	d, listed := l.listing(m.ID)
	m.Joined = m.Joined || e.IsFormerCopy() && d.Has(l.ID) && m.Missed
	switch {
	case listed && (d.State != directory.Living || !d.Has(l.ID) && d.CompareRoster(m.Roster.Epoch, m.Roster.Number) > 0):
		return false, "" // the peer is stale
	case known && !e.IsRemoved():
		return true, "" // it is just being added
	case known && (len(e.Members) > 0 || !m.Joined): // the whole volume was removed, or this server has not been added to it again
		return false, ""
	case !known && l.Has(m.ID):
		return false, "the volume's file is damaged on that server"
	}
	l.mu.Lock()
	why = l.refused[m.ID]
	l.mu.Unlock()
	l.Jobs.Go(func(ctx context.Context) {
		err := l.rejoin(ctx, &m)
		if l.isLive(m.ID) || errors.Is(err, errNoSection) || m.Unproven && errors.Is(err, errUndescribed) {
			err = nil
		}
		if ctx.Err() == nil && l.refuse(m.ID, err) {
			l.Logger.Warn("this server belongs to a volume, but cannot add the volume to those that it runs", "volume", m.Name, "err", err)
		}
	})
	return (m.Joined || !m.FromSection) && why == "", why
}

// isLive reports whether the volume is in the catalog and not removed.
func (l *Volumes) isLive(id record.VolumeID) bool {
	e, ok := l.Entry(id)
	return ok && !e.IsRemoved()
}

// errNoSection means that only the operator can bring the volume back on this server. The link reports that, so Rejoin
// logs nothing.
var errNoSection = errors.New("the volume's [[volume]] table is missing from the configuration")

var errUndescribed = errors.New("no other server has sent the volume's description")

// provesBirth reports whether a peer's entry shows that the creation has committed. A witness cannot know that.
func (m *Membership) provesBirth(from record.ServerID, e *datadir.Entry) bool {
	peer, _ := m.Roster.Member(from)
	return e.State == datadir.EntryLiving && peer.Role != roster.Witness
}

func (l *Volumes) rejoin(ctx context.Context, m *Membership) error {
	for _, from := range roster.Without(m.Members, l.ID) {
		if !l.answers(from) {
			continue
		}
		a, err := hasPart.Call(ctx, l.Relay, from, named(m.Name, m.ID))
		if err != nil || !a.Has || a.Entry == nil || m.Unproven && !m.provesBirth(from, a.Entry) {
			continue
		}
		e := asCreated(a.Entry)
		e.Placement.Tags = m.Roster.Tags // this server chooses the disk by these tags
		if path := e.Path(l.Data); m.Newcomer && e.Image == "" && l.IsThere(path) {
			e.Image = filepath.Base(e.Aside(path)) // use another name, or the resync would overwrite the unrelated file at that path
		}
		if e.FromSection && len(e.Former) == 0 && !m.Joined {
			return errNoSection
		}
		// Replace any unfinished volume that a local [[volume]] section has begun under this volume's name, and take
		// over its image. The peers do not know the volume by that name if it was renamed or created by command. A
		// section may also use a former name of a volume that a section created.
		names := []string{e.Name}
		if e.FromSection {
			names = e.Names()
		}
		for _, name := range names {
			if own := l.Server.Volume(name); own != nil && own.ID().IsZero() {
				e.Image = own.Entry().Image
				l.Server.GiveWay(name)
			}
		}
		if len(m.Roster.Evicted) > 0 { // members have been replaced since the peer's entry was written
			setMembers(&e, &m.Roster)
		}
		if !slices.Contains(serversOf(&e), l.ID) {
			addServer(&e, l.ID, m.Role)
		}
		if self, _ := m.Roster.Member(l.ID); m.Newcomer && self.Votes {
			e.State = datadir.EntryLiving // the new copy may vote before it has data, and must not be undone and forget its votes
		}
		// The peer's entry is outdated, and its name may now belong to another volume.
		if d, listed := l.listing(m.ID); listed && !d.Pending && d.Change > e.Change {
			e.Rename(d.Name)
			e.Also = d.Also
			e.Change = d.Change
		}
		l.noteInvitation(m.ID)
		return l.add(ctx, e, true)
	}
	return errUndescribed
}

// Meet reports whether a peer's volume is the one that a local [[volume]] section has begun to create under that name.
// If the volume has since been renamed, Meet adds it under its current name in place of the unfinished one. A volume
// that was removed here is not the same; the peer will be notified of the removal. An error leaves the question open;
// it is ErrNotFound if the peer no longer has the volume.
func (l *Volumes) Meet(ctx context.Context, name string, id record.VolumeID, from record.ServerID, role roster.Role) (same bool, err error) {
	if l.Has(id) {
		return false, nil
	}
	wait, cancel := context.WithTimeout(ctx, l.PeerTimeout)
	defer cancel()
	a, err := hasPart.Call(wait, l.Relay, from, named(name, id))
	switch {
	case wait.Err() != nil:
		return false, fmt.Errorf("ask server %s: %w", from, wait.Err())
	case err != nil && l.Directory.Sees(from).Plain: // a peer without TLS cannot be asked, so trust the name
		return true, nil
	case err != nil:
		return false, fmt.Errorf("ask server %s: %w", from, err)
	case !a.Has || a.Entry == nil:
		return false, fmt.Errorf("%w: server %s is removing it", ErrNotFound, from)
	// With a found image to reuse, rejoin instead: the section has made an empty image.
	case a.Entry.Name == name && !l.Server.HasHeadStart(id):
		return true, nil
	}
	return false, l.rejoin(ctx, &Membership{Name: name, ID: id, Members: []record.ServerID{from}, Role: role, FromSection: true, Joined: true})
}

// refuse records why a volume could not be added (nil on success), and reports whether this is its first
// failure.
func (l *Volumes) refuse(id record.VolumeID, why error) (firstFailure bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	was := l.refused[id]
	delete(l.refused, id)
	if why == nil {
		return false
	}
	if len(l.refused) >= datadir.EntriesMax {
		clear(l.refused)
	}
	l.refused[id] = why.Error()
	return was == ""
}

// asCreated returns the fields of a peer's entry that are valid on every server. It omits the image path of a
// [[volume]] section, because that path may hold something else on another host.
func asCreated(e *datadir.Entry) datadir.Entry {
	c := datadir.Entry{Name: e.Name, UUID: e.UUID, Size: e.Size, Servers: e.Servers, Witnesses: e.Witnesses, Async: e.Async,
		OnDegraded: e.OnDegraded, Keep: e.Keep, Shared: e.Shared, FromSection: e.FromSection, Former: e.Former, Also: e.Also, Change: e.Change, Placement: e.Placement}
	if filepath.IsAbs(e.Image) && !e.FromSection { // other paths are local to that server
		c.Image = e.Image
	}
	return c
}

func addServer(e *datadir.Entry, id record.ServerID, role roster.Role) {
	list := &e.Servers
	switch role {
	case roster.Witness:
		list = &e.Witnesses
	case roster.Async:
		list = &e.Async
	}
	*list = append(slices.Clone(*list), id)
}

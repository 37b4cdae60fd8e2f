package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package leftover, and any code that would delete an unused image. Does: lists such images, and asks the
// servers of their volumes whether they are still needed. Goes to: leftover.MayGo; the Scrubber of a copy that has lost
// blocks.

// offerRoute offers the blocks of an unused image to a copy that has lost them.
var offerRoute = relay.Route[leftover.Offer, leftover.Wanted]{Path: "/v1/leftover"}

func (s *Storage) takeOffer(_ context.Context, o leftover.Offer) (leftover.Wanted, error) {
	v := s.host.ByID(o.Volume)
	if v == nil {
		return leftover.Wanted{}, fmt.Errorf("%w: server %s has no volume %s", lifecycle.ErrNotFound, s.host.ID, o.Volume)
	}
	next, err := v.Scrubber.TakeOffer(o.Data, o.Offset)
	return leftover.Wanted{Offset: next.Lo, Length: next.Len()}, err
}

// MayDiscard returns an error while a volume may still need the old copy that this server keeps from its time as a
// member. early means that the copy's retention has not ended yet.
func (s *Storage) MayDiscard(ctx context.Context, id record.VolumeID, early bool) error {
	c := s.caseOf(ctx, leftover.FormerCopy, id)
	c.Early = early
	if objection := leftover.MayGo(c); objection != nil {
		return objection
	}
	return nil
}

// caseOf collects the facts that decide whether an unused image of a volume may be deleted. It asks all members for
// their status at once, because any of them may be the master by now.
func (s *Storage) caseOf(ctx context.Context, kind leftover.Kind, id record.VolumeID) leftover.Case {
	c := leftover.Case{Kind: kind, Holder: s.host.ID.String()}
	listed, _ := s.Directory.Metadata().Volume(id)
	name := listed.Name
	members := listed.MemberIDs()
	if v := s.host.ByID(id); v != nil {
		standing := v.State()
		name = cmp.Or(name, v.Name())
		members = slices.Concat(members, standing.Roster.MemberIDs())
	} else {
		c.Fate = s.fateOf(id, &listed)
		if c.Fate != leftover.Living {
			return c
		}
	}
	slices.SortFunc(members, record.ServerID.Compare)
	members = slices.Compact(members)
	q := volume.StatusQuery{Volume: name}
	if kind == leftover.FailedCopy { // a rebuild needs the size of the data
		q.Space = true
		members = slices.DeleteFunc(members, func(m record.ServerID) bool { return m == s.host.ID })
	}
	// A member whose call fails gets an empty report, as if it were silent.
	for _, r := range s.host.Conditions(ctx, members, q, 2*s.host.PeerTimeout) {
		report := leftover.Report{Server: r.From.String()}
		if r.Answer.UUID == id.String() {
			report.VolumeStatus = r.Answer
		}
		c.Reports = append(c.Reports, report)
	}
	return c
}

// fateOf describes a volume that does not run here. listed is zero if the directory lacks it.
func (s *Storage) fateOf(id record.VolumeID, listed *directory.Volume) leftover.Fate {
	own, known := s.Lifecycle.Entry(id)
	mayKeep := func(m directory.Seat) bool {
		server, _ := s.Directory.Metadata().Server(m.ID)
		return m.Role != roster.Witness && server.State != directory.Retired
	}
	switch {
	case listed.State == directory.Living || listed.State == directory.New:
		return leftover.Living
	case known && own.State == datadir.EntryRemoved && !own.IsFormerCopy(), listed.State == directory.Removed && slices.ContainsFunc(listed.Members, mayKeep):
		return leftover.Restorable
	case known && !own.IsRemoved(): // the volume is being started
		return leftover.Living
	}
	return leftover.Gone
}

// leftoverHost gives package leftover access to this server's images that no volume uses.
type leftoverHost struct{ s *Storage }

func (h leftoverHost) Images() (list []leftover.Image) {
	s := h.s
	for _, old := range s.host.Disks.OldImages() {
		id := cmp.Or(old.Volume, h.ownerOf(old.Of))
		if old.Lost || id.IsZero() {
			h.Discard(&leftover.Image{Handle: old.Handle}) // its disk was replaced, or its volume deleted
			continue
		}
		listed, _ := s.Directory.Metadata().Volume(id)
		im := leftover.Image{Kind: leftover.OldImage, Handle: old.Handle, Volume: id, Disk: old.Disk, Away: old.Err != nil, Absent: old.Absent,
			Title: fmt.Sprintf("the old image of %s on disk %s", cmp.Or(listed.Name, id.String()), old.Disk), Delete: finding.Manual("rm " + units.ShellWord(old.Path))}
		if lv, thin := lvm.Target(old.Path); thin {
			im.Delete = finding.Manual("lvremove " + lv.String())
		}
		list = append(list, im)
	}
	for _, e := range s.Lifecycle.Removed() {
		if !e.IsFormerCopy() {
			continue
		}
		if handle := s.Lifecycle.KeptImage(&e); handle != "" {
			at := s.host.Disks.Locate(handle)
			listed, _ := s.Directory.Metadata().Volume(e.UUID)
			list = append(list, leftover.Image{Kind: leftover.FormerCopy, Handle: handle, Volume: e.UUID, Disk: at.Disk, Away: at.Err != nil, Absent: at.Lost,
				Due: lifecycle.IsDue(&e), Title: "the former copy " + e.Aside(e.Name),
				Delete: finding.Run("volume remove", e.Aside(e.Name), "--copy", s.host.ID.String(), "--accept-loss"),
				Rejoin: finding.Run("volume member add", cmp.Or(listed.Name, e.Name), s.host.ID.String())})
		}
	}
	for _, f := range s.Found() {
		if !f.on.Pinned() { // only the operator gives such an image up
			list = append(list, s.leftoverOf(&f))
		}
	}
	for _, v := range s.host.All() {
		if r := v.State().Accepted; v.Image != nil && !r.IsZero() && !slices.Contains(r.Copies(), s.host.ID) {
			list = append(list, leftover.Image{Kind: leftover.FormerCopy, Handle: v.Path(), Volume: v.UUID(), Open: true})
		}
	}
	return list
}

// ownerOf returns the running or removed volume whose image path is handle, or zero.
func (h leftoverHost) ownerOf(handle string) (id record.VolumeID) {
	for _, e := range h.s.Lifecycle.Removed() {
		if e.Path(h.s.host.DataDir) == handle {
			id = e.UUID
		}
	}
	for _, v := range h.s.host.All() {
		if v.Path() == handle {
			id = v.ID()
		}
	}
	return id
}

func (h leftoverHost) Case(ctx context.Context, im *leftover.Image) leftover.Case {
	if im.Kind == leftover.FoundImage {
		return h.s.caseOfFound(ctx, im)
	}
	return h.s.caseOf(ctx, im.Kind, im.Volume)
}

func (h leftoverHost) Read(im *leftover.Image, off, n int64) ([]byte, error) {
	p, err := h.s.host.Disks.ReadUnused(im.Handle, off, n)
	if !im.Redone || !h.s.host.Had(im.Volume) {
		return p, err
	}
	if err != nil { // start from zeroes: a crash may have left the file short, and the journal may have the data
		p = make([]byte, n)
	}
	_ = h.redo(im.Volume, p, off) // ignore the error, because the receiver verifies each block anyway
	return p, nil
}

// redo replays onto p, the image's bytes at off, the journal records that a former copy has after its checkpoint. A
// copy that restarts as a witness never applies those records itself.
func (h leftoverHost) redo(id record.VolumeID, p []byte, off int64) error {
	st, err := h.s.host.Stores.Of(id)
	if err != nil {
		return err
	}
	log, err := st.Journal.Log(id)
	if err != nil {
		return err
	}
	hard, _, err := datadir.LoadHard(log)
	from := max(log.First(), hard.Checkpoint+1)
	if err != nil || from > log.Last().Seq {
		return err
	}
	return log.Headers(from, log.Last().Seq, func(head *record.Header) error {
		if !head.Kind.ChangesImage() || head.Extent().Hi <= off || head.Extent().Lo >= off+int64(len(p)) {
			return nil
		}
		rec, err := log.Get(head.Seq)
		if err != nil {
			return err
		}
		return repair.Redo(p, off, rec)
	})
}

func (h leftoverHost) Offer(ctx context.Context, server string, o *leftover.Offer) (leftover.Wanted, error) {
	return offerRoute.Call(ctx, h.s.host.Relay, record.MustServerID(server), *o)
}

func (h leftoverHost) Discard(im *leftover.Image) {
	discard := h.s.host.Disks.DiscardOld
	if im.Kind == leftover.FoundImage {
		discard = h.s.discardFound
	}
	if err := discard(im.Handle); err != nil {
		h.s.host.Logger.Warn("an old image cannot be deleted yet, and keeps taking disk space", "image", im.Handle, "err", err)
	}
}

package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package disks, which has found images that another data directory left on a disk. Does: looks their
// volumes up in the directory. It also writes the descriptions of the images of removed volumes and former copies,
// which do not run. Goes to: a new copy, which may start from a found image; package leftover; the status, and `volume
// recover`.

// Found is an image that another data directory left on one of this server's disks, with what the cluster knows about
// it.
type Found struct {
	client.FoundImage
	Owner       record.VolumeID   `json:"owner,omitzero"` // the image's volume; the same id as FoundImage.UUID
	Description disks.Description `json:"description"`

	on disks.Found
}

// Found lists the images that another data directory left on this server's disks. It does no I/O.
func (s *Storage) Found() (list []Found) {
	for _, on := range s.host.Disks.Found() {
		f := Found{FoundImage: client.FoundImage{Server: s.host.ID.String(), Disk: on.Disk, Path: on.Path, UsedBytes: on.UsedBytes}, Description: on.Description, on: on}
		if on.Undescribed != nil {
			f.Undescribed = on.Undescribed.Error()
			f.Description.Size = on.Length
			list = append(list, f)
			continue
		}
		if _, thin := lvm.Target(on.Path); !thin { // trust the file's length too, because the description may predate a resize
			f.Description.Size = max(on.Size, on.Length)
		}
		listed, _ := s.Directory.Metadata().Volume(on.Volume)
		f.Owner = on.Volume
		recoveredAs, _ := s.Directory.Metadata().Volume(on.RecoveredAs)
		if recoveredAs.State == directory.Living {
			f.Owner = on.RecoveredAs
			listed = recoveredAs
		} else if on.Cluster != s.host.Cluster {
			f.Cluster = on.Cluster
			listed = directory.Volume{}
		}
		f.Volume = cmp.Or(listed.Name, on.Name)
		f.UUID = f.Owner.String()
		f.SizeBytes = f.Description.Size
		f.Standing = on.Standing
		f.Since = on.Since
		f.Fate = fateOf(&listed, &on.Description)
		if by, _ := s.overruled.Load(on.Handle); by == f.Owner && f.Fate == client.FateLiving {
			f.Fate = client.FateOverruled
		}
		// A recovery gives the predecessor up, even if the directory has lost it. The image does not go with the removed
		// successor, because a recovery that fails removes its volume too.
		if f.Fate == client.FateUnknown && f.Cluster == "" && recoveredAs.IsRemoved() {
			f.Fate = client.FateGivenUp
		}
		list = append(list, f)
	}
	return list
}

// fateOf returns what has become of the volume of a found image. listed is the volume's directory entry, or zero if
// there is none.
func fateOf(listed *directory.Volume, d *disks.Description) client.Fate {
	switch n := len(listed.Forks); {
	case listed.State == directory.Living && listed.ID == d.Volume && n > 0 && listed.Forks[n-1] != d.Fork && forkMayLose(d, !listed.Overruled.IsZero()):
		return client.FateOverruled
	case listed.State == directory.Living || listed.State == directory.New:
		return client.FateLiving
	case listed.Change >= directory.GiveUpStep:
		return client.FateGivenUp
	case listed.State != "" || d.Removed:
		return client.FateRemoved
	}
	return client.FateUnknown
}

// headStart returns the found image from which a new copy of the volume should start, so that less must be copied.
// An image that is being recovered as this volume comes first, then the one with the most data.
func (s *Storage) headStart(id record.VolumeID) (best disks.Found, ok bool) {
	for _, f := range s.Found() {
		spared, _ := s.spared.Load(f.on.Handle)
		switch {
		case id.IsZero() || f.on.Err != nil || f.on.Pinned():
		case f.on.RecoveredAs == id:
			return f.on, true
		case spared == true || f.Fate == client.FateOverruled:
		case f.Owner == id && f.Cluster == "" && f.on.RecoveredAs.IsZero() && (!ok || f.UsedBytes > best.UsedBytes):
			best = f.on
			ok = true
		}
	}
	return best, ok
}

// vettedHeadStart implements disks.Options.HeadStart. It withholds an image that is whole or has snapshots until
// vetHeadStart has passed it, because a restart forgets which images are spared.
func (s *Storage) vettedHeadStart(id record.VolumeID) (disks.Found, bool) {
	f, ok := s.headStart(id)
	if _, vetted := s.spared.Load(f.Handle); !ok || vetted {
		return f, ok
	}
	if f.Incarnation == s.host.Data.Identity.Incarnation {
		if own := s.host.SavedState(id); own.UUID == id { // the copy has only lost its link
			return f, !isWhole(&f.Description) || lineageOf(&own.Roster).continues(&f.Description)
		}
	}
	if isWhole(&f.Description) && f.RecoveredAs != id {
		return f, false
	}
	named, err := s.host.SnapshotsOfFound(&f)
	return f, err == nil && len(named) == 0
}

// HasHeadStart reports whether a new copy of the volume would begin with a found image.
func (s *Storage) HasHeadStart(id record.VolumeID) bool {
	_, ok := s.headStart(id)
	return ok
}

// vetHeadStart keeps a new copy of a volume from reusing, and so overwriting, a found image that may hold blocks which
// the volume has lost, a snapshot that no copy has, or writes that its next master may lack. A witness reuses no image,
// unless it is about to become a copy.
func (s *Storage) vetHeadStart(e *datadir.Entry, becomesCopy bool) {
	id := e.UUID
	ctx := s.host.Running // no timeout is needed, because each call below has its own
	for _, f := range s.Found() {
		if f.Owner != id || f.on.Pinned() {
			continue
		}
		_ = s.Directory.Refresh(ctx, []directory.Key{directory.VolumeKey(id)}) // a new server may not know the members yet
		s.spared.Delete(f.on.Handle)
		listed, _ := s.Directory.Metadata().Volume(id)
		witness := slices.ContainsFunc(listed.Members, func(m directory.Seat) bool { return m.ID == s.host.ID && m.Role == roster.Witness })
		im := s.leftoverOf(&f)
		spared := witness && !becomesCopy || !s.Leftovers.MayOverwrite(ctx, &im, f.on.Ahead)
		if !spared && listed.State != directory.Living { // the directory has named no members to ask
			spared = s.askDescent(ctx, &f, e.Servers) != descentConfirmed
		}
		s.spared.Store(f.on.Handle, spared)
	}
}

// leftoverOf describes a found image to package leftover.
func (s *Storage) leftoverOf(f *Found) leftover.Image {
	im := leftover.Image{Kind: leftover.FoundImage, Handle: f.on.Handle, Volume: f.Owner, Disk: f.Disk, Away: f.on.Err != nil, Title: "the found image " + f.Path,
		Delete: finding.Run("disk discard", f.Path, "--accept-loss")}
	if v := s.host.ByID(f.Owner); v != nil && !f.Owner.IsZero() {
		st := v.State()
		im.Open = s.host.Disks.LeadsTo(v.Path(), f.Path)
		im.Spare = st.Consistent && st.Roster.HasInSync(s.host.ID)
	}
	listed, _ := s.Directory.Metadata().Volume(f.Owner)
	im.Spare = im.Spare || listed.State == directory.Gone || s.nearlyFull(f.Disk)
	// A volume that lives without the image of its only copy may have begun anew without a trace in its lineage, on a
	// server of release 0.5.0.
	im.OperatorOnly = f.Fate != client.FateRemoved && f.Owner == f.Description.Volume && wasOnlyCopy(&f.Description)
	return im
}

// caseOfFound collects the facts that decide whether a found image may be deleted. The image of a removed volume may go
// once the volume is deleted for good, or once the image's retention has ended.
func (s *Storage) caseOfFound(ctx context.Context, im *leftover.Image) leftover.Case {
	c := leftover.Case{Kind: im.Kind, Fate: leftover.Unknown}
	list := s.Found()
	i := slices.IndexFunc(list, func(f Found) bool { return f.on.Handle == im.Handle })
	switch listed, _ := s.Directory.Metadata().Volume(im.Volume); {
	case i < 0 || list[i].Cluster != "":
	case list[i].Fate == client.FateLiving:
		c = s.caseOf(ctx, im.Kind, im.Volume)
		verdict := s.askDescent(ctx, &list[i], answering(c.Reports))
		c.Unconfirmed = verdict != descentConfirmed
		if c.Fate != leftover.Living || verdict >= descentDoubted { // the volume has just been removed, or forced
			c.Fate = leftover.Unknown
		}
		c.SoleSnapshots = s.hasSoleSnapshots(ctx, &list[i], &c)
	case list[i].Fate == client.FateOverruled:
		c.Unconfirmed = true
	case list[i].Fate == client.FateUnknown: // the directory may not have answered yet
		c.SoleSnapshots = s.hasSoleSnapshots(ctx, &list[i], &c)
	case list[i].Fate == client.FateRemoved && listed.State != "":
		c.Fate = leftover.Restorable
		if listed.State == directory.Gone || im.Due {
			c.Fate = leftover.Gone
		}
	}
	return c
}

// answering returns the servers that have reported on the volume.
func answering(reports []leftover.Report) (servers []record.ServerID) {
	for _, r := range reports {
		if r.State != "" {
			servers = append(servers, record.MustServerID(r.Server))
		}
	}
	return servers
}

// hasSoleSnapshots reports whether f may have a named snapshot that was not removed, and that no member has intact.
func (s *Storage) hasSoleSnapshots(ctx context.Context, f *Found, c *leftover.Case) bool {
	lacks := func(r leftover.Report) bool { return r.Snapshots != nil && r.Snapshots.Missing > 0 }
	master := c.Master()
	if master != nil && !slices.ContainsFunc(c.Reports, lacks) {
		return false
	}
	found, err := s.host.SnapshotsOfFound(&f.on)
	if len(found) == 0 {
		return err != nil
	}
	route := transfer.ReportRoute.On(f.Volume, f.Owner).Within(2 * s.host.PeerTimeout)
	var reports []*transfer.Report
	var ofMaster *transfer.Report
	for _, m := range c.Reports {
		if m.State == "" {
			continue
		}
		if r, err := route.Call(ctx, s.host.Relay, record.MustServerID(m.Server), transfer.ReportQuery{}); err == nil {
			reports = append(reports, r)
			if master != nil && m.Server == master.Server {
				ofMaster = r
			}
		}
	}
	return len(transfer.NeededOf(found, ofMaster, reports)) > 0
}

func (s *Storage) foundAt(path string) (Found, error) {
	list := s.Found()
	if i := slices.IndexFunc(list, func(f Found) bool { return f.Path == path }); i >= 0 {
		return list[i], list[i].on.Err
	}
	return Found{}, finding.Errorf("%w: server %s has found no image %s; `%v` names the images", lifecycle.ErrNotFound, s.host.ID, path, finding.Run("disk list"))
}

// Bequeath durably stores d as the description of the found image at path. d.RecoveredAs names the new volume that will
// take over the image.
func (s *Storage) Bequeath(path string, d disks.Description) error {
	f, err := s.foundAt(path)
	if err != nil {
		return err
	}
	return s.host.Disks.Bequeath(f.on, d)
}

// DiscardFound deletes a found image at the operator's request.
func (s *Storage) DiscardFound(ctx context.Context, q client.DiscardRequest) (client.FoundImage, error) {
	f, err := s.foundAt(q.Path)
	if err != nil {
		return f.FoundImage, err
	}
	im := s.leftoverOf(&f)
	im.Due = true
	if slices.ContainsFunc(s.host.All(), func(v *volume.Volume) bool { return s.host.Disks.LeadsTo(v.Path(), f.Path) }) {
		return f.FoundImage, fmt.Errorf("%w: the copy of %s on server %s is being made from that image", lifecycle.ErrInUse, f.Volume, s.host.ID)
	}
	if objection := leftover.MayGo(s.caseOfFound(ctx, &im)); objection != nil && !q.AcceptLoss {
		return f.FoundImage, finding.Errorf("%w: %s is kept, since %w; to look into it: %v", lifecycle.ErrInUse, f.Path, objection, finding.Run("volume recover", "NAME", "--from", f.Path))
	}
	if q.DryRun {
		return f.FoundImage, nil
	}
	return f.FoundImage, s.discardFound(im.Handle)
}

func (s *Storage) discardFound(handle string) error {
	s.spared.Delete(handle)
	s.overruled.Delete(handle)
	err := s.host.Disks.DiscardFound(handle)
	if err == nil && !s.host.Disks.Pins(handle) {
		s.host.Logger.Info("an image that another data directory had left on a disk is deleted", "image", handle)
	}
	return err
}

// beginRecovered creates a new volume from the found image that it has adopted.
func (s *Storage) beginRecovered(v *volume.Volume) error {
	if f, ok := s.host.Disks.Adopted(v.Path()); !ok || f.RecoveredAs != v.Options().UUID {
		return finding.Errorf("server %s cannot use the found image of %s now; `%v` shows its disk", s.host.ID, v.Name(), finding.Run("disk list"))
	}
	s.host.Jobs.Go(func(ctx context.Context) {
		if _, err := v.Init(ctx, client.InitKeep, nil); err != nil && ctx.Err() == nil {
			s.host.Logger.Warn("the volume could not be recovered from the image that was found on a disk; `blockrepl status` shows what the volume needs", "volume", v.Name(), "err", err)
		}
	})
	return nil
}

// keptState is the part of a removed volume's entry that the description of its image depends on. When it changes, the
// description is rewritten.
type keptState struct {
	handle string
	change uint64
	former bool
}

// describeKept writes the descriptions that are stored beside the images of removed volumes and former copies, where
// they are out of date. Calls must not overlap.
func (s *Storage) describeKept(context.Context) (err error) {
	described := map[keptState]bool{}
	for _, e := range s.Lifecycle.Removed() {
		k := keptState{s.handleOf(&e), e.Change, e.IsFormerCopy()}
		described[k] = s.described[k]
		err = errors.Join(err, s.undescribePinned(&e))
		if !described[k] && s.host.Disks.Outlives(k.handle) && s.host.Disks.Locate(k.handle).Err == nil {
			failure := s.describeEntry(&e, k.handle)
			described[k] = failure == nil
			err = errors.Join(err, failure)
		}
	}
	s.described = described
	return err
}

// undescribePinned removes the description of a removed volume's image at the operator's path, which is free for other uses.
func (s *Storage) undescribePinned(e *datadir.Entry) error {
	d, err := s.host.Disks.PinnedDescription(e.Image)
	if err != nil || d.Volume != e.UUID || d.Incarnation != s.host.Data.Identity.Incarnation {
		return err
	}
	return s.host.Disks.DescribePinned(e.Image, nil)
}

// PinnedPath returns the operator's path of the found image at path, or "" if the image lies on a disk. It returns an error
// if that image is missing, or if a volume with another name than heir uses it.
func (s *Storage) PinnedPath(path, heir string) (string, error) {
	f, _ := s.foundAt(path) // PlanInheritance reports the error
	if !f.on.Pinned() {
		return "", nil
	}
	pinned := f.on.Handle
	if user := s.host.ImageOf(pinned); user != "" && user != heir {
		return "", fmt.Errorf("%w: image %s belongs to volume %s", lifecycle.ErrInUse, pinned, user)
	}
	err := s.host.CheckAnswers(pinned)
	if err == nil {
		err = s.host.Disks.CheckPinned(pinned)
	}
	if err != nil {
		return "", fmt.Errorf("%w: attach the image %s to server %s: %w", lifecycle.ErrNotFound, pinned, s.host.ID, err)
	}
	return pinned, nil
}

func (s *Storage) describeEntry(e *datadir.Entry, handle string) error {
	d, foreign, err := s.host.Disks.Foreign(handle)
	if _, adopted := s.host.Disks.Adopted(handle); err != nil || foreign || adopted {
		return err
	}
	if d.Volume.IsZero() { // release 0.3.0 made the image, and wrote no description
		d = volume.Described(cmp.Or(s.host.LastRoster(e.UUID), new(roster.Roster)), e.Shared, 0)
		listed, _ := s.Directory.Metadata().Volume(e.UUID)
		d.Volume = e.UUID
		d.Size = max(e.Size, listed.Size)
		d.Standing = client.StandingBehind
	}
	if e.IsFormerCopy() && d.Standing == client.StandingInSync {
		d.Standing = client.StandingBehind
	}
	d.Name = e.Name
	d.Removed = !e.IsFormerCopy()
	return s.host.Disks.Describe(handle, d)
}

package storage

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package reservation, and the placement of a copy. Does: describes this server's disks and copies to them.
// Goes to: all code that puts something on a disk.

// ledgerServer describes this server's disks and copies to the ledger that accounts for reserved disk space. It
// implements reservation.Server.
type ledgerServer struct{ s *Storage }

func (h ledgerServer) Disks(id record.VolumeID) (list []reservation.Disk, serverTags []string) {
	s := h.s
	former := ""
	full := s.host.FullDisks()
	if e, ok := s.Lifecycle.Entry(id); ok {
		if at := s.host.Disks.Locate(s.handleOf(&e)); at.Err == nil {
			former = at.Disk
		}
	}
	found, _ := s.headStart(id)
	for _, d := range s.host.Disks.List() {
		fit := placement.Disk{Name: d.Name, Tags: d.Tags, TotalBytes: d.TotalBytes, FreeBytes: max(0, d.FreeBytes-space.ImageReserve(d.TotalBytes)),
			Unfit: d.Unfit(), Draining: d.Draining, Overcommit: s.overcommitOf(&d)}
		if store, ok := s.host.Disks.StoreDisk(d.Name); fit.Unfit == "" && ok && store.Err() != nil {
			fit.Unfit = store.Unfit() // a copy in this thin pool would get no log
		}
		if fit.Unfit == "" && slices.ContainsFunc(full, func(f wire.Disk) bool { return f.Path == d.Place() && d.Name != disks.Data && d.FreeBytes < f.Need }) {
			fit.Unfit = "full disk"
		}
		if st := s.host.Stores.Serving(d.Name); fit.Unfit == "" && st != nil && !st.IsData() && lacksSpaceElsewhere(st, d.Place()) {
			fit.Unfit = "full disk"
		}
		if d.Name == former {
			fit.FreeBytes += h.s.formerCopy(id)
		}
		if d.Name == found.Disk && former == "" {
			fit.FreeBytes += found.UsedBytes
		}
		list = append(list, reservation.Disk{Disk: fit, UsedBytes: d.TotalBytes - d.FreeBytes, FileSystem: d.FileSystem})
	}
	return append(list, reservation.Disk{Disk: placement.Disk{Name: reservation.Journal}, FileSystem: s.host.Stores.Data.Space.Log.FileSystem}), s.ownTags()
}

// lacksSpaceElsewhere reports whether one of a store's journals lies on a full disk other than the one at place.
func lacksSpaceElsewhere(st *stores.Store, place string) bool {
	return slices.ContainsFunc(st.Space.Places(), func(p *space.Place) bool { return p.Dir != place && p.IsFull() })
}

func (h ledgerServer) Copies() (list []reservation.Copy) {
	for _, v := range h.s.host.All() {
		list = append(list, h.copyOf(v))
	}
	return list
}

// copyByID describes this server's copy of a volume to the ledger of reserved disk space. It returns false if the
// volume does not run here.
func (h ledgerServer) copyByID(id record.VolumeID) (reservation.Copy, bool) {
	v := h.s.host.ByID(id)
	if v == nil {
		return reservation.Copy{}, false
	}
	return h.copyOf(v), true
}

func (h ledgerServer) copyOf(v *volume.Volume) reservation.Copy {
	c := v.Copy()
	now := v.State()
	m, _ := now.Roster.Member(h.s.host.ID)
	whole := now.Consistent && (now.Roster.HasInSync(h.s.host.ID) || m.Role == roster.Async)
	return reservation.Copy{Volume: c.Volume, Disk: c.Disk, SizeBytes: c.SizeBytes, UsedBytes: c.UsedBytes, Complete: whole}
}

// ownTags returns the server's tags, without those of its disks.
func (s *Storage) ownTags() []string {
	if s.Healer == nil { // Healer is not set yet while the server opens its volumes at its start
		return s.fleet.Tags
	}
	return s.Healer.Profile(s.host.ID).Tags
}

// overcommitOf returns a disk's overcommit limit: its own, or else the server's default.
func (s *Storage) overcommitOf(d *disks.Disk) float64 {
	switch {
	case d.Overcommit != nil:
		return *d.Overcommit
	case s.Healer == nil:
		return s.fleet.Overcommit
	}
	return s.Healer.Overcommit()
}

// Load returns the server's load according to its reservation ledger and, if it can take no further volume, the reason.
// If id is not zero, the space of that volume's former copy or found image counts as free, and Load.Kept is set.
func (s *Storage) Load(id record.VolumeID) (load placement.Load, unfit string) {
	dir := s.host.ImageDir()
	free, err := s.host.Files.Free(dir)
	if err != nil {
		return load, "unreadable disk"
	}
	if !s.host.Pool.IsZero() && !s.host.Disks.Several() {
		imageFree, _, err := s.host.LVM.Space(s.host.Pool)
		if err != nil {
			unfit = "unusable thin pool"
		}
		free = min(free, imageFree)
	}
	load.Disks = s.host.Reservations.Forecast(id).Disks()
	load.Volumes = len(s.host.All())
	load.Masters = s.host.Leading()
	switch {
	case s.host.CheckCount() != nil:
		unfit = "too many volumes"
	case slices.ContainsFunc(s.host.FullDisks(), func(d wire.Disk) bool {
		_, separate := s.host.Disks.At(d.Path) // a full separate disk makes only that disk unfit, not the server
		return !separate && free < d.Need || s.journalIsFull(d)
	}):
		unfit = "full disk"
		load.Full = true
	}
	load.HeadStart = s.HasHeadStart(id)
	if !id.IsZero() {
		if load.Full {
			id = record.VolumeID{} // on a full server, also suggest deleting this volume's own former copy, because reusing it does not help
		}
		load.Kept = s.largestKept(id)
	}
	return load, unfit
}

// journalIsFull reports whether d is the journal's disk and is still full. It measures again, because only running
// volumes update d, and all of them may have moved away since.
func (s *Storage) journalIsFull(d wire.Disk) bool {
	if d.Path != s.host.JournalHome() {
		return false
	}
	free, err := s.host.Files.Free(d.Path)
	return err != nil || free < d.Need
}

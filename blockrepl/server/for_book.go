package server

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/book"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package book. Does: shows it the disks and the copies, and words the claim of a new image. Goes to: all
// code that puts something on a disk.

// bookServer implements book.Server.
type bookServer struct{ s *Server }

func (h bookServer) Disks(volume record.VolumeID) (list []book.Disk, serverTags []string) {
	s := h.s
	former, full := "", s.FullDisks()
	if e, ok := s.lifecycle.Entry(volume); ok {
		if at := s.disks.Locate(s.handleOf(&e)); at.Err == nil {
			former = at.Disk
		}
	}
	for _, d := range s.disks.List() {
		fit := placement.Disk{Name: d.Name, Tags: d.Tags, TotalBytes: d.TotalBytes, FreeBytes: max(0, d.FreeBytes-space.ImageReserve(d.TotalBytes)),
			Unfit: d.Unfit(), Draining: d.Draining, Overcommit: s.overcommitOf(&d)}
		if fit.Unfit == "" && slices.ContainsFunc(full, func(f wire.Disk) bool { return f.Path == d.Place() && d.Name != disks.Data && d.FreeBytes < f.Need }) {
			fit.Unfit = "full disk"
		}
		if d.Name == former {
			fit.FreeBytes += healHost(h).formerCopy(volume)
		}
		list = append(list, book.Disk{Disk: fit, UsedBytes: d.TotalBytes - d.FreeBytes, FileSystem: d.FileSystem})
	}
	journal, _ := space.Below(s.opt.journalHome()) // on error it shares its space with no disk
	return append(list, book.Disk{Disk: placement.Disk{Name: book.Journal}, FileSystem: journal.ID}), s.ownTags()
}

func (h bookServer) Copies() (list []book.Copy) {
	for _, v := range h.s.all() {
		c, r := v.copy(), lifecycleVolume{v}.Standing().Roster
		m, _ := r.Member(h.s.opt.ID)
		whole := v.published.consistent.Load() && (r.HasInSync(h.s.opt.ID) || m.Role == roster.Async)
		list = append(list, book.Copy{Volume: c.Volume, Disk: c.Disk, SizeBytes: c.SizeBytes, UsedBytes: c.UsedBytes, Whole: whole})
	}
	return list
}

// allocatedAt returns the bytes that the image at a handle takes, or 0 if that is unknown.
func (s *Server) allocatedAt(handle string, size int64) (bytes int64) {
	if s.disks.Linked(handle) {
		bytes, _ = s.disks.Allocated(handle)
	} else if lv, ok := lvm.Linked(handle); ok {
		bytes, _ = s.lvm.Allocated(lv)
	} else if need := image.SpaceNeedOf(handle, size); need.Total > 0 {
		bytes = max(0, size-need.Left)
	}
	return bytes
}

// ownTags returns the server's tags, without those of its disks.
func (s *Server) ownTags() []string {
	if s.healer == nil { // the volumes are opened first
		return s.opt.Fleet.Tags
	}
	return s.healer.Profile(s.opt.ID).Tags
}

// claimOf describes a new image of a volume. It goes where its space is booked. Otherwise a clone prefers the disk of
// its source, if that shares blocks.
func (s *Server) claimOf(volume record.VolumeID, size int64, tags string, source record.VolumeID) book.Claim {
	c := book.Claim{Volume: volume, Request: placement.Request{SizeBytes: size, Tags: placement.Split(tags)}, Insist: true}
	c.HeldDisk = s.book.Bookings()[volume].Disk
	if v := s.byID(source); !source.IsZero() && v != nil && v.img != nil && s.disks.Shares(v.opt.Image) {
		c.NearDisk = s.disks.Of(v.opt.Image)
	}
	return c
}

package server

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the drain of a disk. Does: finds out what else the operator would pull with its drive. Goes to: the
// verdict of `disk drain`.

// staysRoute is the path at which a server answers a disk's name with its DiskStays.
const staysRoute = "/v1/disk-stays"

// DiskStays says why a disk without copies cannot be pulled. It is zero if it can.
type DiskStays struct {
	Why  string `json:"why,omitempty"`
	Next string `json:"next,omitempty"`
}

// DiskStays asks a server, possibly this one, about one of its disks. A server of 0.3.0 has no objection.
func (s *Server) DiskStays(ctx context.Context, server record.ServerID, disk string) (DiskStays, error) {
	if server == s.opt.ID {
		return s.serveStays(ctx, server, &disk)
	}
	stays, err := relay.Post[DiskStays](ctx, s.Relay, server, staysRoute, disk)
	if _, old := errors.AsType[*relay.UnsupportedError](err); old {
		err = nil
	}
	return stays, err
}

func (s *Server) serveStays(ctx context.Context, _ record.ServerID, disk *string) (DiskStays, error) {
	why, next := s.diskStays(ctx, *disk)
	return DiskStays{why, next}, nil
}

func (h healStorage) Beside(disk string) (names []string) {
	for _, d := range h.s.disks.Beside(disk) {
		names = append(names, d.Name)
	}
	return names
}

func (s *Server) diskStays(ctx context.Context, disk string) (why, next string) {
	h := healStorage{s}
	if disk == disks.Data {
		return "", "" // it is never pulled
	}
	for _, own := range [][2]string{{"data directory", s.opt.DataDir}, {"journal", s.opt.journalHome()}} {
		if s.disks.Carries(disk, own[1]) {
			return fmt.Sprintf("its drive also holds the %s, %s", own[0], own[1]), fmt.Sprintf("to pull the drive, empty the whole server: blockrepl server drain %s", s.opt.ID)
		}
	}
	for _, d := range s.disks.Beside(disk) {
		used := slices.ContainsFunc(h.Images(), func(im heal.Image) bool { return im.Disk == d.Name && (im.Kept == nil || !im.Kept.Copy) })
		if used || len(h.Strays(d.Name)) > 0 || !d.Draining { // an empty one may get a copy at any moment
			return fmt.Sprintf("its drive also holds disk %s/%s", s.opt.ID, d.Name), fmt.Sprintf("to pull the drive: blockrepl disk drain %s/%s", s.opt.ID, d.Name)
		}
	}
	all := s.all()
	if i := slices.IndexFunc(all, func(v *Volume) bool { return v.img != nil && !v.inDataDir() && s.disks.Carries(disk, v.opt.Image) }); i >= 0 {
		return fmt.Sprintf("its drive also holds %s, the image of %s", all[i].opt.Image, all[i].Name()),
			fmt.Sprintf("to pull the drive, first give the volume a copy elsewhere: blockrepl member add %s SERVER", all[i].Name())
	}
	ctx, cancel := context.WithTimeout(ctx, 2*s.opt.PeerTimeout)
	defer cancel()
	for _, name := range append([]string{disk}, h.Beside(disk)...) {
		if held, ok := s.leftovers.HeldOn(ctx, name); ok {
			return fmt.Sprintf("%s is kept, since %s", held.Title, held.Why), "repeat the drain once `blockrepl status` shows the volume as healthy"
		}
	}
	return "", ""
}

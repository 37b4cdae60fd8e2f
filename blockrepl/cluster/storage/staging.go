package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/store/staging"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package populate, which clones a volume. Does: gives package staging the source's image and old contents,
// and makes the finished staging image the image of the new volume. Goes to: package staging, and the volume's opening.

const (
	// stagingSweepEvery is the interval at which a server looks for the remains of clones.
	stagingSweepEvery = time.Second
	// stagingTimeouts is how long a complete staging image is kept after its NAME.partial volume has gone, in peer
	// timeouts. A member that missed the clone's creation hears of it from the master within two.
	stagingTimeouts = 5
	// sourceWait bounds the wait for a copy that lags behind the snapshot.
	sourceWait = 10 * time.Second
)

// PartialFunc examines a volume whose name is that of a partial clone.
type PartialFunc func(context.Context, *volume.Volume)

// OnPartial registers the function that the server calls periodically for each unfinished clone, a volume named
// NAME.partial.
func (s *Storage) OnPartial(f PartialFunc) { s.onPartial.Store(&f) }

// AdvanceStagingImage continues to fill a clone's staging image from this server's copy of the source, as it was at
// record seq. See staging.Images.Advance.
func (s *Storage) AdvanceStagingImage(ctx context.Context, o staging.Spec, seq record.Seq, limit time.Duration) (done int64, err error) {
	v := s.host.ByID(o.Source)
	if v == nil || v.Image == nil {
		return 0, fmt.Errorf("%w: server %s has no copy of the source volume", lifecycle.ErrNotFound, s.host.ID)
	}
	if v.Scrubber.Finding().Suspect() {
		return 0, fmt.Errorf("verify has found a difference in the copy of %s on server %s", v.Name(), s.host.ID)
	}
	wait, cancel := context.WithTimeout(ctx, sourceWait)
	defer cancel()
	view, err := v.PointInTime().LookAt(wait, seq)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", lifecycle.ErrNotFound, err)
	}
	defer view.Close()
	if done, err = s.stagingImages.Advance(ctx, o, staging.Source{Image: v.Image, View: view}, limit); err == nil && done < view.Size {
		_, _ = v.PointInTime().BorrowSnapshot(ctx, client.Snapshot{Seq: uint64(seq), Servers: []string{s.host.ID.String()}}) // keeps the view open for the next call
	}
	return done, err
}

// FetchStagingImage continues to fill a clone's staging image from another server; see staging.Images.Fetch. The image
// shares blocks with a volume related to the source by cloning, if this server has one.
func (s *Storage) FetchStagingImage(ctx context.Context, o staging.Spec, from *pointintime.Reader, limit time.Duration) (done int64, err error) {
	source := staging.RemoteSource{Remote: from, Seq: record.Seq(from.Seq), Size: from.SizeBytes}
	if partial := s.host.ByID(o.Key); partial != nil {
		if v := s.sharingRelative(o.Source, datadir.ImageFile(s.host.DataDir, o.Name), source.Size, partial.State().Roster.Tags); v != nil {
			source.Relative = v.Image
		}
	}
	return s.stagingImages.Fetch(ctx, o, source, limit)
}

// StagingImages returns the server's staging images: the local copies from which clones and restored volumes are made.
func (s *Storage) StagingImages() *staging.Images { return s.stagingImages }

func (s *Storage) warnOfStagingImage(err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		s.host.Logger.Warn("an unfinished copy of a clone cannot be deleted; the next start tries again", "err", err)
	}
}

// sweepStagingImages deletes the remains of clones.
func (s *Storage) sweepStagingImages(ctx context.Context) error {
	isPartial := func(v *volume.Volume) bool { return v != nil && strings.HasSuffix(v.Name(), client.PartialSuffix) }
	ask := func(partial record.VolumeID) (wanted, mayAdvance bool) {
		v := s.host.ByID(partial)
		return isPartial(v), v != nil // a clone continues if its partial volume is renamed
	}
	s.warnOfStagingImage(s.stagingImages.Sweep(ctx, ask, stagingTimeouts*s.host.PeerTimeout))
	for _, v := range s.host.All() {
		if f := s.onPartial.Load(); f != nil && isPartial(v) {
			(*f)(ctx, v)
		}
	}
	s.discardPartials(ctx)
	return nil
}

// discardPartials deletes the removed NAME.partial volumes that the other servers deleted for good while this server
// was away.
func (s *Storage) discardPartials(ctx context.Context) {
	for _, e := range s.Lifecycle.Removed() {
		if !strings.HasSuffix(e.Name, client.PartialSuffix) {
			continue
		}
		if d, _ := s.Directory.Metadata().Volume(e.UUID); d.State == directory.Gone {
			ctx, cancel := context.WithTimeout(ctx, s.host.PeerTimeout)
			_, _ = s.Lifecycle.Remove(ctx, e.Aside(e.Name), lifecycle.Override{}) // the next sweep tries again
			cancel()
		}
	}
}

// takeStagingImage moves the staging image of a new clone to the path of the clone's image, if this server has a
// complete one.
func (s *Storage) takeStagingImage(o *volume.Options) (err error) {
	if wire.Prefilled(o.UUID) && !s.Lifecycle.IsThere(o.Image) {
		// No timeout: Take waits at most for one call of Advance, which is short.
		o.Staged, err = s.stagingImages.Take(context.Background(), o.UUID, o.Image)
	}
	return err
}

// needsSpace returns the free space that a new image needs, in bytes. A clone needs none for the blocks that it shares
// with its source, and a staging image has taken its space already. A restore or a standby needs only the size of its
// data.
func (s *Storage) needsSpace(e *datadir.Entry, path string) (bytes int64, err error) {
	switch source := s.host.ByID(e.Template.Source); {
	case e.Template.DataBytes > 0:
		return min(e.Template.DataBytes, e.Size), nil
	case e.Template.Source.IsZero():
	case wire.Prefilled(e.UUID) && !s.stagingImages.Complete(e.UUID):
		return 0, lifecycle.Errorf("server %s has lost its copy of %s, which was prepared for the new volume", s.host.ID, e.Name)
	case wire.Prefilled(e.UUID):
		return 0, nil
	case source != nil && source.Image != nil && s.shares(source, path, e.Placement.Tags):
		if u, err := source.Image.Usage(); err == nil {
			return max(0, e.Size-u.Allocated), nil
		}
	case source == nil:
		if relative := s.sharingRelative(e.Template.Source, path, e.Size, e.Placement.Tags); relative != nil {
			return max(0, e.Size-relative.DataBytes()), nil
		}
	}
	return e.Size, nil
}

// shares reports whether a new image at path, of a volume with these tags, could share the blocks of v's.
func (s *Storage) shares(v *volume.Volume, path, tags string) bool {
	switch {
	case s.host.Disks.Several():
		return hasTags(placement.FindDisk(s.host.Reservations.Forecast(record.VolumeID{}).Disks(), s.sharingDisk(v)), s.ownTags(), parse.List(tags))
	case s.host.Disks.Linked(v.Path()):
		return s.sharingDisk(v) != ""
	}
	return s.sharesInData(v, path)
}

// hasTags reports whether d or its server has each of the wanted tags. d may be nil.
func hasTags(d *placement.Disk, serverTags, wanted []string) bool {
	if d == nil {
		return false
	}
	_, err := placement.ChooseDisk([]placement.Disk{{Tags: d.Tags}}, serverTags, placement.Request{Tags: wanted})
	return err == nil
}

// sharingDisk returns the disk of v if a clone may stay there and share its blocks, or "".
func (s *Storage) sharingDisk(v *volume.Volume) string {
	d, _ := s.host.Disks.Get(s.host.Disks.Of(v.Path()))
	if d.State == disks.OK && !d.Draining && (s.host.Disks.Shares(v.Path()) || d.Name == disks.Data && s.sharesInData(v, v.Path())) {
		return d.Name
	}
	return ""
}

func (s *Storage) sharesInData(v *volume.Volume, path string) bool {
	if !s.host.Pool.IsZero() || !v.Pool().IsZero() {
		return v.Pool() == s.host.Pool
	}
	return image.CanReflink(v.Path(), filepath.Dir(path)) == nil
}

// stagingServer gives package staging, which prepares the images of clones and restored volumes, access to this
// server's files and disk space.
type stagingServer struct{ s *Storage }

func (h stagingServer) List(dir string) ([]string, error) { return h.s.host.Files.List(dir) }
func (h stagingServer) Has(id record.VolumeID) bool       { return h.s.Lifecycle.Has(id) }

// sumsOf returns the place for the checksums of the staging image at path: the store that its volume will get.
func (h stagingServer) sumsOf(path string) (*sums.Store, error) {
	st, err := h.s.host.Stores.For(h.s.host.DiskOf(path))
	if err != nil {
		return nil, err
	}
	return st.Sums, nil
}

func stagingKey(path string) string { return reservation.Key("draft", path) }

func (h stagingServer) Move(from, to string) error {
	h.s.host.Reservations.Return(stagingKey(from))
	return h.s.Lifecycle.MoveImage(from, to)
}

func (h stagingServer) Remove(path string) error {
	h.s.host.Reservations.Return(stagingKey(path))
	return h.s.Lifecycle.RemoveImage(path)
}

func (h stagingServer) Open(path string, partial record.VolumeID, size int64, from *image.Image) (img *image.Image, thin bool, err error) {
	s := h.s
	defer func() {
		if err != nil {
			s.host.Reservations.Return(stagingKey(path))
		}
	}()
	all := s.host.All()
	i := slices.IndexFunc(all, func(v *volume.Volume) bool { return v.Image == from })
	if i < 0 {
		return nil, false, fmt.Errorf("%w: server %s has closed its copy of the source volume", lifecycle.ErrNotFound, s.host.ID)
	}
	source := all[i]
	if err := s.placeStagingImage(path, size, source, s.host.ByID(partial)); err != nil {
		return nil, false, err
	}
	thin = !source.Pool().IsZero() && s.host.Disks.CanThinCopy(source.Path(), path)
	if thin {
		if err := from.Sync(); err != nil { // an LVM snapshot does not see the page cache
			return nil, false, err
		}
		if err := s.host.Disks.ThinCopy(source.Path(), path); err != nil {
			return nil, false, err
		}
	}
	img, _, err = s.host.OpenImage(image.Options{Path: path, Size: size, Create: !thin})
	return img, thin, err
}

func (h stagingServer) OpenEmpty(path string, partial record.VolumeID, size, dataBytes int64) (img *image.Image, err error) {
	s := h.s
	v := h.s.host.ByID(partial)
	if v == nil {
		return nil, fmt.Errorf("%w: server %s has no copy of the partial volume (the unfinished clone)", lifecycle.ErrNotFound, s.host.ID)
	}
	c := s.host.SpaceRequestOf(partial, size, cmp.Or(v.State().Roster.Tags, v.Options().Placement.Tags), record.VolumeID{})
	if err = s.reserveStagingImage(path, c, s.host.Disks.Of(v.Path()), dataBytes); err == nil {
		img, _, err = s.host.OpenImage(image.Options{Path: path, Size: size, Create: true})
	}
	if err != nil {
		s.host.Reservations.Return(stagingKey(path))
	}
	return img, err
}

// placeStagingImage chooses the disk of a clone's staging image. It prefers the source's disk if the two can share
// blocks there, unless that disk lacks one of the clone's tags or would exceed its overcommit limit. Otherwise it
// prefers the disk of the clone's NAME.partial volume, and reserves space for the data to copy. partial may be nil.
func (s *Storage) placeStagingImage(path string, size int64, source, partial *volume.Volume) error {
	like := source
	near := ""
	id := record.VolumeID{}
	if partial != nil {
		like = partial
		near = s.host.Disks.Of(partial.Path())
		id = partial.ID()
	}
	c := s.host.SpaceRequestOf(id, size, cmp.Or(like.State().Roster.Tags, like.Options().Placement.Tags), record.VolumeID{})
	switch sharing := placement.FindDisk(s.host.Reservations.Forecast(id).Disks(), s.sharingDisk(source)); {
	case !s.host.Disks.Several() && sharing != nil:
		return nil
	case hasTags(sharing, s.ownTags(), c.Tags) && (sharing.Name == near || sharing.Excess(size) == 0):
		return s.host.Disks.Place(path, sharing.Name)
	}
	return s.reserveStagingImage(path, c, near, source.DataBytes())
}

// reserveStagingImage chooses a disk for a staging image, preferably near, and reserves dataBytes on it. It fails if
// the data does not fit.
func (s *Storage) reserveStagingImage(path string, c reservation.SpaceRequest, near string, dataBytes int64) error {
	switch {
	case !s.host.Disks.Several():
		c.On = disks.Data
	case slices.ContainsFunc(s.host.Reservations.Forecast(c.Volume).Disks(), func(d placement.Disk) bool { return d.Overcommit > 0 }):
		c.ReservedDisk = near // the new volume takes over the space that its NAME.partial volume has on this disk
	}
	c.NearDisk = near
	c.Bytes = dataBytes
	c.Arrived = func() int64 { return s.allocatedAt(path, c.SizeBytes) }
	c.Accept = func(g reservation.Grant) error {
		if lack := g.Lacks(c.Bytes); lack > 0 {
			return fmt.Errorf("%w: disk %s lacks %d MiB", image.ErrNoSpace, g.Name, lack>>20+1)
		}
		return nil
	}
	d, err := s.host.Reservations.Take(stagingKey(path), c)
	if err != nil || !s.host.Disks.Several() {
		return err
	}
	return s.host.Disks.Place(path, d.Name)
}

// CheckSpace returns an error if img's disk is down to its reserve of free space, which is kept for the volumes that
// have clients.
func (h stagingServer) CheckSpace(img *image.Image) error {
	if need, ok := img.SpaceNeed(); ok && need.Total > 0 {
		if u, err := img.Usage(); err == nil && u.Free < space.ImageReserve(need.Total) {
			return fmt.Errorf("%w: %d MiB are free", image.ErrNoSpace, u.Free>>20)
		}
	}
	return nil
}

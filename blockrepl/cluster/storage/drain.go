package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the drain of a disk. Does: prepares the image that a copy moves to, and finds out what else is on the
// physical drive that the operator wants to remove. Goes to: package relocate; the verdict of `disk drain`.

// Several reports whether the server has disks besides its data directory.
func (s *Storage) Several() bool { return s.host.Disks.Several() }

// Draining returns the disks that are being drained.
func (s *Storage) Draining() []string { return s.host.Disks.Draining() }

// Tags returns the tags that any disk has, sorted.
func (s *Storage) Tags() []string { return s.host.Disks.Tags() }

// Drain durably starts or ends the drain of a disk.
func (s *Storage) Drain(disk string, on bool) error { return s.host.Disks.SetDraining(disk, on) }

// Prepare creates a blank image for a running copy on another disk.
func (s *Storage) Prepare(_ context.Context, id record.VolumeID, disk string) (relocate.Target, error) {
	v := s.host.ByID(id)
	if v == nil || v.Image == nil {
		return nil, volume.ErrStopped
	}
	// The name includes the volume's id, so that it differs from the image of a removed volume of the same name, which
	// a hung disk may keep from being deleted.
	t := &moveTarget{s: s, v: v, disk: disk, handle: disks.Spare(fmt.Sprintf("%s.%.8s", v.Path(), id))}
	o := image.Options{Path: t.handle, Size: v.Image.Size(), Create: true}
	if !s.host.WriteTwice {
		o.ReflinkFrom = v.Store().LogDir // the move of the log changes it
	}
	_, err := s.host.Stores.For(disk) // raises the identity's version, which must precede the link
	if err == nil {
		err = s.Lifecycle.RemoveImage(t.handle)
	}
	if err == nil {
		err = s.host.Disks.Place(t.handle, disk)
	}
	if err == nil {
		t.img, t.pool, err = s.host.OpenImage(o)
	}
	if err == nil { // mark the image as partial; the volume writes the real description after it switches to the image
		err = s.host.Disks.Describe(t.handle, disks.Description{Volume: id, Name: v.Name(), Size: o.Size, Standing: client.StandingPartial})
	}
	if err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// moveTarget is the new image on another disk to which a copy is being moved. It implements relocate.Target.
type moveTarget struct {
	s            *Storage
	v            *volume.Volume
	handle, disk string
	img          *image.Image
	pool         lvm.Name
	switched     bool
}

func (t *moveTarget) Images() (from, to *image.Image) { return t.v.Image, t.img }
func (t *moveTarget) CheckSpace() error               { return stagingServer{t.s}.CheckSpace(t.img) }

func (t *moveTarget) Relatives() (images []*image.Image) {
	if !slices.Contains(t.s.host.Disks.Reflinking(), t.disk) {
		return nil
	}
	for _, v := range t.s.relativesOf(t.v.ID()) {
		if len(images) < relativesMax && v != t.v && v.InDataDir() && t.s.host.Disks.Of(v.Path()) == t.disk {
			images = append(images, v.Image)
		}
	}
	return images
}

// Commit switches the volume's image path to the new image. It cannot race with a removal of the volume, which closes
// the image before it renames that path.
func (t *moveTarget) Commit() (moved bool, err error) {
	set := t.s.host.Disks
	handle := t.v.Path()
	err = set.Switch(handle, t.handle)
	t.switched = err == nil
	return set.Of(handle) == t.disk, err
}

func (t *moveTarget) Close() {
	v := t.v
	if t.switched {
		v.MovedTo(t.pool)
		defer t.s.host.Disks.Sweep() // delete the old image last, because a logical volume cannot be deleted while it is open
	}
	if t.img != nil {
		_ = t.img.Close() // the error does not matter, because nothing more is read from this handle
	}
	if err := t.s.Lifecycle.RemoveImage(t.handle); err != nil {
		t.s.host.Logger.Warn("the image of an unfinished move cannot be deleted; the next start tries again", "volume", v.Name(), "err", err)
	}
}

// staysRoute asks a server why the named disk cannot be removed yet.
var staysRoute = relay.Route[string, DiskStays]{Path: "/v1/disk-stays"}

// DiskStays says why a drained disk's drive cannot be physically removed yet, and what to do next. It is zero if the
// drive can be removed.
type DiskStays struct {
	Why  string `json:"why,omitempty"`
	Next string `json:"next,omitempty"`
}

// DiskStays asks a server, possibly this one, why one of its drained disks cannot be physically removed yet.
func (s *Storage) DiskStays(ctx context.Context, server record.ServerID, disk string) (DiskStays, error) {
	return staysRoute.Call(ctx, s.host.Relay, server, disk)
}

// Beside names the other disks that are on the same physical drive as disk.
func (s *Storage) Beside(disk string) (names []string) {
	for _, d := range s.host.Disks.Beside(disk) {
		names = append(names, d.Name)
	}
	return names
}

func (s *Storage) serveStays(ctx context.Context, disk string) (DiskStays, error) {
	if disk == disks.Data {
		return DiskStays{}, nil // the disk of the data directory is never removed
	}
	for _, own := range [][2]string{{"data directory", s.host.DataDir}, {"journal", s.host.JournalHome()}} {
		if s.host.Disks.Carries(disk, own[1]) {
			return DiskStays{fmt.Sprintf("the disk's drive also holds the %s, %s", own[0], own[1]), fmt.Sprintf("to pull the drive, empty the whole server: %v", finding.Run("server drain", s.host.ID.String()))}, nil
		}
	}
	for _, d := range s.host.Disks.Beside(disk) {
		used := slices.ContainsFunc(s.Images(), func(im heal.Image) bool { return im.Disk == d.Name && (im.Kept == nil || !im.Kept.Copy) })
		if used || len(s.Strays(d.Name)) > 0 || !d.Draining { // even an empty disk may get a copy at any moment, unless it is draining
			return DiskStays{fmt.Sprintf("the disk's drive also holds disk %s/%s", s.host.ID, d.Name), fmt.Sprintf("to pull the drive: %v", finding.Run("disk drain", s.host.ID.String()+"/"+d.Name))}, nil
		}
	}
	for _, d := range s.host.Disks.Known() {
		dirs := []string{d.Journal}
		if st := s.host.Stores.OnDisk(d.Name); st != nil {
			dirs = append(dirs, st.LogHome) // a changed key applies only at the next start
		}
		for _, dir := range dirs {
			if d.Name != disk && dir != "" && dir != d.Path && s.host.Disks.Carries(disk, dir) {
				return DiskStays{fmt.Sprintf("the disk's drive also holds the journal of disk %s/%s, in %s", s.host.ID, d.Name, dir),
					fmt.Sprintf("to pull the drive, change the key journal of disk %s, and restart the server", d.Name)}, nil
			}
		}
	}
	for _, v := range s.host.All() {
		if v.Image != nil && !v.InDataDir() && s.host.Disks.Carries(disk, v.Path()) {
			return DiskStays{fmt.Sprintf("the disk's drive also holds %s, the image of %s", v.Path(), v.Name()),
				fmt.Sprintf("to pull the drive, first give the volume a copy elsewhere: %v", finding.Run("volume member add", v.Name(), "SERVER"))}, nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*s.host.PeerTimeout)
	defer cancel()
	for _, name := range append([]string{disk}, s.Beside(disk)...) {
		if held, ok := s.Leftovers.RetainedOn(ctx, name); ok {
			return DiskStays{fmt.Sprintf("%s is kept, since %s", held.Title, held.Why), "repeat the drain once `blockrepl status` shows the volume as healthy"}, nil
		}
	}
	return DiskStays{}, s.closeDrainedStores(ctx, append(s.Beside(disk), disk))
}

// closeDrainedStores closes the stores of those of the named disks that are drained, so that they can be unmounted.
func (s *Storage) closeDrainedStores(ctx context.Context, names []string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, s.host.PeerTimeout)
	defer cancel()
	for _, name := range names {
		if st := s.host.Stores.OnDisk(name); st != nil && !st.IsData() {
			err = errors.Join(err, s.host.Stores.CloseDrained(ctx, st, func() bool { return s.isDrained(st) }))
		}
	}
	return err
}

// isDrained reports whether a store's disk is being drained, and has at most former copies left.
func (s *Storage) isDrained(st *stores.Store) bool {
	return slices.Contains(s.Draining(), st.Disk) && len(s.Strays(st.Disk)) == 0 &&
		!slices.ContainsFunc(s.host.All(), func(v *volume.Volume) bool { return v.Store() == st }) &&
		!slices.ContainsFunc(s.Logs(), func(l heal.Log) bool { return l.On == st.Disk && (l.Kept == nil || !l.Kept.Copy || l.To != "") })
}

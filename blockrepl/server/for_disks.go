package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/store/book"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the code that opens, measures and places images. Does: chooses a disk, distinguishes files from logical
// volumes, and adapts volumes to disks.Keeper. Goes to: packages disks and lvm, or the file system.

// activateEvery is the interval at which a server checks that its thin pool is active.
const activateEvery = 10 * time.Second

func (o *Options) imageDir() string { return filepath.Dir(datadir.ImageFile(o.DataDir, "")) }

// Disks returns the server's disks. The server must have been started.
func (s *Server) Disks() *disks.Set { return s.disks }

func (s *Server) openDisks() (err error) {
	o := &s.opt
	s.disks, err = disks.Open(disks.Options{
		Cluster: o.Cluster, Server: o.ID.String(), DataDir: o.DataDir, Pool: o.Pool, LVM: s.lvm, Host: o.DiskHost, PeerTimeout: o.PeerTimeout,
		Rand: o.Rand, Logger: o.Logger, Changed: s.emitDiskChange, NameOf: s.nameOfImage, HoldsDeleted: s.holdsDeleted,
	}, o.Disks)
	s.book = book.New(bookServer{s}, func() time.Duration { return time.Duration(o.Clock()) })
	s.keeper, s.leftovers = disks.NewKeeper(s.disks, s.book, diskServer{s}), s.newLeftovers()
	return err
}

// UseDisks applies the [[disk]] tables of a reloaded configuration.
func (s *Server) UseDisks(list []disks.Config) error { return s.disks.Configure(list) }

func (s *Server) emitDiskChange(d disks.Disk) {
	e := client.StateChange{Kind: client.EventDiskBack, Text: "disk " + d.Name + " works", Args: map[string]string{"disk": d.Name}}
	if err := d.Err(); err != nil {
		e.Kind, e.Text, e.Warn = client.EventDiskFailed, err.Error(), true
		e.Args["state"], e.Args["reason"], e.Args["next"] = string(d.State), d.Why, d.Next
		s.opt.Logger.Error("a disk cannot be used", "disk", d.Name, "state", string(d.State), "reason", d.Why, "next", d.Next)
	} else {
		s.opt.Logger.Info("a disk works again", "disk", d.Name)
	}
	s.emit(e)
}

// nameOfImage returns the name by which commands know the volume with that handle.
func (s *Server) nameOfImage(handle string) string {
	return cmp.Or(lifecycleServer{s}.ImageOf(handle), disks.NameIn(s.lifecycle.Removed(), s.opt.DataDir, handle))
}

// handleOf returns the path that a volume's image has now.
func (s *Server) handleOf(e *datadir.Entry) string {
	if e.IsRemoved() {
		return e.Aside(e.Path(s.opt.DataDir))
	}
	return e.Path(s.opt.DataDir)
}

// needsDisk reports whether an image that is created at path would go onto a disk other than disks.Data.
func (s *Server) needsDisk(path string) bool {
	if !s.disks.Several() {
		return false
	}
	vacant, _ := s.disks.Vacant(path)
	return vacant
}

// placeAndOpen is openImage, but first chooses a disk for an image that is to be created.
func (s *Server) placeAndOpen(o image.Options, c book.Claim) (*image.Image, lvm.Name, error) {
	if !s.needsDisk(o.Path) {
		return s.openImage(o)
	}
	d, err := s.book.Sheet(c.Volume).Take(c) // from now on the book sees the copy itself
	if _, empty := s.disks.Vacant(o.Path); err == nil && o.OnCreate != nil && d.Name != disks.Data {
		err, o.OnCreate = o.OnCreate(empty), func(bool) error { return nil }
	}
	if err == nil {
		err = s.disks.Place(o.Path, d.Name)
	}
	if err != nil {
		return nil, lvm.Name{}, &image.Error{Op: "create", Path: o.Path, Err: err}
	}
	return s.openImage(o)
}

// openImage opens an image. The pool is zero unless the image is a logical volume of this server.
func (s *Server) openImage(o image.Options) (img *image.Image, pool lvm.Name, err error) {
	if s.disks.Linked(o.Path) {
		return s.disks.Open(o)
	}
	if s.lvm.Holds(o.Path) {
		return s.lvm.Open(o)
	}
	img, err = s.opt.OpenImage(o)
	return img, pool, err
}

// thinImage is an image that package lvm holds.
type thinImage struct{ lv, pool lvm.Name }

// usePool notes the thin pool of the image, or zero, once its handle leads there.
func (v *Volume) usePool(pool lvm.Name) {
	if pool.IsZero() {
		v.thin.Store(nil)
		return
	}
	lv, _ := lvm.Linked(v.opt.Image)
	v.thin.Store(&thinImage{lv, pool})
}

// pool returns the thin pool of the image, or zero.
func (v *Volume) pool() lvm.Name { return cmp.Or(v.thin.Load(), new(thinImage)).pool }

// imagePlace returns the source of the image's space: its disk or thin pool as configured, or else its path.
func (v *Volume) imagePlace() string {
	if at := v.s.disks.Locate(v.opt.Image); at.Place != "" {
		return at.Place
	}
	if v.pool().IsZero() {
		return v.opt.Image
	}
	return v.pool().Setting()
}

// freeAt returns the free bytes of a directory's file system, or of a pool.
func (s *Server) freeAt(place string) (int64, error) {
	if d, ok := s.disks.At(place); ok {
		return d.FreeBytes, nil
	}
	if !strings.HasPrefix(place, lvm.Prefix) {
		return s.opt.Files.Free(place)
	}
	pool, err := lvm.Parse(place)
	if err != nil {
		return 0, err
	}
	free, _, err := s.lvm.Space(pool)
	return free, err
}

// allocated returns the bytes that the image takes, or false if it is a plain file or device. It waits for no disk
// that hangs.
func (v *Volume) allocated() (bytes int64, ok bool) {
	if v.s.disks.Linked(v.opt.Image) {
		bytes, ok = v.s.disks.Allocated(v.opt.Image)
		if !ok {
			bytes = v.Size()
		}
		return min(bytes, v.Size()), true
	}
	thin := v.thin.Load()
	if thin == nil {
		return 0, false
	}
	bytes, err := v.s.lvm.Allocated(thin.lv)
	if err != nil {
		bytes = v.Size()
	}
	return min(bytes, v.Size()), true
}

// LogicalVolume returns the image as GROUP/NAME, or "" unless this server created it in a thin pool.
func (v *Volume) LogicalVolume() string {
	if thin := v.thin.Load(); thin != nil {
		return thin.lv.String()
	}
	return ""
}

// poolSpace returns the free bytes of the pool for new images, less those that are booked, and an error if they are
// fewer than size.
func (s *Server) poolSpace(size, booked int64) (free int64, err error) {
	if err := s.lvm.Activate(); err != nil {
		return 0, lifecycle.Errorf("server %s: %w", s.opt.ID, err)
	}
	free, _, err = s.lvm.Space(s.opt.Pool)
	free = max(0, free-booked)
	if err == nil && free < size {
		err = lifecycle.Errorf("server %s: thin pool %s lacks %d MiB to take all of it; add --force if it will have space", s.opt.ID, s.opt.Pool, (size-free)>>20+1)
	}
	return free, err
}

// runActivation keeps the pool active until ctx ends. Placement cannot measure an inactive pool, and a server
// without volumes has no other reason to activate it.
func (s *Server) runActivation(ctx context.Context) {
	for failed := false; ; {
		err := s.lvm.Activate()
		if err != nil && !failed {
			s.opt.Logger.Warn("the thin pool cannot be used, so this server takes no new copies; it tries again by itself", "pool", s.opt.Pool.String(), "err", err)
		}
		failed = err != nil
		if !clock.Sleep(ctx, activateEvery) {
			return
		}
	}
}

// diskSpace is poolSpace for a server with several disks.
func (s *Server) diskSpace(e *datadir.Entry, need int64) (free int64, err error) {
	d, err := s.book.Sheet(e.UUID).Take(s.claimOf(e.UUID, e.Size, e.Placement.Tags, e.Template.Source))
	if err != nil {
		return 0, lifecycle.Errorf("server %s: %w", s.opt.ID, err)
	}
	now, _ := s.disks.Get(d.Name)
	free = max(0, now.FreeBytes-d.ComingBytes)
	if free < need {
		err = lifecycle.Errorf("server %s: disk %s lacks %d MiB to take all of it; add --force if it will have space", s.opt.ID, d.Name, (need-free)>>20+1)
	}
	return free, err
}

// explainClosed completes the reason why an image is not open with the present state of its disk. next is "" if
// that disk works.
func (v *Volume) explainClosed(reason string) (why, next string) {
	at, obstacle := v.s.disks.Locate(v.opt.Image), v.s.keeper.Obstacle(v.opt.Image)
	e, ok := errors.AsType[*disks.Error](at.Err)
	if ok {
		reason, next = e.Error(), e.Next
	}
	switch {
	case ok && at.Lost && errors.Is(obstacle, leftover.ErrUnserved):
		return v.explainLoss(at)
	case obstacle != nil:
		return reason + "; " + obstacle.Error(), next
	}
	return reason, next
}

// explainLoss describes a copy that went with a replaced disk, and has no source for a rebuild.
func (v *Volume) explainLoss(at disks.Location) (why, next string) {
	r := lifecycleVolume{v}.Standing().Roster
	others := slices.DeleteFunc(copiesOf(&r), func(id record.ServerID) bool { return id == v.s.opt.ID })
	next = fmt.Sprintf("if the old disk still works, %s; otherwise give the volume up: blockrepl volume remove %s --force; then restore it from an archive or a backup",
		disks.PutBack(at), v.Name())
	if len(others) == 0 {
		return fmt.Sprintf("the volume is lost: its only copy was on disk %s, which was replaced by an empty one", at.Disk), next
	}
	return fmt.Sprintf("disk %s was replaced by an empty one, and no server serves the volume, so the copy cannot be rebuilt", at.Disk),
		fmt.Sprintf("bring back a copy (%s); `blockrepl promote %s --dry-run` there says whether it can lead. If none is left: %s", roster.Names(others), v.Name(), next)
}

// diskServer implements disks.Server.
type diskServer struct{ s *Server }

func (h diskServer) Copies() (list []disks.Copy) {
	for _, v := range h.s.all() {
		if !v.witness {
			list = append(list, diskCopy{v})
		}
	}
	return list
}

func (h diskServer) Tend(ctx context.Context) { h.s.leftovers.Round(ctx) }

// diskCopy implements disks.Copy.
type diskCopy struct{ v *Volume }

func (c diskCopy) Handle() string      { return c.v.opt.Image }
func (c diskCopy) ID() record.VolumeID { return lifecycleVolume(c).ID() }

func (c diskCopy) Health() disks.Health {
	if v := c.v; v.img != nil && v.img.GivenUp() != nil {
		v.fail("image", v.img.GivenUp())
	}
	return disks.Health{Failed: c.v.fault.onlyImage(), Open: c.v.img != nil}
}

// Close is like replaceWitness: the successor must see everything that the volume has stored.
func (c diskCopy) Close() {
	v, s := c.v, c.v.s
	_ = v.img.Close() // first, since the links must not wait for its disk; it has failed anyway
	s.links.Exchange(func() peer.Volume {
		if s.running.Err() != nil || !slices.Contains(s.all(), v) {
			return nil
		}
		v.stop(true)
		again := v.successor()
		why := errors.New(*v.fault.imageErr.Load())
		_ = again.openWith(opener{retried: true, wantsImage: true, closed: cmp.Or(v.img.GivenUp(), why)}, s.currentLogs(v)) // it fails, as intended
		return s.replace(v, again)
	})
}

func (c diskCopy) Reopen(ctx context.Context, disk string) error {
	v, s := c.v, c.v.s
	return s.lifecycle.Locked(ctx, v.Name(), func() error {
		if !slices.Contains(s.all(), v) {
			return ErrStopped
		}
		return s.openAgain(ctx, v, opener{wantsImage: true, rebuildOn: disk}, s.currentLogs(v))
	})
}

func (c diskCopy) Case(ctx context.Context) leftover.Case {
	return c.v.s.caseOf(ctx, leftover.FailedCopy, lifecycleVolume(c).ID())
}

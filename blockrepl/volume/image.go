package volume

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/report/usage"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the opening of a volume, and the status. Does: chooses the disk of a new image, opens files and logical
// volumes alike, and measures them. Goes to: packages disks and lvm, or the file system.

// NeedsDisk reports whether an image that is created at path would go onto a disk other than disks.Data.
func (h *Host) NeedsDisk(path string) bool {
	if !h.Disks.Several() {
		return false
	}
	vacant, _ := h.Disks.Vacant(path)
	return vacant
}

// SpaceRequestOf returns the request for disk space for a volume's new image. The request prefers the disk on which
// space is reserved for the volume. Otherwise a clone prefers the disk of its source, if files can share blocks there.
func (h *Host) SpaceRequestOf(volume record.VolumeID, size int64, tags string, source record.VolumeID) reservation.SpaceRequest {
	c := reservation.SpaceRequest{Volume: volume, Request: placement.Request{SizeBytes: size, Tags: parse.List(tags)}, Insist: true}
	c.ReservedDisk = h.Reservations.ReservedByVolume()[volume].Disk
	if v := h.ByID(source); !source.IsZero() && v != nil && v.Image != nil && h.Disks.Shares(v.opt.Image) {
		c.NearDisk = h.Disks.Of(v.opt.Image)
	}
	return c
}

// PlaceAndOpen is OpenImage, but first chooses a disk for an image that is to be created.
func (h *Host) PlaceAndOpen(o image.Options, c reservation.SpaceRequest) (*image.Image, lvm.Name, error) {
	defer h.endPlacing(o.Path)
	if err := h.place(&o, c); err != nil {
		return nil, lvm.Name{}, err
	}
	return h.OpenImage(o)
}

// placingLease ends the reservation of a new image whose volume never enters the set.
const placingLease = time.Minute

// endPlacing ends the reservation that place has made for the image at path. The ledger counts the copy itself once its
// volume is in the set.
func (h *Host) endPlacing(path string) { h.Reservations.Return(reservation.Key("image", path)) }

// place chooses a disk for an image that is to be created, and reserves its size there, so that volumes that are opened
// at the same time do not all get the same disk. It then calls o.OnCreate in place of OpenImage.
func (h *Host) place(o *image.Options, c reservation.SpaceRequest) error {
	if err := checkOpenFiles(); err != nil {
		return &image.Error{Op: "open", Path: o.Path, Err: err}
	}
	if !h.NeedsDisk(o.Path) {
		return nil
	}
	c.Lease = placingLease
	d, err := h.Reservations.Take(reservation.Key("image", o.Path), c)
	if err == nil { // raises the identity's version, which must precede the link
		_, err = h.Stores.For(d.Name)
	}
	if _, empty := h.Disks.Vacant(o.Path); err == nil && o.OnCreate != nil && d.Name != disks.Data {
		err = o.OnCreate(empty)
		o.OnCreate = func(bool) error { return nil }
	}
	if err == nil {
		err = h.Disks.Place(o.Path, d.Name)
	}
	if err != nil {
		return &image.Error{Op: "create", Path: o.Path, Err: err}
	}
	return nil
}

// OpenImage opens an image. The pool is zero unless the image is a logical volume of this server.
func (h *Host) OpenImage(o image.Options) (img *image.Image, pool lvm.Name, err error) {
	if h.Disks.Linked(o.Path) {
		return h.Disks.Open(o)
	}
	if err := h.CheckAnswers(o.Path); err != nil {
		return nil, lvm.Name{}, &image.Error{Op: "open", Path: o.Path, Err: err}
	}
	return h.Disks.OpenUnlisted(o, h.OpenFile)
}

// CheckAnswers returns an error if the image at path lies outside the data directory, on a file system that hangs. Once
// a call has timed out, later ones fail at once until the file system answers.
func (h *Host) CheckAnswers(path string) error {
	dir := filepath.Dir(path)
	if dir == h.ImageDir() {
		return nil
	}
	_, err := disks.Look(&h.lookups, path, disks.Patiently, func() (struct{}, error) {
		_, _ = os.Stat(path)     // an error is an answer too
		_, _ = h.Files.Free(dir) // NFS may answer the stat from its cache
		return struct{}{}, nil
	})
	return err
}

// DiskOf returns the name of the disk that holds the image at the path handle. Unlike disks.Set.Of, it reads no
// symbolic link on a server with one disk.
func (h *Host) DiskOf(handle string) string {
	if !h.Disks.Several() && filepath.Dir(handle) == h.ImageDir() {
		return disks.Data
	}
	return h.Disks.Of(handle)
}

// FreeAt returns the free bytes of a directory's file system, or of a pool.
func (h *Host) FreeAt(place string) (int64, error) {
	if d, ok := h.Disks.At(place); ok {
		return d.FreeBytes, nil
	}
	if !strings.HasPrefix(place, lvm.Prefix) {
		return lookAt(h, &h.lastFree, place, func() (int64, error) { return h.Files.Free(place) })
	}
	pool, err := lvm.Parse(place)
	if err != nil {
		return 0, err
	}
	free, _, err := h.LVM.Space(pool)
	return free, err
}

// lookAt calls f, which examines dir. It waits only briefly for a directory that the server can work without, because
// the writes of all volumes depend on the check of the free space. If f is late, lookAt returns the previous answer,
// which it keeps in last, so that a full disk does not count as free while it is slow.
func lookAt[T any](h *Host, last *sync.Map, dir string, f func() (T, error)) (T, error) {
	if dir == h.ImageDir() || dir == h.JournalHome() {
		return f()
	}
	answer, err := disks.Look(&h.lookups, dir, disks.Briefly, func() (T, error) {
		answer, err := f()
		if err == nil {
			last.Store(dir, answer) // also a late answer, because the disk may always be late
		} else {
			last.Delete(dir)
		}
		return answer, err
	})
	if previous, ok := last.Load(dir); ok && err != nil {
		return previous.(T), nil
	}
	return answer, err
}

// thinImage names the logical volume and the thin pool of an image in LVM.
type thinImage struct{ lv, pool lvm.Name }

// usePool records the thin pool that holds the image, or zero if it is in none. The image's path must link to the
// logical volume already.
func (v *Volume) usePool(pool lvm.Name) {
	if pool.IsZero() {
		v.thin.Store(nil)
		return
	}
	lv, _ := lvm.Linked(v.opt.Image)
	v.thin.Store(&thinImage{lv, pool})
}

// MovedTo notes that the image lies on another disk now. pool is zero unless that is a thin pool.
func (v *Volume) MovedTo(pool lvm.Name) {
	v.usePool(pool)
	v.FreeSpace.Moved(v.spaceSource())
	v.reporter.describer.job.Wake()
}

// Pool returns the thin pool of the image, or zero.
func (v *Volume) Pool() lvm.Name { return cmp.Or(v.thin.Load(), new(thinImage)).pool }

// LogicalVolume returns the image as GROUP/NAME, or "" unless this server created it in a thin pool.
func (v *Volume) LogicalVolume() string {
	if thin := v.thin.Load(); thin != nil {
		return thin.lv.String()
	}
	return ""
}

// InDataDir reports whether the server, not the operator, has chosen the place of the image.
func (v *Volume) InDataDir() bool {
	return filepath.Dir(v.opt.Image) == v.host.ImageDir()
}

// Pinned returns why the copy must not move automatically, or "". On another host, a path that the operator chose may
// hold other data.
func (v *Volume) Pinned() string {
	if !v.InDataDir() {
		return "its image " + v.opt.Image + " lies outside the data directory"
	}
	return ""
}

// imagePlace returns the source of the image's space: its disk or thin pool as configured, or else its path.
func (v *Volume) imagePlace() string {
	if at := v.host.Disks.Locate(v.opt.Image); at.Place != "" {
		return at.Place
	}
	if v.Pool().IsZero() {
		return v.opt.Image
	}
	return v.Pool().Setting()
}

// allocated returns the bytes that the image takes, or false if it is a plain file or device. It waits for no disk
// that hangs.
func (v *Volume) allocated() (bytes int64, ok bool) {
	if v.host.Disks.Linked(v.opt.Image) {
		bytes, ok = v.host.Disks.Allocated(v.opt.Image)
		if !ok {
			bytes = v.published.size.Load()
		}
		return min(bytes, v.published.size.Load()), true
	}
	thin := v.thin.Load()
	if thin == nil {
		return 0, false
	}
	bytes, err := v.host.LVM.Allocated(thin.lv)
	if err != nil {
		bytes = v.published.size.Load()
	}
	return min(bytes, v.published.size.Load()), true
}

// DataBytes returns how much of the image is allocated, or its full size if that is unknown.
func (v *Volume) DataBytes() int64 {
	if bytes, ok := v.allocated(); ok {
		return bytes
	}
	size := v.published.size.Load()
	if !v.InDataDir() {
		return size
	}
	if need := image.SpaceNeedOf(v.opt.Image, size); need.Total > 0 {
		return max(0, size-need.Left)
	}
	return size
}

// Space returns the disk space of the local copy, or nil if there is none or it cannot be measured.
func (v *Volume) Space() *client.SpaceStatus {
	size, err := v.ImageSize()
	if err != nil {
		return nil
	}
	if used, ok := v.allocated(); ok {
		free, _ := v.host.FreeAt(v.imagePlace()) // a pool that cannot be measured accepts no write
		return &client.SpaceStatus{UsedBytes: used, FreeBytes: free}
	}
	v.Image.Try(func() { v.plainSpace.Store(v.measurePlain(size)) })
	last := v.plainSpace.Load() // an earlier measurement, if the disk is busy or hangs
	if last == nil {
		return nil
	}
	own := *last
	return &own
}

// measurePlain returns the space of an image that is a plain file or device, or nil. It may block.
func (v *Volume) measurePlain(size int64) *client.SpaceStatus {
	used := size
	dir := v.host.DataDir
	if st, err := os.Stat(v.opt.Image); err == nil && st.Mode().IsRegular() {
		used = max(0, size-image.SpaceNeedOf(v.opt.Image, size).Left)
		dir = filepath.Dir(v.opt.Image)
	}
	free, err := v.host.Files.Free(dir)
	if err != nil {
		return nil
	}
	return &client.SpaceStatus{UsedBytes: used, FreeBytes: free}
}

// CopyDisk returns the disk of the local copy, or nil if it lies on none. It does not block.
func (v *Volume) CopyDisk() *client.CopyDisk {
	if c := v.Copy(); c.Disk != "" {
		return &client.CopyDisk{Server: v.host.ID.String(), Disk: c.Disk, UsedBytes: c.UsedBytes}
	}
	return nil
}

// Copy returns the disk and the space of the local copy. It does not block.
func (v *Volume) Copy() usage.Copy {
	c := usage.Copy{Volume: v.ID()}
	r := v.State().Roster
	if m, member := r.Member(v.host.ID); member && m.Role == roster.Witness || !member && v.witness || !v.InDataDir() {
		return c
	}
	c.Disk = v.host.DiskOf(v.opt.Image)
	c.SizeBytes = max(v.published.size.Load(), v.opt.Size)
	if v.FreeSpace != nil {
		c.UsedBytes = max(0, c.SizeBytes-v.FreeSpace.Left(c.SizeBytes))
	}
	return c
}

// explainClosed adds the present state of the image's disk to the reason why the image is not open. next is the
// operator's next step, and is empty if the disk works.
func (v *Volume) explainClosed(reason string) (why string, next client.Advice, fault *DiskFault) {
	at := v.host.Disks.Locate(v.opt.Image)
	obstacle := v.host.Rescuer.Obstacle(v.opt.Image)
	e, ok := errors.AsType[*disks.Error](at.Err)
	if ok {
		reason = e.Error()
		next = e.Next
		fault = &DiskFault{Disk: at.Disk, Why: reason}
	}
	switch {
	case ok && at.Lost && errors.Is(obstacle, leftover.ErrUnserved):
		why, next = v.explainLoss(at)
		return why, next, nil
	case obstacle != nil:
		reason += "; " + obstacle.Error()
		if ok {
			fault.Obstacle = obstacle.Error()
		}
	}
	return reason, next, fault
}

// explainLoss tells the operator that a copy was lost when its disk was replaced, and that no server can supply the
// data for a rebuild. next says what to do.
func (v *Volume) explainLoss(at disks.Location) (why string, next client.Advice) {
	r := v.State().Roster
	others := roster.Without(r.Copies(), v.host.ID)
	next = finding.Advise("if the old disk still works, %s; otherwise give the volume up: %v; then restore it from an archive or a backup",
		disks.PutBack(at), finding.Asserting("you give the volume up", finding.Run("volume remove", v.Name(), "--disconnect", "--no-majority")))
	if len(others) == 0 {
		return fmt.Sprintf("the volume is lost: its only copy was on disk %s, which was replaced by an empty one", at.Disk), next
	}
	return fmt.Sprintf("disk %s was replaced by an empty one, and no server serves the volume, so the copy cannot be rebuilt", at.Disk),
		finding.Advise("bring back a copy (%s); `%v` there says whether it can lead. If none is left: %v", roster.Names(others),
			finding.On(roster.Strings(others), finding.Run("volume promote", v.Name(), "--dry-run")), next)
}

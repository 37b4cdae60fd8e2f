package volume

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
)

// Comes from: the sweep of each volume, and a graceful stop. Does: notices files that were deleted, moved or replaced
// under the running server, and saves an image while it is open. Goes to: the status and the events.

const (
	// fileCheckEvery is the interval at which the server checks that the files of its journal and data directory still
	// exist.
	fileCheckEvery = 2 * time.Second
	// volumesPerFileCheck slows the check for missing files on a server with many volumes: its interval is fileCheckEvery for each
	// volumesPerFileCheck volumes.
	volumesPerFileCheck = 64
	// saveRetryMax bounds the pause after a failed attempt to save an image, which may have copied most of it.
	saveRetryMax = time.Minute
	// saveWaitMax bounds the wait of a graceful stop for the images that are being saved. Our systemd unit waits 60 seconds.
	saveWaitMax = 30 * time.Second
	// missingNamed bounds the files that the status names.
	missingNamed = 3
)

// Missing tells the operator about files that were deleted or moved, and that the server's next start would lack.
type Missing struct {
	Why  string
	Next client.Advice
}

// fileWatch holds the result of the last check for missing files. The result is nil if none was missing.
type fileWatch struct{ missing atomic.Pointer[Missing] }

// imageWatch holds the state of the job that checks whether a volume's image is still at its path.
type imageWatch struct {
	fileWatch
	job    *jobs.Job     // runs keepImageInPlace; each sweep starts it
	lock   chan struct{} // held during keepImageInPlace
	saving atomic.Bool   // a deleted image is being copied
}

func (v *Volume) newImageWatch() *imageWatch {
	job := v.jobs.Add(jobs.Kind{Name: "keep image", Routine: true, Offered: true}, v.keepImageInPlace)
	return &imageWatch{job: job, lock: make(chan struct{}, 1)}
}

// note stores the result of a check, which is nil if no file is missing. It reports whether files are missing now, and
// none was before.
func (w *fileWatch) note(m *Missing) bool { return w.missing.Swap(m) == nil && m != nil }

func missingEvent(m *Missing) client.StateChange {
	return client.StateChange{Kind: client.EventFileMissing, Text: m.Why, Warn: true, Args: map[string]string{"reason": m.Why, "next": m.Next.Text}}
}

// hasRealFiles is false for files in memory, which have no other owner who could delete them.
func (h *Host) hasRealFiles() bool {
	_, real := h.Files.(datadir.OSFiles)
	return real
}

// AwaitSaves waits, for half a minute at most, while images that were deleted while open are being copied to new files.
// Call it before Stop, which would give the copies only seconds.
func (h *Host) AwaitSaves() {
	ctx, cancel := context.WithTimeout(context.Background(), saveWaitMax)
	defer cancel()
	for _, v := range h.All() {
		// A delayed sweep may not have noticed the deletion yet.
		if v.file.saving.Load() || ctx.Err() == nil && v.maySweepLate() && v.whyImageMisplaced() != "" {
			v.logr.Warn("the stop waits until the deleted image is saved, because the image's data would be lost when the server closes the file")
			v.keepImageAtStop(ctx)
		}
	}
	for _, st := range h.Stores.All()[1:] {
		h.awaitRescue(ctx, st)
	}
}

// awaitRescue waits while files of a disk's journal are missing, until its logs are saved and the store is closed. It
// waits for a hung disk until that is given up, or ctx ends.
func (h *Host) awaitRescue(ctx context.Context, st *stores.Store) {
	for {
		answer := make(chan bool, 1)
		go func() { answer <- len(st.Journal.Missing())+len(st.Snapshots.Missing()) > 0 }() // ends with the store at the latest
		select {
		case missing := <-answer:
			if !missing || !clock.Sleep(ctx, h.PeerTimeout/10) {
				return
			}
		case <-st.Done():
			return
		case <-ctx.Done():
			return
		}
	}
}

// keepImageAtStop makes a last attempt to save a deleted or moved image before the server stops, until ctx ends. It
// logs an error if the image is still missing.
func (v *Volume) keepImageAtStop(ctx context.Context) {
	if v.Image == nil || v.Image.FileName() == "" {
		return
	}
	_ = v.keepImageInPlace(ctx) // what counts is whether the image is missing
	if m := v.file.missing.Load(); m != nil {
		v.logr.Error("the server stops, although the image is not at its path; the next start will not find the image unless it is put back", "reason", m.Why)
	}
}

// keepImageInPlace makes sure that the image's path still leads to the open image. It restores a deleted link or name, and
// copies a deleted image to a new file.
func (v *Volume) keepImageInPlace(ctx context.Context) error {
	if err := clock.Take(ctx, v.file.lock); err != nil {
		return err
	}
	defer func() { <-v.file.lock }()
	if v.fault.imageErr.Load() != nil { // skip only a failed image: a failed journal is no reason to lose the image too
		return nil
	}
	path, linked, standing := v.findImage()
	var err error
	if !linked || standing != image.InPlace {
		v.Image.WithFile(func() { // a move to another disk may have been switching the files
			err = v.restoreImageNames()
			path, _, standing = v.findImage()
		})
	}
	switch {
	case standing == image.Deleted:
		v.saveImage(ctx, path)
	case err != nil:
		v.imageMissing(fmt.Sprintf("the image is no longer at %s, and the next start would not find it: %v", path, err), finding.Manual("put the image back, or mount its disk again"))
	default:
		v.file.note(nil)
	}
	return nil
}

// whyImageMisplaced returns why the server's next start would not find the open image, or "". It checks the file system now,
// whereas the status shows the last sweep's result.
func (v *Volume) whyImageMisplaced() (why string) {
	if !v.host.hasRealFiles() || v.Image == nil {
		return ""
	}
	v.Image.WithFile(func() { // a move to another disk may be switching the files
		if path, linked, standing := v.findImage(); !linked {
			why = fmt.Sprintf("the link %s to the volume's image was deleted or replaced", v.opt.Image)
		} else if standing != image.InPlace {
			why = fmt.Sprintf("the volume's image %s was deleted or moved; keep the server running until it has saved it", path)
		}
	})
	return why
}

// findImage returns the path that the image should have, and whether the open file is in place there, moved or deleted.
// linked is false if v.opt.Image should be a symbolic link to that path, and is not.
func (v *Volume) findImage() (path string, linked bool, standing image.Standing) {
	handle := v.opt.Image
	set := v.host.Disks
	if thin := v.thin.Load(); thin != nil {
		vacant, _ := set.Vacant(handle)
		return "/dev/" + thin.lv.String(), !vacant, image.InPlace
	}
	path = handle
	linked = true
	if name := v.Image.FileName(); v.InDataDir() && disks.IsImagePath(name) {
		var works bool
		path, works = set.PathOf(name)
		if !works {
			return handle, true, image.InPlace // the status reports the disk
		}
		linked = set.LeadsTo(handle, path)
	}
	standing, _ = v.Image.Standing(path) // a disk that fails is reported elsewhere
	return path, linked, standing
}

// restoreImageNames recreates the image's symbolic link if that was deleted or replaced, and gives a renamed image file its name
// back. It cannot restore a deleted file.
func (v *Volume) restoreImageNames() error {
	path, linked, standing := v.findImage()
	if !linked {
		aside, err := v.host.Disks.Relink(v.opt.Image, path)
		if err != nil {
			return err
		}
		v.imageSaved(v.opt.Image, "the link %s was deleted or replaced; the server has made it again", aside)
	}
	if standing == image.Moved {
		aside, err := v.Image.LinkBack(path)
		if err != nil {
			return err
		}
		v.imageSaved(path, "the image %s was renamed; the server has given it that name again, and the other name takes space until you delete it", aside)
	}
	return nil
}

// saveImage copies a deleted image to a new file at path, while it stays in use.
func (v *Volume) saveImage(ctx context.Context, path string) {
	why := fmt.Sprintf("the image %s was deleted, and is lost if this server stops", path)
	if v.file.missing.Load() == nil {
		v.imageMissing(why+"; it is being saved", finding.Manual("keep the server running"))
	}
	if v.Image.Moving() { // a move to another disk is under way, and saves the image too
		return
	}
	began := time.Now()
	v.file.saving.Store(true)
	defer v.file.saving.Store(false)
	aside, err := v.copyImage(ctx, path)
	if err == nil {
		v.file.note(nil)
		v.imageSaved(path, "the image %s was deleted; the server has saved it from the open file", aside)
		return
	}
	v.file.job.Pause(min(10*time.Since(began), saveRetryMax))
	next := finding.Manual("keep the server running, and remove that obstacle: it tries again by itself")
	if disk := v.host.Disks.Of(v.opt.Image); disk != "" && v.host.Disks.Several() {
		next = finding.Advise("%v; or save the copy elsewhere: %v", next, finding.Run("disk drain", v.host.ID.String()+"/"+disk))
	}
	v.imageMissing(fmt.Sprintf("%s; it cannot be saved: %v", why, err), next)
}

func (v *Volume) copyImage(ctx context.Context, path string) (aside string, err error) {
	u, err := v.Image.Usage()
	if err != nil {
		return "", err
	}
	need, _ := v.Image.SpaceNeed()
	margin := space.ImageReserve(need.Total) / 4 // the copy may use most of the reserve, because the switch frees the old file
	if u.Free < u.Allocated+margin {
		return "", fmt.Errorf("the image's disk lacks %s of free space", units.BytesInText(u.Allocated+margin-u.Free))
	}
	reflinkFrom := v.Store().LogDir
	if v.host.WriteTwice {
		reflinkFrom = ""
	}
	twin, err := v.Image.Twin(path, reflinkFrom, !disks.IsImagePath(path)) // a disk's probe knows whether it is mounted
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(v.jobs.Context(), func() { cancel(ErrStopped) })()
	err = relocate.Save(ctx, v.Image, twin, v.host.Pacer.NewGate(pacer.LastCopy), margin, v.host.PeerTimeout)
	return twin.Aside, err
}

func (v *Volume) imageMissing(why string, next client.Advice) {
	if m := (&Missing{why, next}); v.file.note(m) {
		v.logr.Error("the image is not at its path", "reason", why)
		v.emit(missingEvent(m))
	}
}

func (v *Volume) imageSaved(path, format, aside string) {
	e := client.StateChange{Kind: client.EventFileSaved, Text: fmt.Sprintf(format, path), Warn: true, Args: map[string]string{"path": path}}
	if aside != "" {
		e.Text = e.Text + "; the file that was there is now " + aside
		e.Args["aside"] = aside
	}
	v.logr.Warn("the image is at its path again", "what", e.Text)
	v.emit(e)
}

// HoldsDeleted implements disks.Options.HoldsDeleted.
func (h *Host) HoldsDeleted(disk string) bool {
	return slices.ContainsFunc(h.All(), func(v *Volume) bool {
		if v.Image == nil || !h.Disks.Holds(disk, v.Image.FileName()) {
			return false
		}
		standing, _ := v.Image.Standing(v.Image.FileName())
		return standing == image.Deleted
	})
}

// checkFiles reports files of the journal and the data directory that were deleted or moved. A file counts as missing
// only after two checks in a row, because the server itself may have been removing it.
func (h *Host) checkFiles(context.Context) error {
	state, sums := h.Data.Missing(&datadir.Options{Dir: h.DataDir, Journal: h.JournalDir, Files: h.Files}, h.Catalog.Entries())
	if !slices.Contains(state, h.DataDir) || h.JournalHome() != h.DataDir { // otherwise the journal has gone with the directory
		state = append(state, h.Journal.Missing()...)
	}
	before := h.suspects
	h.suspects = slices.Concat(state, sums)
	slices.Sort(h.suspects)
	switch rounds := len(h.All()) / volumesPerFileCheck; {
	case len(h.suspects) > 0:
	case rounds > 1: // not MarkIdle, because each volume that wakes would then cause a check of all volumes' files
		h.fileCheckJob.Pause(h.Jobs.IdlePause(jobs.Lengthen(fileCheckEvery, rounds)))
	default:
		h.fileCheckJob.MarkIdle()
	}
	isNew := func(path string) bool {
		_, known := slices.BinarySearch(before, path)
		return !known
	}
	m := describeMissing(slices.DeleteFunc(state, isNew), slices.DeleteFunc(sums, isNew))
	if h.files.note(m) {
		h.Logger.Error("files of the server are missing, and its next start needs them", "reason", m.Why, "next", m.Next.Text)
		h.Emit(missingEvent(m))
	}
	return nil
}

// CheckStoreFiles is checkFiles for the store of a disk. It reports whether files of its journals are missing.
func (h *Host) CheckStoreFiles(st *stores.Store) bool {
	if !h.hasRealFiles() {
		return false
	}
	before := missingIn(st)
	st.CheckFiles()
	if m := missingIn(st); m != nil && before == nil {
		h.Logger.Error("files of a disk are missing, and the next start needs them", "disk", st.Disk, "reason", m.Why, "next", m.Next.Text)
		h.Emit(missingEvent(m))
	}
	return len(st.Missing().Journal) > 0
}

func missingIn(st *stores.Store) *Missing {
	files := st.Missing()
	m := describeMissing(files.Journal, files.Sums)
	if len(files.Journal) > 0 {
		m.Next = finding.Advise("keep the server running while it saves the logs in the data directory; `%v` shows any obstacle", finding.Run("jobs"))
	}
	return m
}

func describeMissing(state, sums []string) *Missing {
	switch {
	case len(state) > 0:
		return &Missing{"files that the next start needs were deleted or moved: " + units.Some(state, missingNamed),
			finding.Manual("keep the server running, and move them back if they still exist. Otherwise back up each volume that no unharmed server has in sync, " +
				"or copy its image away if it has failed; only then start this server with an empty data directory")}
	case len(sums) > 0:
		return &Missing{"checksums were deleted or moved: " + units.Some(sums, missingNamed),
			finding.Advise("run `%v` while the server still has them open; then restart it, and a scrub makes them anew", finding.Run("volume scrub", "VOLUME"))}
	}
	return nil
}

// missing describes the deleted or moved files, of this volume and of the server, that the next start would lack.
func (v *Volume) missing() (list []Missing) {
	for _, m := range []*Missing{v.file.missing.Load(), v.host.files.missing.Load(), missingIn(v.Store())} {
		if m != nil {
			list = append(list, *m)
		}
	}
	return list
}

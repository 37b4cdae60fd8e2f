package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: newVolume. Does: reads a volume's journal, high-water marks and image, and decides whether to trust them.
// Goes to: the state machine, as saved.Start.

// opener is one attempt to open a volume's files.
type opener struct {
	*Volume
	retried    bool // an earlier attempt has logged the findings
	wantsImage bool // open the image even if the saved role is witness
	// closed, if not nil, keeps the image from being opened, and is returned as the error.
	closed error
	// rebuildOn, if not "", is the disk on which the copy gets a new image.
	rebuildOn string
	// oldImage is set for a trusted witness that was a copy. The loss of its image must not cost it the vote.
	oldImage bool
	// sameImageOnly refuses an image that is not the one that has failed, instead of overwriting it. The kernel may have
	// given the name of a failed device to another one.
	sameImageOnly bool
}

// failure is an error from opening a volume. what is "journal" or "image".
type failure struct {
	what string
	err  error
}

func journalFailure(err error) *failure {
	return &failure{"journal", fmt.Errorf("%w; put the data directory back, or start with an empty one", err)}
}

// open loads the saved state and opens the image. If only the image or the store of a disk fails, the state is still
// returned, and the volume depends on no disk.
func (v opener) open(logs *datadir.FoundLogs) (saved.Start, *failure) {
	start, broken := v.openFiles(logs)
	if broken == nil || v.Store().IsData() && broken.what == "image" {
		return start, broken
	}
	v.closeFiles() // snapshots that are half loaded would have wrong blocks
	if v.Store().IsData() {
		return start, broken
	}
	v.home.Store(v.host.Stores.Data)
	if id := v.UUID(); !id.IsZero() {
		var err error
		if start, err = v.detach(id); err != nil {
			return saved.Start{}, journalFailure(err)
		}
	}
	return start, &failure{"image", broken.err}
}

// closeFiles closes what a failed attempt has opened.
func (v opener) closeFiles() {
	if v.SnapshotStore != nil {
		v.SnapshotStore.Close()
	}
	if v.Image != nil {
		_ = v.Image.Close() // nothing was written
	}
	v.SnapshotStore, v.Image, v.sampler = nil, nil, nil
	v.releaseLog()
}

// loadFromData loads the state that the data directory has. The volume is then detached if its log is on a disk.
func (v opener) loadFromData(logs *datadir.FoundLogs) (start saved.Start, expect datadir.Image, err error) {
	log, err := v.findLog(logs)
	if err != nil {
		return start, expect, err
	}
	onDisk, err := isAnchor(log)
	if err != nil {
		return start, expect, err
	}
	if onDisk {
		start, err = v.detach(log.Volume())
		return start, expect, err
	}
	return v.load(log)
}

func (v opener) openFiles(logs *datadir.FoundLogs) (saved.Start, *failure) {
	start, expect, err := v.loadFromData(logs)
	if err != nil {
		return saved.Start{}, journalFailure(err)
	}
	if v.isBareWitness(&start) {
		v.witness = true
		if v.hasForgottenVolume(&start) {
			start.DistrustReason = forgottenText // it has forgotten its promises too, and so gets a new incarnation
		}
		return start, nil
	}
	if detached := start; v.detached && v.closed == nil {
		if start, expect, err = v.attach(detached); err != nil {
			return detached, &failure{"image", err}
		}
	}
	named := v.opt.Named()
	renamed := ""
	if v.opt.UUID.IsZero() {
		renamed = cmp.Or(datadir.Renamed(&named, v.host.Sections(), logs.Whole), v.foundNamesake(&start))
	}
	v.oldImage = isWitnessWithImage(&start, v.host.ID) && cmp.Or(start.DistrustReason, start.Hard.DistrustReason) == ""
	err = v.openImage(&start, &expect, renamed)
	if v.oldImage && start.DistrustReason != "" { // distrust has stored that the image needs a resync
		start.DistrustReason = ""
		start.Hard.Resync = &saved.Resync{}
	}
	if err != nil {
		return start, &failure{"image", err}
	}
	if err := v.openSnapshotStore(&start); err != nil {
		return start, &failure{"journal", err}
	}
	return start, nil
}

// load reads the volume's saved state from its log. It distrusts the copy if the high-water marks show that the journal
// has lost acknowledged records.
func (v opener) load(log *journal.Log) (saved.Start, datadir.Image, error) {
	if log == nil {
		// A volume has no uuid until it is created.
		var err error
		if log, err = v.host.Journal.Log(v.opt.firstLog()); err != nil {
			return saved.Start{}, datadir.Image{}, fmt.Errorf("open journal: %w", err)
		}
		start, _, err := datadir.LoadSaved(log)
		if err != nil {
			return start, datadir.Image{}, err
		}
		v.log.Store(log)
		return start, datadir.Image{}, nil
	}
	start, expect, err := datadir.LoadSaved(log)
	if err == nil {
		err = pointintime.HideHistory(log, &start)
	}
	if err == nil {
		err = v.dropOutdated(log)
	}
	if err != nil {
		return start, expect, err
	}
	v.log.Store(log)
	v.published.uuid.Store(&start.Hard.State.UUID)
	start.DistrustReason = v.host.Data.HighWater.Forgotten(log, &start)
	start.DistrustReason = cmp.Or(v.host.Stores.Outdated(&start), start.DistrustReason)
	if start.DistrustReason != "" && !v.retried {
		v.logr.Warn("this server forgot what it had acknowledged; it must be resynced", "reason", start.DistrustReason)
	}
	return start, expect, nil
}

// openImage opens the image, or creates it for a new volume. A missing image of an existing volume is not
// recreated, since its disk may not be mounted yet. An image is distrusted if it is empty, has content
// unknown to the journal, or differs from the samples of the last checkpoint.
func (v opener) openImage(start *saved.Start, expect *datadir.Image, renamed string) error {
	if v.closed != nil {
		v.fault.awaitsRescuer.Store(true)
		return v.closed
	}
	known := !start.Hard.State.Epoch.IsZero()
	if start.DistrustReason == "" && known && start.Last.Seq == 0 && len(start.Hard.Epochs) == 0 && !start.Hard.State.HasInSync(v.host.ID) {
		// A witness that becomes a copy needs a resync, but has lost nothing. So pass the reason for distrust as one
		// that was saved already. A reason that is new to the state machine would give the server a new incarnation,
		// and so cost the volume a vote that it may depend on.
		defer func() { start.Hard.DistrustReason = cmp.Or(start.Hard.DistrustReason, start.DistrustReason) }()
	}
	size := v.opt.Size
	if known {
		size = expect.Size
		if size != v.opt.Size && !v.retried {
			v.logr.Info("the volume has another size than the configuration names; the configured size counts at its creation only; `blockrepl volume resize` changes it",
				"bytes", size, "configured", v.opt.Size)
		}
	}
	o := image.Options{Path: v.opt.Image, Size: size, Create: true, Grow: expect.Grow, Mend: v.mendRead, OnDamage: v.onDamage}
	if known {
		o.OnCreate = func(empty bool) error {
			if !empty && start.Last.Seq != 0 && !v.awaitsResync(start) { // a witness that becomes a copy has no records, and never had an image
				return imageLost(v.opt.Image)
			}
			return v.distrustEmptyImage(start)
		}
	}
	if err := cmp.Or(v.rebuild(start), v.adoptFoundImage(start, &o)); err != nil {
		return err
	}
	changed, err := v.usedElsewhere(start)
	if err != nil {
		return err
	}
	request := v.host.SpaceRequestOf(v.idIn(start), size, cmp.Or(start.Hard.State.Tags, v.opt.Placement.Tags), v.opt.Template.Source)
	if err := v.host.place(&o, request); err != nil {
		return err
	}
	if err := v.chooseStore(start); err != nil {
		return err
	}
	if !v.host.WriteTwice {
		o.ReflinkFrom = v.Store().LogDir
		o.OnReflinkRefused = func(err error) {
			v.logr.Warn("the file system refuses to clone blocks (reflink); large writes go to the disk twice until the server restarts", "err", err)
		}
	}
	img, pool, err := v.host.OpenImage(o)
	if err != nil {
		return err
	}
	v.Image = img
	v.sampler = apply.NewSampler(img, v.logr)
	v.usePool(pool)
	if err := v.openSums(start); err != nil {
		return err
	}
	if v.sameImageOnly && !img.Created() && (img.Device() && len(expect.Samples) == 0 || v.sampler.Unlike(expect.Samples, start.Hard.Checkpoint) != "") {
		return fmt.Errorf("%s may not be the image that has failed; if it may be overwritten, restart this server", v.opt.Image)
	}
	found, existed := v.host.Disks.FoundOf(v.opt.UUID)
	switch {
	case o.OnCreate != nil && img.Created(): // distrustEmptyImage has set the reason for distrust
	case known && start.Last.Seq == 0 && start.Hard.DistrustReason != "" && !v.Store().IsData(): // the saved reason says how the log was lost
		return nil
	case known && start.Last.Seq == 0 && start.DistrustReason == "" && !img.Blank():
		start.DistrustReason = fmt.Sprintf("the image %s has content, and the journal has no record", v.opt.Image)
	case !known && start.DistrustReason == "" && v.awaitsRecovery() != "":
		start.ImageMismatch = v.awaitsRecovery()
	case !known && existed && !v.host.Disks.LeadsTo(v.opt.Image, found.Path) && start.DistrustReason == "" && !v.opt.Staged:
		// The found image is spared. Without the mismatch, the empty one would create the volume a second time.
		start.ImageMismatch = fmt.Sprintf("disk %s has an image of the volume, which `%v` brings back", found.Disk, finding.Run("volume recover", v.Name()))
	case start.DistrustReason == "" && v.hasForgottenVolume(start):
		start.ImageMismatch = forgottenText
	case !known && !img.Blank() && start.DistrustReason == "" && !v.opt.Staged:
		start.ImageMismatch = unknownContentText(v.opt.Image)
		v.scanning.Store(true)
		return nil
	case renamed != "" && start.DistrustReason == "":
		start.ImageMismatch = renamed
		v.logr.Warn("the volume is not created automatically", "reason", start.ImageMismatch)
		return nil
	default:
		why := cmp.Or(changed, v.sampler.Unlike(expect.Samples, start.Hard.Checkpoint))
		v.sampler.Begin(start.Hard.Image)
		if changed != "" && start.DistrustReason != "" { // this reason names the other server
			v.logr.Warn("image is not believed", "reason", changed)
		}
		if why == "" || start.DistrustReason != "" {
			return nil
		}
		if err := v.checkOwnDevice(start, why); err != nil {
			return err
		}
		start.ImageMismatch = why
	}
	v.logr.Warn("image is not believed", "reason", cmp.Or(start.DistrustReason, start.ImageMismatch))
	return nil
}

// checkOwnDevice refuses a device that the operator has named and that holds other data, because a resync would overwrite
// it. The kernel may have given its name to another disk. why says how the device differs.
func (v opener) checkOwnDevice(start *saved.Start, why string) error {
	if !v.Image.Device() || v.host.LVM.Manages(v.opt.Image) || len(start.Hard.State.Copies()) < 2 || !v.sampler.IsForeign() {
		return nil
	}
	return fmt.Errorf("%s; check that the path names the right device; if the device may be overwritten, wipe its start, and restart this server: dd if=/dev/zero of=%s bs=1M count=1 conv=fsync",
		why, units.ShellWord(v.opt.Image))
}

const forgottenText = "the volume has existed, but the journal knows nothing of it; " +
	"if no other server has it, put the journal back, or see `blockrepl volume recover`"

// hasForgottenVolume reports whether the journal lacks a volume that was created. The members must not create it again by
// themselves, because clients would read zeroes in place of their data.
func (v opener) hasForgottenVolume(start *saved.Start) bool {
	if !start.Hard.State.Epoch.IsZero() || v.opt.UUID.IsZero() || v.opt.Staged {
		return false
	}
	mark := v.host.Data.HighWater.Get(v.opt.UUID)
	// A member that was down during the creation has forgotten nothing, and must keep its vote.
	tookPart := v.opt.Servers[0] == v.host.ID || !mark.Following.IsZero() || v.witness && v.opt.MarksLost
	return v.opt.Born && tookPart || mark.Durable.Seq > 1 // a creation that was undone has at most one record
}

// rebuild points the image's path at a new, empty image on the disk rebuildOn, if that is set. It first marks the copy
// as distrusted, so that after a crash the empty image cannot pass for the copy.
func (v opener) rebuild(start *saved.Start) error {
	if v.rebuildOn == "" {
		return nil
	}
	if err := v.distrust(start, v.whyRebuilt()); err != nil {
		return err
	}
	return v.host.Disks.Rebuild(v.opt.Image, v.rebuildOn, v.ID())
}

func (v opener) whyRebuilt() string {
	return "its disk " + v.host.Disks.Of(v.opt.Image) + " was given up"
}

// awaitsResync reports whether the copy is distrusted, or is a witness's image that is marked for a resync, and lies on
// a disk that package disks manages. Its content then no longer matters.
func (v *Volume) awaitsResync(start *saved.Start) bool {
	marked := isWitnessWithImage(start, v.host.ID) && start.Hard.Resync != nil && start.Hard.Resync.Base == 0
	return (marked || cmp.Or(start.DistrustReason, start.Hard.DistrustReason) != "") && v.host.Disks.Linked(v.opt.Image)
}

func imageLost(path string) error {
	return fmt.Errorf("%w: mount its disk or correct the path; if it is lost, make an empty file, as the user that the server runs as, to be filled from another server: touch %s", fs.ErrNotExist, units.ShellWord(path))
}

// ImageThere returns an error if the image of an existing volume is missing.
func ImageThere(path string) error {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) && image.MayCreate(path) == nil {
		return imageLost(path)
	}
	return nil
}

// distrustEmptyImage durably marks the copy as distrusted because its image was empty, before the image is recreated. Otherwise a
// crash would leave an image that looks valid.
func (v opener) distrustEmptyImage(start *saved.Start) error {
	if start.DistrustReason != "" {
		return nil // already distrusted
	}
	return v.distrust(start, fmt.Sprintf("the image %s was empty", v.opt.Image))
}

// distrust durably records that the copy must be resynced.
func (v opener) distrust(start *saved.Start, why string) error {
	start.DistrustReason = why
	h := start.Hard
	if v.oldImage {
		h.Resync = &saved.Resync{}
	} else {
		h.DistrustReason = start.DistrustReason
	}
	p, err := v.log.Load().Write(journal.Batch{Meta: datadir.MetaOps(&saved.Store{Hard: &h}), Urgent: true})
	if err == nil {
		err = p.Wait()
	}
	if err != nil {
		return fmt.Errorf("note that the copy is not believed: %w", err)
	}
	return nil
}

// findLog returns the volume's log, or nil if the volume has not been created.
func (v opener) findLog(logs *datadir.FoundLogs) (*journal.Log, error) {
	if v.opt.UUID.IsZero() {
		return logs.Of(v.Name())
	}
	return v.host.namedLog(v.opt.UUID)
}

// namedLog returns a volume's log in the data directory, or nil if that lacks the state of a created volume.
func (h *Host) namedLog(id record.VolumeID) (*journal.Log, error) {
	log, err := h.Journal.Log(id)
	if err != nil {
		return nil, err
	}
	if hard, _, err := datadir.LoadHard(log); err != nil || hard.State.Name == "" {
		return nil, err
	}
	return log, nil
}

// isBareWitness reports whether this server is a witness without data. A former copy keeps its data.
func (v opener) isBareWitness(saved *saved.Start) bool {
	if v.wantsImage || saved.Last.Seq != 0 {
		return false
	}
	if m, ok := saved.Hard.State.Member(v.host.ID); ok {
		return m.Role == roster.Witness
	}
	return slices.Contains(v.opt.Witnesses, v.host.ID) // the server has no roster yet, or was removed from it
}

// unknownContentText returns the status text for an image with unknown content.
func unknownContentText(path string) string {
	return fmt.Sprintf("the image %s has content, and the journal knows nothing of it", path)
}

// scanBlank reads all of a new volume's device or allocated file, which is the only way to know that it holds only
// zeroes (is blank). If so, the state machine creates the volume. If there is content, the operator must run init. The
// scan stops at the first non-zero byte, or when init or a peer creates the volume.
func (v *Volume) scanBlank(ctx context.Context) {
	defer v.scanning.Store(false)
	w := v.BeginWork("look", v.Image.Size())
	defer w.End()
	found, off, err := resync.LookBlank(v.Image, w.Reach, func() bool { return ctx.Err() != nil || clock.IsClosed(v.created) })
	switch {
	case err != nil:
		v.logr.Error("the image cannot be read, so the server cannot tell whether it is blank", "err", err)
	case found == resync.HasContent:
		v.logr.Warn("the image has content, and the journal knows nothing of it", "image", v.opt.Image, "offset", off)
	}
	if found != resync.Blank {
		return
	}
	v.Image.KnownBlank()
	v.logr.Info("the image is new: it holds nothing but zeroes", "image", v.opt.Image)
	v.in.post(replica.Blank{})
	_, _ = v.Status(ctx) // wait for the loop, so that the status shows the scan until its result is processed
}

// dropOutdated removes the checksums and the record of changes if the release that last ran the volume has not kept them.
// It must be called before this run first stores the volume's state.
func (v opener) dropOutdated(log *journal.Log) error {
	kept, err := datadir.LoadUpkeep(log)
	if err != nil {
		return err
	}
	if !kept.Sums {
		if err := v.Store().Sums.Remove(log.Volume()); err != nil {
			return fmt.Errorf("remove outdated checksums: %w", err)
		}
	}
	if !kept.Changes {
		return v.Store().Changes.Remove(log.Volume())
	}
	return nil
}

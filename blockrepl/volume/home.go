package volume

import (
	"cmp"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the opening of a volume, and its committer. Does: finds the store that has the copy's log, or chooses one for
// a new copy, and keeps the copy's votes in the data directory too. Goes to: package stores.

// Store returns the store that has the volume's log, old contents and checksums. A volume without an image uses that of the
// data directory.
func (v *Volume) Store() *stores.Store { return v.home.Load() }

// use makes the volume run on the log c.
func (v *Volume) use(c stores.Copy) {
	v.home.Store(c.Store)
	v.log.Store(c.Log)
	v.anchor.Store(c.Anchor)
	v.detached = false
}

// isAnchor reports whether a log of the data directory, which may be nil, stands for a copy in the store of a disk.
func isAnchor(log *journal.Log) (bool, error) {
	if log == nil {
		return false, nil
	}
	_, ok, err := datadir.LoadHome(log)
	return ok, err
}

// detach makes the volume run on its anchor, without the store of its disk.
func (v opener) detach(id record.VolumeID) (saved.Start, error) {
	anchor, err := v.host.Journal.Log(id)
	if err != nil {
		return saved.Start{}, err
	}
	v.use(stores.Copy{Store: v.host.Stores.Data, Log: anchor})
	v.detached = true
	v.published.uuid.Store(&id)
	return v.host.Stores.Detached(anchor)
}

// attach makes a detached volume run on the log in its store, or on a new log if it needs one.
func (v opener) attach(detached saved.Start) (start saved.Start, expect datadir.Image, err error) {
	var c stores.Copy
	if disk, why := v.needsNewLog(); why == "" {
		c, err = v.host.Stores.Resume(v.log.Load())
	} else if c.Store, err = v.storeOn(disk, &detached); err == nil {
		c, err = v.host.Stores.Replace(c.Store, detached, why)
	}
	if err != nil {
		return start, expect, err
	}
	v.use(c)
	start, expect, err = v.load(c.Log)
	if c.Loss != "" { // pass the reason as one that is new to the state machine, which then takes a new incarnation
		start.DistrustReason, start.Hard.DistrustReason = c.Loss, ""
		v.logr.Warn("the copy's log is not believed; the copy must be resynced", "reason", c.Loss)
	}
	return start, expect, err
}

// needsNewLog returns why a detached copy gives up its log, or "", and the disk of its image. An image can outlive the disk
// of its log in a thin pool, or after half a move.
func (v opener) needsNewLog() (disk, why string) {
	if v.rebuildOn != "" {
		return v.rebuildOn, v.whyRebuilt()
	}
	home, _ := v.host.Stores.HomeOf(v.UUID()) // Resume reports a damaged anchor
	log, img := v.host.Disks.LocateStore(home), v.host.Disks.Locate(v.opt.Image)
	if replaced := log.Lost && log.Disk != ""; replaced && img.Err == nil {
		return img.Disk, "disk " + log.Disk + " had the copy's log, and was replaced"
	}
	return "", ""
}

// storeOn returns the store for a new log of the copy, whose image is on the named disk. That is the data directory's if
// the disk keeps another log of the volume, for a found image or because it may be newer.
func (v opener) storeOn(disk string, start *saved.Start) (*stores.Store, error) {
	if !v.InDataDir() {
		disk = v.host.Disks.StoreFor(v.opt.Image)
	}
	set := v.host.Stores
	st, err := set.For(disk)
	if err != nil || st.IsData() {
		return st, err
	}
	id := v.idIn(start)
	adopted, _ := v.host.Disks.Adopted(v.opt.Image)
	if id.IsZero() && v.foundNamesake(start) != "" || set.CheckVacant(st, id, adopted.Path) != nil {
		return set.Data, nil
	}
	return st, nil
}

// chooseStore gives a copy that has no records yet the store of its image's disk. A volume that does not exist here yet
// keeps its promises in the data directory until beginLog.
func (v opener) chooseStore(start *saved.Start) error {
	if !v.Store().IsData() || start.Last.Seq != 0 {
		return nil
	}
	if err := v.inherit(start); !errors.Is(err, stores.ErrNoLog) {
		return err
	}
	st, err := v.storeOn(v.host.DiskOf(v.opt.Image), start)
	if err != nil || st.IsData() {
		return err
	}
	log := v.log.Load()
	if v.published.uuid.Load() == nil {
		v.home.Store(st)
		v.releaseLog = st.Keep(log.Volume())
		return st.Changes.Remove(log.Volume()) // an earlier copy may have left it
	}
	state, err := datadir.LoadState(log) // start lacks a distrust that this opening has saved
	if err != nil {
		return err
	}
	c, err := v.host.Stores.Start(st, &state)
	if err == nil {
		v.use(c)
	}
	return err
}

// inherit makes a volume that `volume recover` is about to create run on the log that it has inherited from its image. It
// returns stores.ErrNoLog for any other volume.
func (v opener) inherit(start *saved.Start) error {
	f, ok := v.host.Disks.Adopted(v.opt.Image)
	if !ok || f.RecoveredAs.IsZero() || f.RecoveredAs != v.opt.UUID || v.published.uuid.Load() != nil {
		return stores.ErrNoLog
	}
	c, err := v.host.Stores.Inherited(&f)
	if err != nil {
		return err
	}
	v.use(c)
	v.inherited = true
	*start, _, err = datadir.LoadSaved(c.Log)
	return err
}

// loadInheritedSnapshots loads the snapshots that a recovered volume has before its creation, if any.
func (v *Volume) loadInheritedSnapshots(last record.Seq) error {
	if !v.inherited {
		return nil
	}
	log, err := v.snapshotLog(datadir.SnapshotLogID)
	if err != nil {
		return err
	}
	return v.SnapshotStore.Load(log, last, 0, "")
}

// beginLog returns the log for the first state of a volume that has just got its uuid. It runs on the loop.
func (v *Volume) beginLog(id record.VolumeID) (*journal.Log, error) {
	st := v.Store()
	if st.IsData() || v.inherited {
		return st.Journal.Log(id)
	}
	defer v.releaseLog()
	v.releaseLog = st.Keep(id)
	log, anchor, err := v.host.Stores.Begin(st, id)
	v.anchor.Store(anchor)
	return log, err
}

// saveVote repeats the vote of a durable batch in the data directory, and waits for space there if necessary. It runs in
// the committer.
func (v *Volume) saveVote(s *saved.Store, last record.Pos) error {
	anchor := v.anchor.Load()
	if anchor == nil {
		return nil
	}
	for {
		err := anchor.Note(s, last)
		if err == nil && s.Hard != nil && !s.Hard.State.IsZero() {
			v.releaseLog() // the anchor protects the log now
		}
		if !errors.Is(err, journal.ErrNoSpace) || !clock.Sleep(v.jobs.Context(), space.Every) {
			return err
		}
	}
}

// failedPart returns the part that counts as failed after an error in the part what. A disk's journal counts as the image,
// because the votes survive it, and disks.Rescuer brings the copy back.
func (v *Volume) failedPart(what string, err error) string {
	if v.Store().IsData() || errors.Is(err, stores.ErrAnchor) {
		return what
	}
	return "image"
}

// diskErr returns why the disk of the open image or of the store was given up, or nil.
func (v *Volume) diskErr() error {
	if v.Image == nil {
		return nil
	}
	return cmp.Or(v.Image.GivenUp(), v.Store().Err())
}

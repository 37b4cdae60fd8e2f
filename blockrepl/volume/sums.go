package volume

import (
	"cmp"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
)

// Comes from: the opening, creation and removal of a volume. Does: gives its image the checksums (sums) that belong to
// it. The checksums have the id and the lifetime of the volume's journal. Goes to: package sums.

// withoutSums turns checksums off. Only the linker sets it, for a build with which the benchmark measures their cost.
var withoutSums string

// openSums opens the table of checksums for the image, or starts a new table if the image is new or unused.
func (v opener) openSums(start *saved.Start) (err error) {
	if withoutSums != "" {
		v.logr.Warn("this program was linked for a benchmark, and keeps no checksums")
		_ = v.Store().Sums.Remove(v.log.Load().Volume()) // they would be outdated
		return nil
	}
	unused := !v.opt.Staged && (start.Hard.State.Epoch.IsZero() || v.Image.Blank() && (start.Last.Seq == 0 || v.awaitsResync(start)))
	samples := start.Hard.Image
	if m := start.Hard.Resync; m != nil && m.Target == 0 && m.Known != nil {
		samples = m.Known.Image // require the sums of the resync's known state: older ones would vouch for an outdated image
	}
	st, least := v.Store(), apply.SumsStamp(samples)
	v.Image.UseSums(st.Sums.Open(sums.Options{
		ID: v.log.Load().Volume(), Blocks: (v.Image.Size() + image.BlockBytes - 1) / image.BlockBytes,
		Least: least, Anew: unused || v.Image.Created(), Blank: v.Image.Blank(), Logger: v.logr,
		OnLost: func(older bool) {
			if st.LogsElsewhere() && (older || st.LacksStamp(v.ID(), least)) {
				err = v.distrustOlderDisk(start)
			}
		},
	}))
	if err != nil {
		return err
	}
	if !st.LogsElsewhere() {
		return st.RemoveStamp(v.ID()) // it would be outdated if the logs left the disk again
	}
	return v.saveStamp()
}

// saveStamp repeats the stamp of the checksums on the store's disk, if the log lies on another one. It must succeed before
// the log gets samples with that stamp.
func (v *Volume) saveStamp() error {
	v.stamping.Lock()
	defer v.stamping.Unlock()
	st := v.Store()
	if !st.LogsElsewhere() || v.ID().IsZero() {
		return nil
	}
	if err := st.SaveStamp(v.ID(), v.Image.SumsStamp(), v.host.Data.HighWater.SnapshotLog(v.ID())); st == v.Store() {
		return err
	}
	return nil // the copy has left that store
}

// saveStampOrFail is saveStamp for a running volume, and reports whether it has succeeded.
func (v *Volume) saveStampOrFail() bool {
	err := v.saveStamp()
	if err != nil {
		v.fail("image", err)
	}
	return err == nil
}

// distrustOlderDisk distrusts a copy whose checksums went back in time, while its log lies on a faster disk. The image has
// then gone back too. The log cannot show that, and neither can samples whose blocks were written after the checkpoint.
func (v opener) distrustOlderDisk(start *saved.Start) error {
	st := v.Store()
	if cmp.Or(start.DistrustReason, start.Hard.DistrustReason) != "" {
		return nil
	}
	why := "disk " + st.Disk + " went back in time: the copy's checksums are lost, or older than its log in " + st.LogHome
	v.logr.Warn("image is not believed", "reason", why)
	return v.distrust(start, why)
}

// acceptImage discards the checksums of a distrusted copy that the operator has promoted, unless the copy has snapshots.
// Snapshots share blocks with the image, and only the checksums show that such a block was changed from outside. A copy
// whose image was distrusted at the start has dropped its snapshots by now.
func (v *Volume) acceptImage() error {
	// Ask the journal first, because the applier may take a snapshot in between.
	if s := v.SnapshotStore; s != nil && (s.WillTake(v.Applier.Applied()) || len(s.Snapshots()) > 0) {
		return nil
	}
	return v.forgetSums()
}

// forgetSums discards all checksums of the image, once the operator has accepted its content as it is.
func (v *Volume) forgetSums() error {
	if v.Image == nil {
		return nil
	}
	v.Scrubber.Forgot()
	return v.Image.Forget(0, v.Image.Size())
}

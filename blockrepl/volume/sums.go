package volume

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: the opening, creation and removal of a volume. Does: gives its image the checksums that belong to
// it. They have the id and the lifetime of the volume's journal. Goes to: package sums.

// withoutSums is set only by the linker, for the program that bench compares this one with.
var withoutSums string

// dropOutdatedSums removes the sums of an image that a version without sums, such as 0.2.0, has changed. That must precede this run's
// first store, which erases the evidence.
func (v *Volume) dropOutdatedSums(log *journal.Log) error {
	summed, err := datadir.Summed(log)
	if err != nil || summed {
		return err
	}
	if err := v.host.Data.Sums.Remove(log.Volume()); err != nil {
		return fmt.Errorf("remove outdated checksums: %w", err)
	}
	return nil
}

// openSums gives the image its sums.
func (v *Volume) openSums(start *saved.Start) {
	if withoutSums != "" {
		v.logr.Warn("this program was linked for a benchmark, and keeps no checksums")
		_ = v.host.Data.Sums.Remove(v.log.Load().Volume()) // they would be outdated
		return
	}
	unused := !v.opt.Staged && (start.Hard.State.Epoch.IsZero() || v.Image.Blank() && (start.Last.Seq == 0 || v.awaitsResync(start)))
	samples := start.Hard.Image
	if m := start.Hard.Resync; m != nil && m.Target == 0 && m.Known != nil {
		samples = m.Known.Image // sums from before the known state would vouch for an old copy of the image
	}
	v.Image.UseSums(v.host.Data.Sums.Open(sums.Options{
		ID: v.log.Load().Volume(), Blocks: (v.Image.Size() + image.BlockBytes - 1) / image.BlockBytes,
		Least: apply.SumsStamp(samples), Anew: unused || v.Image.Created(), Blank: v.Image.Blank(), Logger: v.logr,
	}))
}

// forgetSums leaves the image without sums, once the operator has accepted it as it is.
func (v *Volume) forgetSums() error {
	if v.Image == nil {
		return nil
	}
	v.Scrubber.Forgot()
	return v.Image.Forget(0, v.Image.Size())
}

package volume

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/scrub"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: reads of the image that meet damage, the sweep, and peers. Does: adapts a Volume to package scrub. Goes
// to: the Scrubber.

func (v *Volume) newScrubber() *scrub.Scrubber {
	return scrub.New(scrub.Options{Jobs: v.newJobs(), Self: v.host.ID, Volume: &scrubAdapter{v: v}, Relay: v.host.Relay, Image: v.Image, Slots: v.host.scrubSlots,
		Gate: v.Share.NewGate(pacer.Scrub), Saved: v.loadScrub(), Altering: func(x record.Extent) error { return v.changes.Alter(x) },
		DeclareBreak: v.DeclareBreak, Logger: v.logr})
}

// startScrubber starts the Scrubber, and makes a scrub due if the samples that were read on opening the image showed
// damage. A staged clone counts as an existing volume, because it has its source's checksums, or lacks them as its
// source does.
func (v *Volume) startScrubber() {
	v.Scrubber.Start(!v.UUID().IsZero() || v.opt.Staged)
	if v.sampler != nil && v.sampler.Damaged() {
		v.Scrubber.Doubt()
	}
}

// ScrubSoon schedules an early scrub (a check of all blocks against their checksums), unless scrubs are turned off.
func (v *Volume) ScrubSoon() { v.Scrubber.Doubt() }

// loadScrub returns the saved state of scrubbing. If that state is damaged, the volume is simply scrubbed again.
func (v *Volume) loadScrub() (st scrub.State) {
	log := v.log.Load()
	if log == nil {
		return st
	}
	var finding client.VerifyFinding
	_, err := datadir.LoadScrub(log, &st)
	found, older := datadir.LoadFinding(log, &finding)
	if err = errors.Join(err, older); err != nil {
		v.logr.Warn("the results of the last scrub cannot be read; the volume is scrubbed again", "err", err)
		return scrub.State{Unchecked: true}
	}
	if found {
		st.Inherit(&finding)
	}
	return st
}

// mendRead implements image.Options.Mend: it tries to repair the damaged blocks that a read has met, and reports
// whether it could. The Scrubber is nil while the volume is being opened.
func (v *Volume) mendRead(damage *image.DamageError) bool {
	return v.Scrubber != nil && v.Scrubber.Mend(damage.Extents())
}

// onDamage implements image.Options.OnDamage: it asks the Scrubber to repair damaged blocks. waiting is set if the
// applier waits for the repair.
func (v *Volume) onDamage(damage *image.DamageError, waiting bool) {
	switch {
	case v.Scrubber == nil:
	case waiting:
		v.Scrubber.MendForApplier(damage.Extents())
	default:
		v.Scrubber.MendLater(damage.Extents())
	}
}

// scrubAdapter implements scrub.Volume.
type scrubAdapter struct{ v *Volume }

func (a *scrubAdapter) Position() scrub.Position {
	v := a.v
	image := v.Applier.ImageVersion()
	return scrub.Position{Applied: image.Seq, Applying: v.Applier.Applying(), Resets: image.Resets, Roster: v.published.roster.Load(),
		Epoch: *v.published.epoch.Load(), Consistent: v.Image != nil && v.published.consistent.Load() && !v.Image.Redoing()}
}

// calledScrubber returns the Scrubber of the volume that a peer's call is about.
func (h *Host) calledScrubber(ctx context.Context) (*scrub.Scrubber, error) {
	v, err := h.Called(ctx)
	if err != nil {
		return nil, err
	}
	return v.Scrubber, nil
}

func (a *scrubAdapter) Identity() (string, record.VolumeID) { return a.v.Name(), a.v.UUID() }

func (a *scrubAdapter) Linked(id record.ServerID) bool { return a.v.host.Links.To(id) != nil }

func (a *scrubAdapter) Pause()                   { a.v.Applier.Pause() }
func (a *scrubAdapter) Resume()                  { a.v.Applier.Resume() }
func (a *scrubAdapter) Stand(c replica.Compared) { a.v.in.post(c) }
func (a *scrubAdapter) Note(n *replica.Note)     { a.v.PostNote(n) }
func (a *scrubAdapter) Wall() time.Time          { return a.v.host.Wall() }

func (a *scrubAdapter) Reach(ctx context.Context, seq record.Seq) error {
	return a.v.reachRepeatedly(ctx, seq)
}

func (a *scrubAdapter) Records(from, to record.Seq) ([]*record.Record, error) {
	return a.v.Records(from, to, apply.RecordsMax, apply.BytesMax)
}

func (a *scrubAdapter) Snapshot() (newest record.Seq) {
	for _, b := range a.v.pointInTime.Snapshots() {
		if b.Seq <= a.v.Applier.Applied() {
			newest = max(newest, b.Seq)
		}
	}
	return newest
}

func (a *scrubAdapter) OldContentAt(ctx context.Context, seq record.Seq, p []byte, off int64) error {
	return a.v.pointInTime.OldContentAt(ctx, seq, p, off)
}

func (a *scrubAdapter) CheckSnapshots(from record.Seq) (record.Seq, error) {
	return a.v.SnapshotStore.Check(from)
}

func (a *scrubAdapter) Changed(bytes int64, altered bool) {
	if altered {
		a.v.imageGen.Add(1) // invalidates reads in flight
	}
	if bytes > 0 {
		a.v.Checkpointer.Dirtied(bytes)
	}
}

func (a *scrubAdapter) Sync() error      { return a.v.Checkpoint() }
func (a *scrubAdapter) Failed(err error) { a.v.fail("image", err) }

func (a *scrubAdapter) Save(st *scrub.State) error {
	return a.v.ChangeJournal(func(log *journal.Log) error {
		p, err := log.Write(journal.Batch{Meta: datadir.ScrubOps(st), Urgent: true})
		if err != nil {
			return err
		}
		return p.Wait()
	})
}

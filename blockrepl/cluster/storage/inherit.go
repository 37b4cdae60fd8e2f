package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `volume recover`. Does: checks that a found image still matches the log on its disk, and decides what the new
// volume inherits. Goes to: package stores, which copies the logs.

const acceptLossAdvice = "correct the cause and repeat the command; if you cannot, add --accept-loss to recover the volume without them"

func withoutLog(why error) string {
	return fmt.Sprintf("the volume lacks its last writes and its snapshots: %v", why)
}

func withoutSnapshots(why error) string {
	return fmt.Sprintf("the volume lacks its snapshots: %v", why)
}

// snapshotWarning returns the warning for a result of CheckOldContents, or "".
func snapshotWarning(why error) string {
	switch {
	case why == nil:
		return ""
	case errors.Is(why, snapshot.ErrOverwritten):
		return withoutSnapshots(why)
	}
	return fmt.Sprintf("the snapshots could not be verified, so check their contents before you use them: %v", why)
}

var errUnverified = errors.New("the snapshots could not be verified, and may have wrong content")

// doubtOf returns the error for a result of CheckOldContents that is not nil.
func doubtOf(why error) error {
	if errors.Is(why, snapshot.ErrOverwritten) {
		return why
	}
	return fmt.Errorf("%w: %v", errUnverified, why)
}

// PlanInheritance is the dry run of Inherit. Without readImage, it only checks that the image has a log.
func (s *Storage) PlanInheritance(ctx context.Context, path string, acceptLoss, readImage bool) (warning string, err error) {
	f, err := s.foundAt(path)
	if err != nil {
		return "", err
	}
	if _, err := s.logOfFound(&f); err != nil || !readImage {
		return judgeLogError(err, acceptLoss)
	}
	if slices.ContainsFunc(s.host.All(), func(v *volume.Volume) bool { return v.Path() == f.on.Handle || s.host.Disks.LeadsTo(v.Path(), f.Path) }) {
		return "a copy has the image open, so a dry run cannot check its last writes and its snapshots", nil
	}
	log, err := s.matchingLog(&f, false)
	if errors.Is(err, image.ErrSize) && !f.on.Pinned() {
		return "the image is shorter than the volume, so a dry run cannot check its last writes and its snapshots", nil
	}
	if err != nil {
		return judgeLogError(err, acceptLoss)
	}
	why := s.host.CheckOldContents(ctx, &f.on, log)
	if why != nil && !acceptLoss {
		return judgeLogError(doubtOf(why), false)
	}
	return snapshotWarning(why), nil
}

// judgeLogError turns the reason why a log cannot be inherited into a refusal, or with acceptLoss into a warning.
func judgeLogError(err error, acceptLoss bool) (warning string, _ error) {
	switch {
	case err == nil:
		return "", nil
	case acceptLoss:
		return withoutLog(err), nil
	case errors.Is(err, errUnverified):
		return "", fault.WithFlagAdvice(err, "to recover the volume with them anyway, add --accept-loss")
	}
	return "", fault.WithFlagAdvice(fmt.Errorf("the last writes or the snapshots cannot be recovered: %w", err), acceptLossAdvice)
}

// Inherit gives the new volume heir the last writes and the snapshots of the found image at path, which must not be open.
// It then calls bequeath, which must note the heir beside the image. The warning says what the heir lacks.
func (s *Storage) Inherit(ctx context.Context, path string, heir record.VolumeID, acceptLoss bool, bequeath func() error) (warning string, err error) {
	f, err := s.foundAt(path)
	if err != nil {
		return "", err
	}
	log, err := s.matchingLog(&f, !f.on.Pinned())
	if err == nil {
		defer log.Store.Keep(heir)()
		warning, err = s.copyLogs(ctx, &f, log, heir, acceptLoss)
	}
	if err != nil {
		warning, err = judgeLogError(err, acceptLoss && ctx.Err() == nil)
	}
	if err != nil {
		return "", err
	}
	return warning, bequeath()
}

// copyLogs gives heir the last writes, and the snapshots unless they are known to be wrong. Any doubt of them needs
// acceptLoss.
func (s *Storage) copyLogs(ctx context.Context, f *Found, log *stores.FoundLog, heir record.VolumeID, acceptLoss bool) (warning string, _ error) {
	why := s.host.CheckOldContents(ctx, &f.on, log)
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	if why != nil && !acceptLoss {
		return "", doubtOf(why)
	}
	if !errors.Is(why, snapshot.ErrOverwritten) {
		warning = snapshotWarning(why)
		why = s.host.Stores.Inherit(ctx, log, heir, true)
	}
	if why == nil || !acceptLoss {
		return warning, why
	}
	// The image may be newer than a snapshot that the last records would take again.
	oldContents, err := log.Store.Snapshots.Log(datadir.SnapshotLogID(heir))
	if err == nil {
		err = snapshot.SkipThrough(oldContents, log.Start.Last.Seq)
	}
	if err == nil {
		err = s.host.Stores.Inherit(ctx, log, heir, false)
	}
	return withoutSnapshots(why), err
}

// logOfFound returns the log of a found image. The description of an image at the operator's path may be stale: only the
// log shows that the device still holds the volume.
func (s *Storage) logOfFound(f *Found) (*stores.FoundLog, error) {
	log, err := s.host.Stores.LogOf(&f.on)
	if f.on.Pinned() && errors.Is(err, stores.ErrNoLog) {
		return nil, fmt.Errorf("the image has no usable log, so %s may hold other data by now", f.on.Handle)
	}
	return log, err
}

// matchingLog returns the log of a found image, unless the image was changed without it, for example by mounting it.
// It extends a short image if grow is set, and otherwise returns image.ErrSize.
func (s *Storage) matchingLog(f *Found, grow bool) (*stores.FoundLog, error) {
	log, err := s.logOfFound(f)
	if err != nil {
		return nil, err
	}
	if f.on.Pinned() && len(log.Image.Samples) == 0 {
		return nil, fmt.Errorf("the log has no sample of the image, so %s may be another device", f.on.Handle)
	}
	size := f.Description.Size
	if !grow && log.Image.Grow { // or CheckOldContents would extend it
		size = max(size, log.Image.Size)
	}
	img, _, err := s.host.OpenImage(image.Options{Path: f.on.Handle, Size: size, Grow: grow})
	if err != nil {
		return nil, err
	}
	defer img.Close() // nothing was written
	if why := apply.NewSampler(img, s.host.Logger).Unlike(log.Image.Samples, log.Start.Hard.Checkpoint); why != "" {
		return nil, errors.New(why)
	}
	return log, nil
}

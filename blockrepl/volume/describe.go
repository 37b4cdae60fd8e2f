package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the loop, a rename, a resync, and the opening of the image. Does: updates the description that is stored
// beside an image on its disk. It also starts a new copy from a found image, which another data directory has left.
// Goes to: package disks.

// describeEvery is the interval at which an image's description is checked even if the loop has seen no change.
const describeEvery = 10 * time.Minute

// describer keeps the description that is stored beside a volume's image up to date.
type describer struct {
	job *jobs.Job
	// lock is held from reading the volume's facts until they are stored, so that older facts never overwrite newer
	// ones.
	lock chan struct{}
	last client.Standing // the last result of imageStanding; owned by the loop
}

func (d *describer) init(v *Volume) {
	d.lock = make(chan struct{}, 1)
	d.job = v.jobs.Add(jobs.Kind{Name: "describe image", Routine: true, Every: describeEvery, Retry: backoff.Between(time.Second, time.Minute),
		Warn: "the description beside the image is outdated; the server tries again"}, v.describe)
}

// watch runs in the loop, and wakes the job if the description may have changed.
func (d *describer) watch(rep *replica.Replica, rosterChanged bool) {
	if now := imageStanding(rep); rosterChanged || now != d.last {
		d.last = now
		d.job.Wake()
	}
}

// imageStanding returns how up to date the image is, for its description: partial during a resync, and otherwise behind,
// which describe raises to in sync if the roster says so. It returns "" if this run has not confirmed the image yet.
// The description then stays as it is.
func imageStanding(rep *replica.Replica) client.Standing {
	switch {
	case rep.Mixed() != 0:
		return client.StandingPartial
	case rep.StaleReadable() && rep.Commit() > 0:
		return client.StandingBehind
	}
	return ""
}

// describe durably stores the volume's description beside its image, if the image would outlive the data directory.
func (v *Volume) describe(ctx context.Context) error {
	pinned := v.host.Disks.Pins(v.opt.Image)
	if v.Image == nil || !pinned && !v.host.Disks.Outlives(v.opt.Image) {
		return nil
	}
	if err := clock.Take(ctx, v.reporter.describer.lock); err != nil {
		return err
	}
	defer func() { <-v.reporter.describer.lock }()
	history := cmp.Or(v.pointInTime.History(), &client.HistoryStatus{}).WantedSeconds
	d, err := askLoop(ctx, v, func() disks.Description {
		st := v.rep.Status(v.host.Clock())
		d := Described(&st.Config.Roster, st.Config.Shared, history)
		d.Volume = st.Config.UUID
		d.Size = st.Size
		d.Standing = imageStanding(v.rep)
		if d.Standing == client.StandingBehind && st.Config.HasInSync(v.host.ID) {
			d.Standing = client.StandingInSync
			d.Ahead = slices.ContainsFunc(st.Config.Members, func(m roster.Member) bool { return m.Role != roster.Witness && !st.Config.HasInSync(m.ID) })
		}
		return d
	})
	if err != nil || d.Standing == "" {
		return err
	}
	d.Name = v.Name()
	if pinned {
		return v.host.Disks.DescribePinned(v.opt.Image, &d)
	}
	return v.host.Disks.Describe(v.opt.Image, d)
}

// DescribeSoon updates the description of the volume's image in the background.
func (v *Volume) DescribeSoon() { v.reporter.describer.job.Wake() }

// awaitsRecovery returns why the image at the operator's path must not begin a new volume, or "".
func (v *Volume) awaitsRecovery() string {
	f, ok := v.host.Disks.FoundPinned(v.opt.Image)
	if !ok || !f.RecoveredAs.IsZero() && f.RecoveredAs == v.opt.UUID {
		return ""
	}
	return fmt.Sprintf("%s was an image of %s, and a disk may have its last writes and snapshots; if no other server has them, "+
		"`%v` brings them back, and `%v` gives them up", f.Handle, f.Name, finding.Run("volume recover", f.Name), finding.Run("disk discard", f.Path, "--accept-loss"))
}

// Described returns the part of a description that follows from a roster and the other options.
func Described(r *roster.Roster, shared bool, historySeconds int64) disks.Description {
	var o Options
	o.TakeMembers(r)
	values := option.Described(r, shared, historySeconds).With(o.MemberValues())
	lineage := r.Lineage()
	return disks.Description{Epoch: r.Epoch, Roster: r.Number, Fork: lineage[len(lineage)-1], Options: values.Changed()}
}

// MemberValues returns the servers of each role as options.
func (v *Options) MemberValues() option.Values {
	return option.Of(&client.CreateRequest{Servers: roster.Strings(v.Servers), Witnesses: roster.Strings(v.Witnesses), Async: roster.Strings(v.Async)})
}

// adoptFoundImage gives a copy that has no image a found image of the same volume, if a disk has one from another data
// directory. The journal knows nothing of that image's content, so the copy is distrusted until a resync has compared
// every block. An only copy that gets its own image back stays trusted.
func (v opener) adoptFoundImage(start *saved.Start, o *image.Options) error {
	set := v.host.Disks
	if f, ok := set.HeadStart(v.idIn(start)); ok {
		if vacant, empty := set.Vacant(o.Path); vacant {
			if o.OnCreate != nil && !v.isOwnImage(&f, start) {
				if err := o.OnCreate(empty); err != nil {
					return &image.Error{Op: "open", Path: o.Path, Err: err}
				}
			}
			if _, err := v.host.Stores.For(f.Disk); err != nil { // before the link, as in Host.place
				return err
			}
			if err := set.Adopt(o.Path, f); err != nil {
				return err
			}
			v.logr.Info("the copy is made from an image that was found on a disk", "disk", f.Disk, "image", f.Path)
		}
	}
	if f, ok := set.Adopted(o.Path); ok && !f.Pinned() {
		o.Grow = true
		if start.Last.Seq == 0 { // a found image may be larger than o.Size, and must not lose the rest
			o.Size = max(o.Size, f.Size)
		}
	}
	return nil
}

// isOwnImage reports whether f is the image that a volume's only copy used last, so that only the link was lost. The
// samples of the last checkpoint still check it, as at every start.
func (v opener) isOwnImage(f *disks.Found, start *saved.Start) bool {
	st := &start.Hard.State
	onlyCopy := len(st.InSync) == 1 && st.HasInSync(v.host.ID)
	current := f.Standing == client.StandingInSync && f.Epoch == st.Epoch && f.Roster == st.Number
	besideLog := f.Incarnation == v.host.Data.Identity.Incarnation && f.Disk == v.Store().Disk
	rival := slices.ContainsFunc(v.host.Disks.Found(), func(o disks.Found) bool { return o.Volume == f.Volume && o.Handle != f.Handle })
	return onlyCopy && current && besideLog && !rival && f.Length >= f.Size
}

func (v opener) idIn(start *saved.Start) record.VolumeID {
	return cmp.Or(start.Hard.State.UUID, v.opt.UUID)
}

// usedElsewhere returns a reason to distrust the image if another data directory has used it since this journal did,
// and otherwise "". It returns an error if the image now belongs to another volume.
func (v opener) usedElsewhere(start *saved.Start) (why string, err error) {
	d, foreign, _ := v.host.Disks.Foreign(v.opt.Image) // without a description, the checkpoint's samples of the image decide
	id := v.idIn(start)
	resync := start.Hard.Resync
	switch {
	case !foreign || id.IsZero() || d.RecoveredAs == id:
		return "", nil
	case d.Volume != id || !d.RecoveredAs.IsZero():
		return "", fmt.Errorf("`blockrepl volume recover` has given the image %s to another volume, %s", v.opt.Image, cmp.Or(d.RecoveredAs, d.Volume))
	case resync != nil && resync.Target == 0 && resync.Known == nil: // the unfinished resync compares every block anyway
		return "", nil
	}
	return fmt.Sprintf("another data directory of server %s has changed the image %s", d.Server, v.opt.Image), nil
}

// foundNamesake returns why a [[volume]] section must not create its volume: a disk holds the image of an earlier
// volume of that name. Otherwise it returns "".
func (v opener) foundNamesake(start *saved.Start) string {
	for _, f := range v.host.Disks.Found() {
		if f.Name == v.Name() && !f.Removed && start.Hard.State.Epoch.IsZero() {
			return fmt.Sprintf("disk %s has an image of an earlier %s, which `%v` brings back", f.Disk, f.Name, finding.Run("volume recover", f.Name))
		}
	}
	return ""
}

// checkNotFound refuses `volume init`, which sets a volume's initial content, if another data directory has left an
// image of the volume on a disk. That image may be the volume's last one. An image that `volume recover` has assigned
// to this volume passes.
func (v *Volume) checkNotFound() error {
	if why := v.awaitsRecovery(); why != "" {
		return fmt.Errorf("%w: %s", replica.ErrRefused, why)
	}
	if f, ok := v.host.Disks.Adopted(v.opt.Image); ok && f.RecoveredAs != v.opt.UUID {
		return finding.Errorf("%w: its image %s may be the last one of the volume; start the other servers, or type: %v", replica.ErrRefused, f.Path, finding.Run("volume recover", v.Name()))
	}
	if !v.UUID().IsZero() { // an init cannot create this volume anew
		return nil
	}
	return v.CheckNotSpared()
}

// CheckNotSpared returns an error if a found image of the volume lies beside this copy. Declaring a blank or distrusted
// copy valid would give up the data of that image.
func (v *Volume) CheckNotSpared() error {
	f, found := v.host.Disks.FoundOf(v.ID())
	_, adopted := v.host.Disks.Adopted(v.opt.Image)
	if !found || adopted {
		return nil
	}
	recovery := finding.Run("volume recover", v.Name(), "--from", f.Path)
	if !v.UUID().IsZero() { // the recovery gives up this copy's journal
		recovery = finding.Run("volume recover", v.Name(), "--from", f.Path, "--accept-loss")
	}
	return finding.Errorf("%w: the image %s may be the last one of the volume; start the other servers, or type: %v; "+
		"to give that image up, type: %v", replica.ErrRefused, f.Path, recovery, finding.Run("disk discard", f.Path, "--accept-loss"))
}

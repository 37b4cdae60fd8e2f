package lifecycle

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a change of the directory, of a roster (membership) or of the catalog. Does: runs the keeper, a
// background job that lists the volumes that this server leads in the directory, and finds those whose local copy lags
// behind the directory. Goes to: follow.go.

// Changed makes the background job compare a volume with the directory again. It does not block.
func (l *Volumes) Changed(id record.VolumeID) {
	l.mu.Lock()
	l.changed[id] = true
	l.mu.Unlock()
	l.keeper.Wake()
}

// publish updates a running volume's directory entry with the facts that this server is the authority on: its members
// and size if this server is the master, and any name change that the directory lacks.
func (l *Volumes) publish(v Volume, st *volume.State) {
	id := v.ID()
	if id.IsZero() || st.Roster.IsZero() {
		return
	}
	was, known := l.Directory.Metadata().Volume(id)
	own, ok := l.Entry(id)
	if !ok {
		own.Name = v.Name()
	}
	if own.IsRemoved() {
		return // publish nothing: perhaps only this copy was removed, and it is about to stop
	}
	d := was
	if !known && st.Serving || known && l.isAhead(&own, &d) {
		d.ID = id
		d.Naming = namingOf(&own)
	}
	if st.Serving && d.State != directory.New {
		if n, ok := directory.NamingIn(&st.Roster); ok && n.Change > d.Change {
			d.Naming = n
		}
		if seats := directory.SeatsOf(&st.Roster); d.CompareRoster(seats.Epoch, seats.Number) < 0 && !seats.SameAs(d.Seats) {
			d.Seats = seats
		}
		if d.Overruled.Less(st.Roster.Overruled) {
			d.Overruled = st.Roster.Overruled
		}
		d.Size = max(d.Size, st.Size)
		d.SectionName = cmp.Or(d.SectionName, st.SectionName)
	}
	if d.Change != was.Change || d.State != was.State || d.Size != was.Size || d.SectionName != was.SectionName || d.Overruled != was.Overruled ||
		d.CompareRoster(was.Epoch, was.Number) != 0 {
		l.put(d)
	}
}

// put changes a volume's entry without waiting for other servers. A removal records the project that had the volume.
func (l *Volumes) put(d directory.Volume) {
	if was, _ := l.listing(d.ID); d.IsRemoved() && was.IsRemoved() {
		d.Project = was.Project
	} else if d.IsRemoved() {
		project, _ := l.Directory.Metadata().ProjectOfName(d.Name)
		d.Project = project.ID
	}
	if err := l.Directory.Put(d.Entry()); err != nil {
		l.Logger.Warn("cannot list a volume in the directory (the cluster's list of volumes)", "volume", d.Name, "err", err)
	}
}

// isOutside reports whether this server is no longer a member of the volume according to the cluster's directory. It
// returns false if this server's own roster (membership) still lists it, and is at least as new as the directory's.
func (l *Volumes) isOutside(d *directory.Volume, st *volume.State) bool {
	_, member := st.Roster.Member(l.ID)
	return !st.Roster.IsZero() && !d.Epoch.IsZero() && !d.Has(l.ID) && (!member || d.CompareRoster(st.Roster.Epoch, st.Roster.Number) > 0)
}

// isBlankOutside is like isOutside for a copy that has never received a roster (membership). It is no proof, because
// the directory may only lag behind the roster that adds this server. A volume that is still being created is left to
// awaitCreation.
func (l *Volumes) isBlankOutside(d *directory.Volume, own *datadir.Entry, st *volume.State) bool {
	return own.State == datadir.EntryLiving && st.Roster.IsZero() && !d.Epoch.IsZero() && !d.Has(l.ID)
}

// isFormer reports whether this server's copy is that of a former member, and so may be set aside (rule N6). A copy
// that may be the other side of a split brain is not, because it may hold writes that no member has.
func (l *Volumes) isFormer(d *directory.Volume, st *volume.State) bool {
	return l.isOutside(d, st) && !d.ForkedFrom(&st.Roster, l.ID)
}

// IsStale reports whether the directory says that the volume was removed, or that this server is no longer a member.
// Such a copy must not be served.
func (l *Volumes) IsStale(v Volume) bool {
	d, listed := l.listing(v.ID())
	return listed && (l.isFormer(&d, new(v.State())) || d.State != directory.Living && !l.isOutside(&d, new(v.State())))
}

// reconcileTask is a kind of work that reconciles this server's copy of a volume with the cluster's directory.
type reconcileTask uint8

const (
	taskFollow         reconcileTask = iota + 1 // rename, remove or restore the copy as the directory says
	taskSetAside                                // set aside the copy of a server that the operator removed from the volume
	taskFinishCommand                           // finish a command that was interrupted
	taskFreeNames                               // free the old names of a renamed volume
	taskDropBlank                               // drop a copy without data that is no longer a member
	taskStoreImagePath                          // store in the catalog the image path that a [[volume]] section gives
)

// taskCause identifies one piece of reconciling work for one volume.
type taskCause struct {
	reconcileTask
	volume record.VolumeID
	change uint64 // the version of the directory entry that calls for the work
}

// taskOf returns the work that reconciles this server's copy of a volume with its directory entry d, or 0 if there is
// none. v is nil unless the volume runs. own is the catalog entry, which is zero for a volume from a [[volume]]
// section.
func (l *Volumes) taskOf(d *directory.Volume, own *datadir.Entry, v Volume, st *volume.State) reconcileTask {
	switch {
	case d.State == directory.New && st.Serving:
		return taskFinishCommand
	case d.State == directory.New || own.IsFormerCopy():
		return 0
	case l.isFormer(d, st) && !l.mustYield(d, own, st):
		return taskSetAside
	case l.isFormer(d, st):
		return taskFollow
	case l.isOutside(d, st):
		return 0
	case lags(own, d, v):
		return taskFollow
	case l.isBlankOutside(d, own, st):
		return taskDropBlank
	case d.Pending && d.Has(l.ID):
		return taskFinishCommand
	case v != nil && len(d.Also) > 0 && st.Serving:
		return taskFreeNames
	case v != nil && own.UUID.IsZero() && v.Entry().Image != "":
		return taskStoreImagePath
	}
	return 0
}

// mustYield reports whether a former member's copy is set aside at once. A server that saw the operator remove it from
// the volume instead keeps the copy running for formerKept, in case that was a mistake or the copy is wanted for
// something else.
func (l *Volumes) mustYield(d *directory.Volume, own *datadir.Entry, st *volume.State) bool {
	_, member := st.Roster.Member(l.ID)
	return member || slices.Contains(d.Evicted, l.ID) || d.State != directory.Living || d.Change > own.Change
}

// lags reports whether the catalog lacks a change that the directory has.
func lags(own *datadir.Entry, d *directory.Volume, v Volume) bool {
	name := own.Name
	if v != nil {
		name = v.Name()
	}
	removed := d.State != directory.Living
	switch {
	case d.Pending && !removed || d.Change < own.Change:
		return false
	case removed:
		return d.Change > own.Change || !own.IsRemoved()
	}
	return d.Change > own.Change || own.IsRemoved() && d.Change > 0 || !own.IsRemoved() && (name != d.Name || !slices.Equal(own.Also, d.Also))
}

// volumesToReconcile returns the running and the removed volumes that may need reconciling: those that have changed
// here or in the directory, and those that needed work last time. Now and then it returns all volumes, in case a change
// was not reported.
func (l *Volumes) volumesToReconcile() (running []Volume, removed []datadir.Entry) {
	l.mu.Lock()
	ids := l.changed
	l.changed = map[record.VolumeID]bool{}
	l.mu.Unlock()
	earlier := l.seen
	l.seen = l.Directory.Metadata()
	if earlier == nil || !time.Now().Before(l.nextSweep) {
		running = l.Server.Volumes()
		removed = append(l.in(datadir.EntryRemoved), l.in(datadir.EntryGone)...)
		l.nextSweep = time.Now().Add(l.PeerTimeout/2 + l.PeerTimeout*time.Duration((len(running)+len(removed))/sweptPerTimeout))
		return running, removed
	}
	for e := range l.seen.ChangedSince(earlier) {
		if e.Volume != nil {
			ids[e.Volume.ID] = true
		}
	}
	for c := range l.users {
		ids[c.volume] = true
	}
	for _, id := range slices.SortedFunc(maps.Keys(ids), func(a, b record.VolumeID) int { return bytes.Compare(a[:], b[:]) }) {
		if v := l.Server.ByID(id); v != nil {
			running = append(running, v)
		}
		if own, _ := l.Entry(id); own.IsRemoved() {
			removed = append(removed, own)
		}
	}
	return running, removed
}

// dueTasks publishes the changed volumes in the directory, and returns a job step for each volume whose local copy
// must be reconciled with the directory.
func (l *Volumes) dueTasks() (due []jobs.Due) {
	l.endInvitations()
	running, removed := l.volumesToReconcile()
	known := l.users
	l.users = map[taskCause]*oldNameUsers{}
	look := func(id record.VolumeID, own datadir.Entry, v Volume, st volume.State) {
		d, listed := l.Directory.Metadata().Volume(id)
		if !listed {
			return
		}
		c := taskCause{l.taskOf(&d, &own, v, &st), id, d.Change}
		if c.reconcileTask == 0 {
			return
		}
		users := cmp.Or(known[c], new(oldNameUsers))
		l.users[c] = users
		wait := map[reconcileTask]time.Duration{taskSetAside: formerKept, taskFinishCommand: pendingTimeouts * l.PeerTimeout}[c.reconcileTask]
		due = append(due, jobs.Due{Key: id.String(), Volume: d.Name, Cause: c, After: wait, Step: func(ctx context.Context, j *jobs.Job) error {
			err := l.runTask(ctx, c, users)
			if _, few := errors.AsType[*directory.NoMajorityError](err); err != nil && !few && j.State().Failures == 0 && ctx.Err() == nil {
				l.Logger.Warn("cannot apply a change of the cluster's directory (its list of volumes) to this server's copy of a volume; retrying", "uuid", id.String(), "err", err)
			}
			return err
		}})
	}
	for _, v := range running {
		st := v.State()
		l.publish(v, &st)
		own, _ := l.Entry(v.ID())
		look(v.ID(), own, v, st)
	}
	for _, own := range removed {
		l.inheritRemoval(&own)
		if own.State == datadir.EntryRemoved {
			look(own.UUID, own, nil, volume.State{})
		}
	}
	if len(due) == 0 {
		l.keeper.MarkIdle()
	}
	return due
}

func (l *Volumes) runTask(ctx context.Context, c taskCause, users *oldNameUsers) error {
	id := c.volume
	if l.busy.IsHeld(id.String() + "~") { // a command is running on the volume, and may make this work needless
		return nil
	}
	switch c.reconcileTask {
	case taskFollow:
		return l.follow(ctx, id, true)
	case taskSetAside:
		return l.setFormerAside(ctx, id)
	case taskStoreImagePath:
		return l.noteImage(ctx, id)
	case taskDropBlank:
		return l.dismissBlank(ctx, id)
	}
	done, err := l.command(ctx, id)
	if err != nil {
		return err
	}
	defer done()
	if c.reconcileTask == taskFreeNames {
		return l.freeNames(ctx, id, users)
	}
	return l.settlePending(ctx, id)
}

package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume rename, on any server. Does: the master takes the new name in the directory, and later frees
// the old one. Goes to: claim.go, and follow.go on each member.
//
// The old name stays valid until no client uses it or may reconnect with it. The master then records the remaining
// names in the roster, so that every later master has them, and only after that in the directory (rule N3).

// Rename renames a volume, by id unless that is zero. Members that are down follow when they return. Attached clients are
// not interrupted, and can use the old name until they detach; old lists the names that still work. The state machine,
// the journal and peer messages keep using the original name.
func (l *Volumes) Rename(ctx context.Context, name string, id record.VolumeID, r client.RenameRequest) (old []string, err error) {
	if !client.ValidName(r.To) {
		return nil, fmt.Errorf("%w: name %q: %w", ErrBadRequest, r.To, volume.ErrName)
	}
	if id.IsZero() {
		if id, err = l.Identify(ctx, name); err != nil || id.IsZero() {
			return nil, cmp.Or(err, l.errBlank(name))
		}
	}
	q := command{subject: named(id.String(), id), To: r.To, Force: r.NoMajority, KeepShares: r.KeepShares}
	if r.DryRun {
		at := l.locateForCommand(ctx, id.String(), id)
		d := l.latest(id)
		if err = l.mayRename(ctx, &d, &at, &q); err == nil && !slices.Contains(d.Also, q.To) {
			err = l.Available(ctx, q.To)
		}
		if err == nil {
			err = l.Admission.CheckEntering(ctx, q.Force, renamed(d, q.To))
		}
		if err == nil {
			err = l.unlessShareLeaves(ctx, &d, &q, func() error { return l.checkMajority(q.Force) })
		}
		return nil, err
	}
	err = l.rename(ctx, q)
	if v := l.Server.Volume(q.To); v != nil && err == nil {
		old = v.Entry().Also
	}
	return old, err
}

func (l *Volumes) errBlank(name string) error {
	return finding.Errorf("%w: volume %s does not exist yet on server %s; `%v` says why", ErrInUse, name, l.ID, finding.Run("status"))
}

func (l *Volumes) errNoLonger(id record.VolumeID) error {
	return fmt.Errorf("%w: server %s no longer has the volume with uuid %s", ErrNotFound, l.ID, id)
}

func (l *Volumes) rename(ctx context.Context, q command) error {
	id := q.Entry.UUID
	at, a, passed, err := l.atMaster(ctx, renamePart, q)
	if passed {
		return l.applyMasterDecision(ctx, &at, &a, err)
	}
	done, err := l.command(ctx, id)
	if err != nil {
		return err
	}
	defer done()
	if l.mayBeUndone(ctx, id) {
		return fmt.Errorf("%w: the volume is still being created; try again", ErrInUse)
	}
	if d, _ := l.listing(id); d.Pending || d.State == directory.New {
		if err := l.settlePending(ctx, id); err != nil && !q.Force {
			return err
		}
	}
	d := l.latest(id)
	if err := l.mayRename(ctx, &d, &at, &q); err != nil {
		return err
	}
	err = l.unlessShareLeaves(ctx, &d, &q, func() error {
		return l.takeName(ctx, "rename", directory.Claim{Name: q.To, Volume: id}, renamed(d, q.To), q.Force)
	})
	if err != nil {
		return err
	}
	if err := l.freeNames(context.WithoutCancel(ctx), id, new(oldNameUsers)); err != nil {
		l.Logger.Info("the old name of a volume is not free yet; the volume is renamed, but no other volume can take the old name for now", "volume", q.To, "reason", err)
	}
	return nil
}

// unlessShareLeaves runs do, unless the rename q would take the share of d out of its project.
func (l *Volumes) unlessShareLeaves(ctx context.Context, d *directory.Volume, q *command, do func() error) error {
	if p, found := l.Directory.Metadata().ProjectOfName(d.Name); found && !p.Owns(q.To) && !q.KeepShares && l.LockLeaving != nil {
		unlock, err := l.LockLeaving(ctx, q.Force, p.Name, func(v *directory.Volume) bool { return v.ID == d.ID })
		if err != nil {
			return err
		}
		defer unlock()
	}
	return do()
}

// renamed returns d with a new name. The present name becomes the last of the old names.
func renamed(d directory.Volume, to string) directory.Volume {
	d.Also = append(slices.DeleteFunc(slices.Clone(d.Also), func(name string) bool { return name == to }), d.Name)
	d.Change++
	d.SectionName = cmp.Or(d.SectionName, d.Name)
	d.Name = to
	return d
}

// mayBeUndone reports whether a volume's creation is not known to have committed. Such a volume must not be renamed,
// because the directory would list it as living even after its members have undone the creation.
func (l *Volumes) mayBeUndone(ctx context.Context, id record.VolumeID) bool {
	own, _ := l.Entry(id)
	if l.isListed(id) || own.State != datadir.EntryNew {
		return false
	}
	v := l.Server.ByID(id)
	if v == nil {
		return true
	}
	life, err := v.Life(ctx)
	return err != nil || life.Unborn
}

// applyMasterDecision applies on this server the outcome of a rename or removal that it has forwarded to the master.
func (l *Volumes) applyMasterDecision(ctx context.Context, at *Location, a *decision, err error) error {
	if err != nil {
		return serverError{err}
	}
	if err := l.Directory.Merge(at.Master, a.Entries); err != nil {
		return unfinished("change", err)
	}
	return unfinished("change", l.followFully(ctx, at.ID, true))
}

func (l *Volumes) mayRename(ctx context.Context, d *directory.Volume, at *Location, q *command) error {
	switch {
	case d.State != directory.Living || at.rank() < fromMember:
		return l.errNoLonger(q.Entry.UUID)
	case at.Epoch.IsZero() && !at.Usable:
		return l.errBlank(d.Name)
	case d.Pending:
		return fmt.Errorf("%w: an earlier command about volume %s has not finished; try again", ErrInUse, d.Name)
	case d.Name == q.To:
		return fmt.Errorf("%w: %s has that name already", ErrBadRequest, q.To)
	case len(d.Also) >= alsoMax && !slices.Contains(d.Also, q.To):
		return fault.Because(client.CauseInUse, fmt.Errorf("%w: clients are still attached to volume %s by %d old names; detach some", ErrInUse, d.Name, alsoMax))
	}
	away := slices.DeleteFunc(slices.Clone(at.Members), l.answers)
	if !q.Force && !at.Leased && !d.Blocks(l.answers) {
		return fault.Because(client.CauseUnavailable, fmt.Errorf("%w: most servers of volume %s do not answer (%s): start them; if they are gone for good, add --no-majority", ErrInUse, d.Name, roster.Listed(away)))
	}
	ctx, cancel := context.WithTimeout(ctx, l.PeerTimeout)
	defer cancel()
	err := namePart.All(ctx, l.Relay, roster.Without(at.Members, away...), command{subject: named(d.Name, d.ID), To: q.To}).Err()
	if ctx.Err() != nil {
		return nil // go ahead: a member that hangs catches up later, like one that is down
	}
	return err
}

// applyNames saves the entry and applies its names to the running volume. The caller has locked the names.
func (l *Volumes) applyNames(e *datadir.Entry) error {
	if e.State == "" { // a [[volume]] section created the volume, so it has no catalog entry yet
		e.State = datadir.EntryLiving
	}
	was := l.Server.ByID(e.UUID)
	if was == nil {
		return fmt.Errorf("volume %s has just changed; try again", e.Name)
	}
	from := was.Name()
	if err := l.Keep(*e); err != nil {
		return err
	}
	l.Server.Call(e)
	if from != e.Name {
		l.Logger.Info("volume renamed", "volume", e.Name, "from", from, "uuid", e.UUID.String())
	} else {
		l.Logger.Info("the old names of a renamed volume are free again, except the names that clients still use", "volume", e.Name, "used", e.Also)
	}
	return nil
}

// oldNameUsers holds the members at which clients use an old name, or may do so, and when that was last seen.
type oldNameUsers map[record.ServerID]time.Time

// freeNames frees those old names of a volume that no client uses or may reconnect with. The clients of a member
// that does not answer have volume.OldNameKept to reconnect. The caller holds the volume's command lock.
func (l *Volumes) freeNames(ctx context.Context, id record.VolumeID, users *oldNameUsers) error {
	d, _ := l.listing(id)
	v := l.Server.ByID(id)
	if v == nil || d.State != directory.Living || d.Pending || len(d.Also) == 0 {
		return nil
	}
	st := v.State()
	if !st.Serving {
		return nil
	}
	used := slices.DeleteFunc(slices.Clone(d.Also), func(name string) bool { return !v.Uses(name) })
	silent := roster.Without(st.Roster.MemberIDs(), l.ID)
	if *users == nil {
		*users = oldNameUsers{}
	}
	for from, names := range poll(ctx, l, usesPart, silent, subject{datadir.Entry{Name: d.Name, UUID: id, Also: d.Also}}) {
		used, silent = append(used, names...), roster.Without(silent, from)
		delete(*users, from)
		if len(names) > 0 {
			(*users)[from] = time.Now()
		}
	}
	awaited := false
	for _, id := range silent {
		if _, seen := (*users)[id]; !seen && v.HasWriterAt(ctx, id) {
			(*users)[id] = time.Now()
		}
		awaited = awaited || time.Since((*users)[id]) < volume.OldNameKept
	}
	next := d
	next.Change = d.Change + 1
	next.Also = slices.DeleteFunc(slices.Clone(d.Also), func(name string) bool { return !slices.Contains(used, name) })
	if len(next.Also) == len(d.Also) || awaited || l.hasQuietClient(ctx, v, &d) { // no record says which name a quiet client uses
		return nil
	}
	l.leaveBars(ctx, &next, slices.DeleteFunc(slices.Clone(d.Also), func(name string) bool { return slices.Contains(used, name) }), nil)
	if err := v.SetSettings(ctx, next.Naming.Settings()); err != nil {
		return nil // the roster (membership) cannot change now; the background job tries again
	}
	if l.Directory.Commit(ctx, false, next.Entry()) != nil {
		l.put(next) // spread the change anyway, because freeing a name needs no majority
	}
	_, err := l.spread(ctx, id)
	return err
}

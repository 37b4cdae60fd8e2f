package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the source's description. Does: gives the standby the same named snapshots and options (rule Y1). Goes
// to: session.go, and the commands that an operator would use.
//
// A replay takes each snapshot whose record it passes. A copied snapshot is removed only when the source's description
// lacks it, because expiry leaves no record. Name and time identify a snapshot across clusters.

const (
	// expiryMargin is how much longer the standby keeps a snapshot than the source does, so that the original expires
	// first. The copy needs an expiry of its own for the time after an activation.
	expiryMargin = time.Hour
	// visitRetry is the longest pause before the standby tries again to copy a snapshot that the archive could not
	// supply. visitAgain is the pause if the snapshot was copied and then lost, or is damaged in
	// the archive.
	visitRetry = 5 * time.Minute
	visitAgain = 24 * time.Hour
)

// retentionOfCopy returns how long the standby keeps its copy of a snapshot that the source keeps for left. 0 stays 0.
func retentionOfCopy(left time.Duration) time.Duration {
	if left == 0 {
		return 0
	}
	return left + expiryMargin
}

// named returns the standby's named snapshots, also those that only its other servers have.
func (x *session) named() []snapshot.Snapshot {
	all := x.v.SnapshotStore.Inventory()
	return slices.DeleteFunc(append(all.Have, all.Missing...), func(b snapshot.Snapshot) bool { return b.Lost })
}

func (x *session) find(name string) (snapshot.Snapshot, bool) {
	list := x.named()
	if i := slices.IndexFunc(list, func(b snapshot.Snapshot) bool { return b.Name == name }); i >= 0 {
		return list[i], true
	}
	return snapshot.Snapshot{}, false
}

// IsCopy reports whether the snapshot b was copied from the standby's current source. Any other snapshot is the
// standby's own, and following never removes it.
func IsCopy(s *writers.Standby, b snapshot.Snapshot) bool {
	return s.Copied(b.Seq, b.Source)
}

func (x *session) changeSnapshots(ctx context.Context, b writers.Command) error {
	return x.commit(ctx, b, func(*writers.Standby) {})
}

// take snapshots the standby, whose content now equals that of the source's snapshot b. It does nothing if the name is
// taken by anything but an older or a wrong copy, or if the standby has too many snapshots.
func (x *session) take(ctx context.Context, b writers.Command) error {
	have, there := x.find(b.Name)
	switch {
	case there && (have.Time == b.Taken && !x.isWrong(have) || !IsCopy(x.state, have) || have.Source > b.Source):
		return nil
	case there: // the copy is wrong, or the source has reused the name for a newer snapshot
		if err := x.changeSnapshots(ctx, writers.Snapshot{Name: b.Name, Remove: true}.Mark()); err != nil {
			return err
		}
	case len(x.named()) >= snapshot.NamedMax-1: // keep the last free slot for ConsistentSnapshot
		return nil
	}
	return x.changeSnapshots(ctx, b)
}

// followRemovals removes each copied snapshot that the source no longer has. It also sets or releases holds to match
// the source's.
func (x *session) followRemovals(ctx context.Context) error {
	for _, have := range x.named() {
		if !IsCopy(x.state, have) || x.isNewerThanDescription(have) {
			continue
		}
		var err error
		if theirs, gone := x.source.Snapshot(have.Name); gone != nil || theirs.Time.UnixNano() != have.Time {
			err = x.changeSnapshots(ctx, writers.Snapshot{Name: have.Name, Remove: true}.Mark())
		} else if theirs.Held != have.Held() && !snapshot.AlwaysHeld(have.Name) || theirs.AdminHeld != have.AdminHold {
			err = x.changeSnapshots(ctx, writers.ChangeHold(have.Name, theirs.Held, theirs.AdminHeld))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// visitSnapshots copies the source's snapshots that the standby lacks, oldest first. It returns a note for the status
// about each snapshot that it cannot copy.
func (x *session) visitSnapshots(ctx context.Context) (notes []string, err error) {
	now := x.server.Wall()
	visits := x.f.visits
	maps.DeleteFunc(visits, func(_ visit, v outcome) bool { return time.Since(v.until) > visitRetry })
	for _, s := range x.source.Snapshots {
		key := visit{s.Name, s.Time.UnixNano(), x.state.Began}
		have, there := x.find(s.Name)
		if there && have.Time != key.taken && !IsCopy(x.state, have) || s.Name == writers.ConsistentSnapshot {
			notes = append(notes, fmt.Sprintf("the source's snapshot %s is not copied, because the standby has that name for one of its own", s.Name))
		}
		if there && !x.isWrong(have) || !isFollowed(s.Name) || !s.Held && !s.Expires.IsZero() && s.Expires.Before(now) {
			continue
		}
		if last := visits[key]; !time.Now().Before(last.until) {
			copies := x.copies
			switch err := x.visit(ctx, s); {
			case errors.Is(err, errNotYet):
				continue
			case errors.Is(err, restore.ErrFilling):
				visits[key] = outcome{time.Now().Add(visitAgain), 0, "the snapshot was taken in the middle of a rollback or an init"}
			// Retry rarely, because each attempt rewrites the standby to the snapshot's state and back.
			case x.copies > copies && archive.IsDamage(err):
				visits[key] = outcome{time.Now().Add(visitAgain), 0, "the snapshot is damaged in the archive"}
			case archive.IsDamage(err), errors.Is(err, errGap):
				visits[key] = outcome{time.Now().Add(backoff.Between(pollEvery/2, visitRetry).After(last.failures + 1)), last.failures + 1, "the archive cannot supply the snapshot yet"}
			case err != nil:
				return notes, err
			default:
				visits[key] = outcome{time.Now().Add(visitAgain), 0, "the snapshot could not be kept; see `" + finding.Run("events").Text + "`"}
			}
		}
		if _, there := x.find(s.Name); !there {
			notes = append(notes, fmt.Sprintf("the source's snapshot %s is missing: %s", s.Name, visits[key].why))
		}
	}
	return notes, nil
}

// lacking returns the source's snapshots of which the standby has no copy.
func (x *session) lacking() (names []string) {
	for _, s := range x.source.Snapshots {
		if have, _ := x.find(s.Name); have.Time != s.Time.UnixNano() {
			names = append(names, s.Name)
		}
	}
	return names
}

// visit identifies a snapshot of the source that the standby tries to copy. outcome says how the last attempt ended,
// and when to try again.
type (
	visit struct {
		name  string
		taken int64
		began record.Seq // the record with which the volume began to follow this source
	}
	outcome struct {
		until    time.Time
		failures int
		why      string
	}
)

// errNotYet means that the source's description lists a snapshot, but the records up to it are not in the archive yet.
var errNotYet = errors.New("the archive has yet to get the snapshot: the source lists the snapshot, but has not archived the records up to it")

// visit copies the source's snapshot s: it brings the standby's content to the state of s, and takes a snapshot under
// the same name.
func (x *session) visit(ctx context.Context, s archive.Snapshot) error {
	if x.source.OnlyShares() {
		return x.visitShared(ctx, s)
	}
	t, err := x.tail(ctx)
	if known := dirtyIntervalOf(x.state); err != nil {
		return err
	} else if t != nil && known.From.Seq < s.Number && known.Upto.Seq <= s.Number && !t.HasShortcut(ctx, s.Number) {
		if t.End.Seq >= s.Number {
			return x.replay(ctx, t, s.Number)
		}
		if !t.Blocked {
			return errNotYet
		}
	}
	plan, err := restore.PlanSnapshot(ctx, x.a, s)
	if err != nil {
		return err
	}
	reached, err := x.copyBase(ctx, plan)
	if err == nil && plan.Base.From.Seq == s.Number { // the base is exactly at the snapshot, so no replayed record will take it
		err = x.take(ctx, x.copyOf(s))
	}
	if err == nil {
		err = x.settle(ctx, reached)
	}
	if err != nil || plan.Base.From.Seq == s.Number {
		return err
	}
	if t, err = x.tail(ctx); err != nil || t == nil || t.End.Seq < s.Number {
		return cmp.Or(err, errGap)
	}
	return x.replay(ctx, t, s.Number)
}

// copyOf returns the standby's copy of the source's snapshot s.
func (x *session) copyOf(s archive.Snapshot) writers.Command {
	b := writers.Snapshot{Name: s.Name, Hold: s.Held, AdminHold: s.AdminHeld, Source: s.Number, Taken: s.Time.UnixNano()}.Mark()
	if !s.Expires.IsZero() {
		b.Keep = retentionOfCopy(max(1, s.Expires.Sub(x.server.Wall())))
	}
	return b
}

// followedOptions reports whether a standby copies the option o from its source. Each cluster sets placement and
// backups for itself.
func followedOptions(o *option.Option) bool {
	return option.Settable(o) && o.Name != option.Tags && o.Name != option.Apart && o.Name != option.Backup
}

// followOptions copies the options that have changed on the source to the standby. A value that the operator sets on
// the standby stays until the source changes that option again.
func (x *session) followOptions(ctx context.Context) (notes []string, err error) {
	wanted := option.Values(x.source.Options).Only(followedOptions)
	adopted := option.Values(x.state.Source.Options).With(nil)
	if r := x.v.State().Roster; x.source.Options[option.Copies] != strconv.Itoa(r.Count(roster.Copy)) {
		delete(wanted, option.OnDegraded) // the source's value was chosen for a different number of copies
	}
	if adopted[option.Group] != "" { // a description omits the option if it is off
		wanted = option.Values{option.Group: option.Off}.With(wanted)
	}
	changed := wanted.Only(func(o *option.Option) bool { return wanted[o.Name] != adopted[o.Name] })
	if len(changed) == 0 {
		return nil, nil
	}
	set := func(values option.Values) error {
		err := values.Check()
		if err == nil {
			_, err = server.SetRoute.On(x.v.Name(), x.v.UUID()).Command(ctx, x.server.Relay, x.server.ID(), values.Set())
		}
		if err == nil {
			adopted = adopted.With(values)
		}
		return err
	}
	if set(changed) != nil { // set the options one by one, to find those that are refused
		for _, name := range slices.Sorted(maps.Keys(changed)) {
			if err := set(option.Values{name: changed[name]}); err != nil {
				notes = append(notes, fmt.Sprintf("the source's %s=%.64s is not set: %v", name, changed[name], err))
			}
		}
	}
	if maps.Equal(adopted, x.state.Source.Options) {
		return notes, nil
	}
	return notes, x.commit(ctx, writers.NoCommand, func(s *writers.Standby) { s.Source.Options = adopted })
}

// noteName stores the source's name in the standby's state, once the standby has the same name. The rename itself is
// done by the acting server (arrange.go).
func (x *session) noteName(ctx context.Context) error {
	name := x.source.Name
	if name == x.state.Source.Name || name != x.v.Name() {
		return nil
	}
	return x.commit(ctx, writers.NoCommand, func(s *writers.Standby) { s.Source.Name = name })
}

// isRenamed reports whether the standby's name differs from its source's and should be changed. If the policy is
// stopped, the standby keeps a name that the operator has given it.
func (x *session) isRenamed() bool {
	policy, err := x.policyOf(x.state)
	name := x.source.Name
	kept := err == nil && policy.Stopped && name == x.state.Source.Name
	return name != x.v.Name() && !kept && !x.state.Source.Removed
}

// followClaim copies the source's setting roster.KeyClaim, from which an orchestrator such as Kubernetes rebuilds its
// objects for the volume.
func (x *session) followClaim(ctx context.Context) (notes []string) {
	if claim := x.source.Claim; claim != "" && claim != x.v.State().Roster.Settings.Get(roster.KeyClaim) {
		if err := x.v.SetSettings(ctx, roster.Settings("").WithClaim(claim)); err != nil {
			return []string{fmt.Sprintf("the source's Kubernetes claim is not stored: %v", err)}
		}
	}
	return nil
}

// mirror copies the source's orchestrator claim and options to the standby, and records the source's name and share. It
// touches neither content nor snapshots.
func (x *session) mirror(ctx context.Context) (notes []string, err error) {
	notes = x.followClaim(ctx)
	if x.source.Described && !x.state.Source.Removed {
		x.server.Shares().Remember(x.v.UUID(), x.source.Share)
	}
	if x.state.Source.Removed || x.state.Moves() { // wait for a consistent state, because setting the option history takes a snapshot
		return notes, nil
	}
	more, err := x.followOptions(ctx)
	notes = append(notes, more...)
	if err != nil {
		return notes, err
	}
	return notes, x.noteName(ctx)
}

package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume create, on any server. Does: asks the initial members, those that answer, to check the new volume
// and then to add it; if one fails, the others withdraw it. Goes to: add.go, here and on the peers.

// Create reserves the name at a majority of the cluster, creates the volume, and lists it in the directory.
// noMajority proceeds without that majority, and ignoreSpace without space for the full size.
func (l *Volumes) Create(ctx context.Context, e datadir.Entry, ignoreSpace, noMajority bool) error {
	d := l.newEntry(&e)
	release, err := l.claim(ctx, directory.Claim{Name: e.Name, Volume: e.UUID, Members: serversOf(&e)}, noMajority)
	if err != nil {
		return err
	}
	releaseQuota, err := l.Admission.Reserve(ctx, noMajority, d)
	if err != nil {
		release()
		return err
	}
	// Otherwise the master would list the volume by itself, as it does with volumes older than the directory.
	l.Directory.Tell(ctx, initialMembers(&e), d.Entry())
	if err = l.createOnInitialMembers(ctx, e, ignoreSpace); err == nil {
		d.State = directory.Living
		ctx = context.WithoutCancel(ctx) // finish even if the caller leaves; each remaining step has its own timeout
		switch err = l.commitName(ctx, d, noMajority); {
		case err == nil:
			l.Directory.Tell(ctx, initialMembers(&e), d.Entry()) // so that the volume opens even if this server and the cluster's majority die now
		case !errors.Is(err, ErrExists) && !errors.Is(err, ErrInUse) && !fault.Is[*directory.QuotaError](err): // commitName has not reverted the creation
			err = unfinished("creation", err)
		}
	}
	if err != nil {
		release()
		releaseQuota()
	}
	return err
}

// newEntry returns the directory's entry for a volume that is about to be created.
func (l *Volumes) newEntry(e *datadir.Entry) directory.Volume {
	d := directory.Volume{ID: e.UUID, Naming: directory.Naming{Name: e.Name, State: directory.New}, Size: e.Size}
	d.Seats = directory.SeatsOf(&roster.Roster{Settings: e.Template.Settings, Members: slices.Concat(roster.Members(roster.Copy, e.Servers...),
		roster.Members(roster.Witness, e.Witnesses...), roster.Members(roster.Async, e.Async...))})
	if began := e.Template.Began; began.Cause != "" {
		d.Terms = []terms.Event{began}
	}
	if len(l.Directory.Metadata().Projects()) > 0 {
		d.Replaces = e.Template.Replaces
	}
	return d
}

// CheckQuota returns the refusal that Create would get from the quota of the new volume's project.
func (l *Volumes) CheckQuota(ctx context.Context, e *datadir.Entry, noMajority bool) error {
	return l.Admission.CheckEntering(ctx, noMajority, l.newEntry(e))
}

// createOnInitialMembers creates a volume on all its servers but e.Absent, and returns once clients can use it. A failed creation
// leaves nothing behind; an unreachable server cleans up after BirthTimeout.
func (l *Volumes) createOnInitialMembers(ctx context.Context, e datadir.Entry, force bool) error {
	if err := l.CheckCreate(ctx, e, force, true); err != nil { // skip the majority check, because claiming the name has made it
		return err
	}
	q := createRequest{subject{e}, force, e.Absent, e.Template}
	err := addPart.All(ctx, l.Relay, initialMembers(&e), q).Err() // each initial member adds the new volume and starts it
	added := err == nil
	if added {
		err = awaitPart.All(ctx, l.Relay, l.usable(&e), q).Err()
	}
	if err == nil {
		return nil
	}
	switch born, unasked := l.withdrawAll(e); {
	case born: // the creation committed before it could be aborted
		return nil
	case added && unasked != nil:
		return finding.Errorf("%w: server %s may have created the volume; check with `%v`: %w", ErrIncomplete, e.Servers[0], finding.Run("volume list"), err)
	}
	return err
}

// CheckCreate asks the initial members of a new volume whether they could add it.
func (l *Volumes) CheckCreate(ctx context.Context, e datadir.Entry, ignoreSpace, noMajority bool) error {
	if err := l.checkMajority(noMajority); err != nil {
		return err
	}
	return checkPart.All(ctx, l.Relay, initialMembers(&e), createRequest{subject: subject{e}, Force: ignoreSpace, Template: e.Template}).Err()
}

// usable returns the servers that must be serving a new volume when the command returns: the master, and the server
// that received the command if it has a copy. If a member is absent, it returns all present copies, because any of them
// may have to tell that member later that the creation has committed.
func (l *Volumes) usable(e *datadir.Entry) []record.ServerID {
	list := []record.ServerID{e.Servers[0]}
	if len(e.Absent) > 0 {
		list = roster.Without(e.Servers, roster.IDs(e.Absent)...)
	}
	if !slices.Contains(list, l.ID) && slices.Contains(slices.Concat(e.Servers, e.Async), l.ID) {
		list = append(list, l.ID)
	}
	return list
}

// awaitUse waits until clients can write to a new volume.
func (l *Volumes) awaitUse(ctx context.Context, name string) error {
	for wait := usePoll; ; wait = backoff.Between(usePoll, usePollMax).Next(wait) {
		v := l.Server.Volume(name)
		if v == nil {
			return fmt.Errorf("volume %s could not be created within %v, and is removed again; the servers' logs say why", name, BirthTimeout)
		}
		if life, err := v.Life(ctx); err == nil && life.Usable {
			return nil
		}
		if !clock.Sleep(ctx, wait) {
			return ctx.Err()
		}
	}
}

// withdrawAll aborts a creation on all initial members. Only the first server can commit a creation, so it is asked
// first; born means that it was too late, and err that it did not answer. An unreachable server aborts on its own.
func (l *Volumes) withdrawAll(e datadir.Entry) (born bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*l.PeerTimeout) // abort the creation even if the command was canceled
	defer cancel()
	born, err = withdrawPart.Call(ctx, l.Relay, e.Servers[0], subject{e})
	if err == nil && born {
		return true, nil
	}
	if err := withdrawPart.All(ctx, l.Relay, initialMembers(&e)[1:], subject{e}).Err(); err != nil {
		l.Logger.Warn("a server still has the volume that could not be created; that server will remove the volume by itself", "volume", e.Name, "err", err)
	}
	return false, err
}

// withdraw aborts a creation on this server, unless it has committed.
func (l *Volumes) withdraw(ctx context.Context, e *datadir.Entry) (born bool, err error) {
	done, err := l.lockNames(ctx, e.Name)
	if err != nil {
		return false, err
	}
	defer done()
	own, ok := l.Entry(e.UUID)
	v := l.Server.ByID(e.UUID)
	if !ok || v == nil {
		return false, nil
	}
	if life, err := v.Life(ctx); err == nil && !life.Unborn {
		return true, nil // undoCreate would find the same, but only after stopping the volume's master
	}
	gone, err := l.undoCreate(&own)
	return !gone, err
}

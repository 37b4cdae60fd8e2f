package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: create.go, invite.go and rejoin.go. Does: adds a volume to this running server, and removes it again if
// its creation does not commit. Goes to: the server's volumes, and its catalog: the list of them on its disk.
//
// A volume is born when its first record commits. It is young while the request to create it may not have reached all
// initial members.

// add starts a volume on this server and records it in the catalog. again means that this server rejoins an existing
// volume: then its image may already exist, and a volume whose entry is in the state living is never undone.
func (l *Volumes) add(ctx context.Context, e datadir.Entry, again bool) error {
	if err := l.vetFormerCopy(ctx, e.UUID); err != nil && !again {
		return err
	}
	done, err := l.lockNames(ctx, e.Name)
	if err != nil {
		return err
	}
	defer done()
	if kept, ok := l.Entry(e.UUID); ok && kept.State == datadir.EntryRemoved && kept.Left > nothingKept {
		return l.reuseCopy(&kept, &e)
	}
	file := e.Image
	absent := e.Absent
	template := e.Template
	born := again && e.State == datadir.EntryLiving
	e = asCreated(&e)
	if again || !e.FromSection {
		e.Image = file // the creator may have chosen a file name
	}
	if err := l.mayAdd(&e, again); err != nil {
		return err
	}
	e.State, e.Absent, e.Template, e.OwnImage = datadir.EntryNew, absent, template, !l.IsThere(e.Path(l.Data))
	if e.OwnImage && !again && l.Server.Had(e.UUID) { // old journal records belong to a lost image, and do not match the new, empty one
		if err := l.Server.DropRecords(e.UUID); err != nil {
			return err
		}
	}
	if again && l.mustGiveUpVote(e.UUID) {
		if err := l.Server.RenewIncarnation(e.UUID); err != nil {
			return fmt.Errorf("store a new incarnation for volume %s: %w", e.Name, err)
		}
	}
	if born {
		e.State = datadir.EntryLiving
	}
	l.setYoung(e.UUID, !born)
	if err := l.Keep(e); err != nil {
		return err
	}
	if err := l.Server.StartVolume(&e); err != nil {
		l.setYoung(e.UUID, false)
		l.Server.End(e.UUID, func(volume.Life) { err = errors.Join(err, l.purge(&e)) }) // if End does not run, the next start cleans up
		return err
	}
	l.Logger.Info("volume added", "volume", e.Name, "uuid", e.UUID.String(), "bytes", e.Size, "image", e.Path(l.Data))
	if !born {
		l.Jobs.Go(func(ctx context.Context) { l.awaitCreation(ctx, e, 2*l.PeerTimeout) })
	}
	return nil
}

// vetFormerCopy deletes this server's former (outdated) copy of a volume if its disk is lost or being drained, so that
// the volume does not reuse it. It returns an error if the copy's disk cannot be used now.
func (l *Volumes) vetFormerCopy(ctx context.Context, id record.VolumeID) error {
	kept, ok := l.Entry(id)
	set, several := l.Images.(*disks.Set)
	if !ok || !kept.IsFormerCopy() || !several {
		return nil
	}
	at := set.Locate(kept.Aside(kept.Path(l.Data)))
	disk, _ := set.Get(at.Disk)
	switch {
	case at.Lost:
		return l.discardHere(ctx, &kept)
	case at.Err != nil:
		return finding.Errorf("%w: this server's former copy of the volume cannot be used, since %w; repair the disk, or type `%v`", ErrInUse, at.Err, finding.Run("volume remove", kept.Aside(kept.Name), "--copy", l.ID.String()))
	case disk.Draining && l.mayDiscard(ctx, &kept, true) == nil: // otherwise a witness would move back and forth between two draining disks
		return l.discardHere(ctx, &kept)
	}
	return nil
}

// reuseCopy reactivates a copy that was removed from this server but is still kept. The copy then needs only the writes
// that it missed. Catching up does not read the image, so reuseCopy schedules a scrub, which finds any damage before
// the copy that this one replaces expires.
func (l *Volumes) reuseCopy(kept, e *datadir.Entry) error {
	kept.Rename(e.Name) // the image keeps its path
	kept.Also = e.Also
	kept.Former = e.Former
	kept.Change = e.Change
	// a former witness may return as a copy
	kept.Servers = e.Servers
	kept.Witnesses = e.Witnesses
	kept.Async = e.Async
	if err := l.restoreHere(kept); err != nil {
		return err
	}
	if v := l.Server.ByID(kept.UUID); v != nil {
		v.ScrubSoon()
	}
	return nil
}

// clearLeftover removes the remains of an earlier creation under this name, which the peers aborted while this server
// was down. awaitCreation would do the same, but later.
func (l *Volumes) clearLeftover(ctx context.Context, name string) {
	v := l.Server.Volume(name)
	if v == nil {
		return
	}
	l.mu.Lock()
	e, ok := l.entries.byID[v.ID()]
	young := l.young[v.ID()]
	l.mu.Unlock()
	if !ok || e.State != datadir.EntryNew || young {
		return // another client may be creating it
	}
	if _, err := l.settle(ctx, &e, false); err != nil {
		l.Logger.Warn("the files of a volume whose creation failed cannot be removed yet", "volume", name, "err", err)
	}
}

// mayAdd returns an error if the volume cannot be added. It picks another image path if a renamed volume
// occupies the default one, even as a witness, which has no file there yet.
func (l *Volumes) mayAdd(e *datadir.Entry, again bool) error {
	if err := l.Free(e.Name, record.VolumeID{}); err != nil {
		return err
	}
	if err := l.Directory.CheckStays(l.ID); err != nil && !again { // so that a placement chooses another server
		return fmt.Errorf("%w: %w", ErrInUse, err)
	}
	if path := e.Path(l.Data); !filepath.IsAbs(e.Image) && l.imageOwner(path) != "" {
		e.Image = filepath.Base(e.Aside(path))
	}
	return l.Server.MayAdd(e, again)
}

// awaitCreation waits until the creation of a volume commits. It removes the volume if the creation can no longer
// commit, or if it times out before any master has begun an epoch (after that, the peers may have the volume). For the
// duration young, the request may still be on its way to the peers, so a peer that lacks the volume proves nothing.
func (l *Volumes) awaitCreation(ctx context.Context, e datadir.Entry, young time.Duration) {
	began := time.Now()
	defer l.setYoung(e.UUID, false)
	for wait := creationPoll; ; wait = backoff.Between(creationPoll, time.Second).Next(wait) {
		v := l.Server.ByID(e.UUID)
		if v == nil {
			return // it was removed
		}
		if now, ok := l.Entry(e.UUID); ok {
			e = now // it may have been renamed
		}
		age := time.Since(began)
		if age >= young {
			l.setYoung(e.UUID, false)
		}
		life, err := v.Life(ctx)
		if err == nil && life.Born || age >= young && wait >= time.Second/2 {
			settled, err := l.settle(ctx, &e, age >= BirthTimeout)
			if settled || ctx.Err() != nil {
				return
			}
			if err != nil {
				l.Logger.Warn("cannot save whether the new volume was created; trying again", "volume", e.Name, "err", err)
			}
		}
		if !clock.Sleep(ctx, wait) {
			return
		}
	}
}

// keepBorn stores in the catalog at once that a volume's creation has committed. awaitCreation would do so a moment
// later.
func (l *Volumes) keepBorn(ctx context.Context, id record.VolumeID) (err error) {
	if e, ok := l.Entry(id); ok && e.State == datadir.EntryNew {
		_, err = l.settle(ctx, &e, false)
	}
	return err
}

// settle records that a volume's creation has committed, or undoes the creation if it cannot commit. late means that it
// has timed out; a blank volume is then undone without asking the peers. settle returns false if this server cannot
// decide yet.
func (l *Volumes) settle(ctx context.Context, e *datadir.Entry, late bool) (settled bool, err error) {
	done, err := l.lockNames(ctx, e.Name)
	if err != nil {
		return false, err
	}
	defer done()
	v := l.Server.ByID(e.UUID)
	if v == nil {
		return true, nil
	}
	if v.Name() != e.Name {
		return false, nil
	}
	life, err := v.Life(ctx)
	switch {
	case err != nil:
		return false, err
	case life.Born:
		e.State = datadir.EntryLiving
		err := l.Keep(*e)
		return err == nil, err
	case late && life.Blank:
	case late && life.Unborn && e.Servers[0] == l.ID && l.deserted(ctx, e):
	case !life.Unborn || !l.orphaned(ctx, e, life.Blank):
		return false, nil
	}
	gone, err := l.undoCreate(e)
	if gone && err == nil {
		l.Logger.Warn("the new volume could not be created, and is removed again", "volume", e.Name, "uuid", e.UUID.String())
	}
	return gone, err
}

// undoCreate stops a new volume, and deletes it if its creation has still not committed. Otherwise it restarts the
// volume.
func (l *Volumes) undoCreate(e *datadir.Entry) (gone bool, err error) {
	ran := l.Server.End(e.UUID, func(life volume.Life) {
		gone = life.Unborn
		if gone {
			err = l.purge(e)
		}
	})
	if !ran {
		return false, ErrStopped
	}
	if gone {
		return true, err
	}
	return false, l.Server.StartVolume(e)
}

// orphaned reports whether a creation can no longer commit, because it needs all initial members and one of them no
// longer has the volume. Once an epoch has begun (blank is false), only the answer of the first server, the master,
// counts.
func (l *Volumes) orphaned(ctx context.Context, e *datadir.Entry, blank bool) bool {
	servers := e.Servers[:1]
	if blank {
		servers = initialMembers(e)
	}
	return l.lacking(ctx, e, servers) > 0
}

// deserted reports whether a creation that this server leads has failed although its epoch has begun: so many voters
// lack the volume that the others cannot have continued without this server.
func (l *Volumes) deserted(ctx context.Context, e *datadir.Entry) bool {
	voters := slices.Concat(e.Servers, e.Witnesses)
	n := l.lacking(ctx, e, voters)
	return n > 0 && 2*(n+1) > len(voters)
}

// lacking counts the peers among servers that deny having the volume.
func (l *Volumes) lacking(ctx context.Context, e *datadir.Entry, servers []record.ServerID) (n int) {
	ctx, cancel := context.WithTimeout(ctx, l.PeerTimeout)
	defer cancel()
	for _, id := range roster.Without(servers, l.ID) {
		if !l.answers(id) {
			continue
		}
		if a, err := hasPart.Call(ctx, l.Relay, id, subject{*e}); err == nil && !a.Has {
			n++
		}
	}
	return n
}

package dirsync

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command whose check depends on many entries, as that of a quota does. Does: runs such commands one
// after the other, and fetches all entries for them. Goes to: commit.go and spread.go.

// Lock waits until no other command in the cluster holds the lock of that name, which must not be a volume's name.
//
// The lock only keeps commands from refusing each other, and safety must not depend on it: it ends when a link breaks,
// and Lock returns without it after lockWait, or when ctx ends.
func (d *Directory) Lock(ctx context.Context, name string) (unlock func()) {
	ctx, cancel := context.WithTimeout(ctx, lockWait)
	defer cancel()
	unlockHere, err := d.locks.Lock(ctx, name)
	if err != nil {
		return func() {}
	}
	// All commands of this server use one token, so that a claim whose release was lost holds up none of them.
	claim := directory.Claim{Name: name, Volume: datadir.NameID(d.opt.ID.String())}
	for pause := lockPauseMin; ; pause = backoff.Between(lockPauseMin, lockPauseMax).Next(pause) {
		release, err := d.Claim(ctx, true, claim)
		if err == nil {
			return func() {
				release()
				unlockHere()
			}
		}
		// The pause is random, because servers that ask at the same time refuse each other.
		_, taken := errors.AsType[*directory.TakenError](err)
		if !taken || !clock.Sleep(ctx, pause/4+time.Duration(d.opt.Rand()%uint64(pause))) {
			return unlockHere
		}
	}
}

// CatchUp fetches from a majority all entries that this server lacks. Afterwards the metadata has every change that a
// majority had stored before the call. It returns a *directory.NoMajorityError if too few answer, unless force is set.
func (d *Directory) CatchUp(parent context.Context, force bool) error {
	ctx, cancel := context.WithTimeout(parent, answerTimeouts*d.opt.PeerTimeout)
	defer cancel()
	voters := d.Voters()
	linked := slices.DeleteFunc(slices.Clone(voters), func(id record.ServerID) bool { return !d.Sees(id).Linked() })
	fetched := map[record.ServerID]bool{}
	lacking := func() *directory.NoMajorityError {
		return directory.Majority(voters, func(id record.ServerID) bool { return fetched[id] })
	}
	fetch := func(ctx context.Context, from record.ServerID) (bool, error) { return d.compare(ctx, from, false) }
	for r := range relay.Gather(ctx, d.opt.Jobs.Go, linked, fetch) {
		fetched[r.From] = r.Err == nil && r.Answer
		if lacking() == nil {
			return nil
		}
	}
	if few := lacking(); few != nil && !force && parent.Err() == nil {
		return few
	}
	return parent.Err()
}

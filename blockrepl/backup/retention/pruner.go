package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the command backup prune, which runs without a cluster and with keys that may delete. Does: deletes the
// expired backups of all volumes, and the leftovers that servers with add-only keys cannot delete. Goes to:
// pruner_trust.go, prune.go, and the store.

// Pruner prunes an archive from outside the cluster.
type Pruner struct {
	Store objstore.Store
	Key   archive.Key
	// Age is how far back every moment stays restorable. If it is zero, only leftovers are deleted.
	Age time.Duration
	// Count is the least number of bases that stay although they are older than Age. At least one always stays.
	Count int
	// Removed is how long after a volume's removal all its backups expire. Zero keeps them for ever.
	Removed time.Duration
	DryRun  bool
	// Wait is how long to wait, in all, for volumes whose servers hold the lock.
	Wait time.Duration

	needs *describedNeeds
}

// Pruned says what a Pruner has deleted of one volume, or would delete.
type Pruned struct {
	Volume record.VolumeID
	Name   string
	Bases  int
	Usage  // all objects, including the bases
	// Spared is the number of expired bases that stay because a snapshot, a restore or another volume needs them.
	Spared int
	// Expired is set if the volume was removed, and all its backups have expired.
	Expired bool
	// Skipped says why the volume's backups do not expire, or is "".
	Skipped string
	Err     error
}

const (
	// lockedRetry is the pause before a Pruner tries the locked volumes again.
	lockedRetry = 2 * time.Second
	// leftoverAge is the age at which a replaced heartbeat, a lock or an object of Try is deleted. finishedRangeAge is
	// the same for the progress of a base, which is resumed for much longer.
	leftoverAge      = time.Hour
	finishedRangeAge = 7 * 24 * time.Hour
)

// Prune prunes the volumes of the entries. A volume's failure does not stop the others.
func (p *Pruner) Prune(ctx context.Context, entries []*inventory.Entry) []Pruned {
	p.needs = newDescribedNeeds()
	results := make([]Pruned, len(entries))
	for i, e := range entries {
		results[i] = p.pruneVolume(ctx, e)
	}
	isLocked := func(r Pruned) bool { return errors.Is(r.Err, archive.ErrLocked) }
	for end := time.Now().Add(p.Wait); slices.ContainsFunc(results, isLocked) && time.Now().Before(end) && clock.Sleep(ctx, lockedRetry); {
		for i, earlier := range results {
			if isLocked(earlier) {
				results[i] = p.pruneVolume(ctx, entries[i])
				results[i].add(earlier.Usage)
			}
		}
	}
	return results
}

func (p *Pruner) archive(id record.VolumeID) *archive.Archive {
	return &archive.Archive{Store: p.Store, Key: p.Key, Volume: id}
}

// newPrunerName returns the name under which a Pruner takes a lock. It is random, so that two Pruners exclude each other.
func newPrunerName() string { return "prune-" + archive.Hex16(rand.Uint64()) }

func (p *Pruner) pruneVolume(ctx context.Context, e *inventory.Entry) Pruned {
	r := Pruned{Volume: e.Volume, Name: e.Name}
	a := p.archive(e.Volume)
	leftovers, err := leftoversOf(ctx, a, time.Now())
	if err == nil {
		err = r.delete(ctx, leftovers, p.deleteLeftover)
	}
	switch {
	case err != nil:
		r.Err = err
	case !e.Removed.IsZero() && p.Removed > 0:
		r.Err = p.expireRemoved(ctx, a, &r)
	case !e.Removed.IsZero() && e.OnlyShares():
		r.Skipped = "the clone was removed before any write, so its state expires with the backups of its origin"
	case !e.Removed.IsZero():
		r.Skipped = "the volume was removed, and the backups of a removed volume never expire without --keep-removed"
	case e.LeftOut():
		r.Skipped = "the volume has backup=no, so its backups never expire"
	case p.Age > 0:
		r.Err = p.pruneBackups(ctx, a, &r)
	}
	return r
}

// expireRemoved deletes all backups of a removed volume, if they have expired.
func (p *Pruner) expireRemoved(ctx context.Context, a *archive.Archive, r *Pruned) error {
	x := Expiry{Keep: Keep{Age: p.Age, Removed: p.Removed, Elsewhere: true}, Catalog: p.needs.catalogs, DryRun: p.DryRun}
	u, err := x.Expire(ctx, a, time.Now())
	r.add(u)
	r.Expired = err == nil
	if errors.Is(err, ErrNotExpired) || errors.Is(err, ErrNeeded) {
		r.Skipped = "the volume was removed, but " + err.Error()
		return nil
	}
	return err
}

// pruneBackups deletes a volume's expired backups. It holds the volume's lock, because a new base reuses old chunks.
func (p *Pruner) pruneBackups(ctx context.Context, a *archive.Archive, r *Pruned) (err error) {
	run := &pruning{a: &archive.Archive{Store: objstore.ReadOnly{Store: a.Store}, Key: a.Key, Volume: a.Volume}, began: time.Now(),
		keep: Keep{Age: p.Age, Count: p.Count, Removed: p.Removed, Elsewhere: true, Needed: p.needs.of}}
	if !p.DryRun {
		if run.lock, err = a.Lock(ctx, newPrunerName()); err != nil {
			return err
		}
		defer func() { err = cmp.Or(err, run.lock.Release(ctx)) }()
		run.began = run.lock.Now()
	}
	g, pins, err := run.planRenewing(ctx)
	if archive.IsUnreadable(err) {
		return fmt.Errorf("%w: %w", ErrSuspect, err)
	}
	if err != nil {
		return err
	}
	run.a = a
	err = run.carryOut(ctx, g)
	r.add(run.deleted)
	r.Bases = run.bases
	r.Spared = g.spared
	if err != nil || p.DryRun {
		return err
	}
	return pins.store(ctx, a) // last, because the pins are needed until the bases are gone
}

// planRenewing finds a Pruner's garbage, and renews the lock meanwhile, because the listings may take longer than it lasts.
func (p *pruning) planRenewing(ctx context.Context) (g *garbage, pins pinned, err error) {
	var renewer sync.WaitGroup
	var lost error
	planned := make(chan struct{})
	if p.lock != nil {
		renewer.Go(func() { lost = p.lock.RenewUntil(ctx, planned) })
	}
	s, pins, err := p.shelveBySettled(ctx, order.Earlier(time.Now(), p.began))
	if err == nil {
		g, err = p.findGarbage(ctx, s)
	}
	close(planned)
	renewer.Wait()
	return g, pins, cmp.Or(err, lost)
}

func (p *Pruner) deleteLeftover(ctx context.Context, name string) error {
	if p.DryRun {
		return nil
	}
	return objstore.DeleteBackup(ctx, p.Store, name)
}

// leftoversOf returns the volume's objects that no backup needs. Its servers delete most of them, if they may.
func leftoversOf(ctx context.Context, a *archive.Archive, now time.Time) ([]doomed, error) {
	olderThan := func(age time.Duration) func(objstore.Object) bool {
		return func(o objstore.Object) bool { return now.Sub(o.Time) > age }
	}
	list, err := trialLeftovers(ctx, a.Store, objstore.Join(objstore.VolumesDir, a.Volume.String()), now)
	if err != nil {
		return nil, err
	}
	for _, kind := range []struct {
		dir       string
		lastStays bool
		isDoomed  func(objstore.Object) bool
	}{
		{objstore.LocksDir, false, olderThan(leftoverAge)},
		{objstore.FinishedRangesDir, false, olderThan(finishedRangeAge)},
		{objstore.VolumeHeartbeatsDir, true, olderThan(2 * archive.HeartbeatPeriod)},
		{objstore.RetainedDir, false, func(o objstore.Object) bool { return o.Name < retainedName(now, "") }},
	} {
		objects, err := objstore.ListObjects(ctx, a.Store, a.Dir(kind.dir))
		if err != nil {
			return nil, err
		}
		if kind.lastStays {
			objects = objects[:max(0, len(objects)-1)]
		}
		list = append(list, doomedOf(a.Dir(kind.dir), objects, kind.isDoomed)...)
	}
	return list, nil
}

// trialLeftovers returns the objects that Try has left below a directory.
func trialLeftovers(ctx context.Context, s objstore.Store, parent string, now time.Time) (list []doomed, err error) {
	dirs, err := s.Dirs(ctx, parent)
	if err != nil {
		return nil, err
	}
	for _, dir := range dirs {
		if !strings.HasPrefix(dir, objstore.TrialPrefix) {
			continue
		}
		more, err := listDoomed(ctx, s, objstore.Join(parent, dir), func(o objstore.Object) bool { return now.Sub(o.Time) > leftoverAge })
		if err != nil {
			return nil, err
		}
		list = append(list, more...)
	}
	return list, nil
}

// PruneShared deletes the leftovers that belong to no volume: replaced heartbeats and settings, and the objects of Try.
func (p *Pruner) PruneShared(ctx context.Context) (u Usage, err error) {
	now := time.Now()
	all, err := objstore.ListObjects(ctx, p.Store, objstore.HeartbeatsDir)
	if err != nil {
		return u, err
	}
	_, replaced := archive.SplitHeartbeats(all)
	list := doomedOf(objstore.HeartbeatsDir, replaced, func(o objstore.Object) bool { return now.Sub(o.Time) > 2*archive.HeartbeatPeriod })
	for _, dir := range append([]string{objstore.Join(objstore.VolumesDir, objstore.TrialVolume)}, objstore.TopDirs...) {
		more, err := trialLeftovers(ctx, p.Store, dir, now)
		if err != nil {
			return u, err
		}
		list = append(list, more...)
	}
	if err := u.delete(ctx, list, p.deleteLeftover); err != nil {
		return u, err
	}
	if err := p.pruneSettings(ctx, now, &u); !objstore.IsRefusal(err) { // see objstore.SettingsDir
		return u, err
	}
	return u, nil
}

func (p *Pruner) pruneSettings(ctx context.Context, now time.Time, u *Usage) error {
	list, err := trialLeftovers(ctx, p.Store, objstore.SettingsDir, now)
	if err != nil {
		return err
	}
	if p.Age > 0 {
		fragments, err := archive.ListFragments(ctx, p.Store)
		if err != nil {
			return err
		}
		for _, fragment := range archive.DeletableFragments(fragments, now, max(p.Age, leftoverAge)) {
			list = append(list, doomed{fragment.Name(), fragment.Bytes})
		}
	}
	return u.delete(ctx, list, p.deleteLeftover)
}

// Remove deletes all backups of a removed volume, as Archive.Remove does. It returns ErrNeeded if the archive says that
// the volume exists, or that a restore or another volume needs its backups.
func (p *Pruner) Remove(ctx context.Context, c *inventory.Catalog, e *inventory.Entry) (Usage, error) {
	a := p.archive(e.Volume)
	if err := checkEnded(ctx, c, a, e); err != nil {
		return Usage{}, err
	}
	if err := CheckVersions(ctx, c, a); err != nil {
		return Usage{}, err
	}
	return RemoveUnneeded(ctx, a, e.Name, newPrunerName(), Keep{Elsewhere: true, Needed: needsIn(c)}, p.DryRun)
}

// checkEnded returns ErrNeeded unless the archive shows that nobody backs the volume up any more. A lost cluster cannot
// say so. Its volume counts as ended if it is silent, and either was replaced or has nothing to restore.
func checkEnded(ctx context.Context, c *inventory.Catalog, a *archive.Archive, e *inventory.Entry) error {
	if !e.Removed.IsZero() || e.LeftOut() {
		return nil
	}
	seen, err := c.Seen(ctx, a)
	if err != nil {
		return err
	}
	bases, err := objstore.ListObjects(ctx, a.Store, a.Dir(objstore.BasesDir))
	_, replaced := c.History.ReplacedBy(e.Volume)
	restorable := len(bases) > 0 || e.Unwritten || e.SameAs.Lasts()
	if err == nil && (time.Since(order.Later(seen, e.Written)) < SilentFor || restorable && !replaced) {
		return fmt.Errorf("%w: the archive does not say that volume %s was removed", ErrNeeded, e.Name)
	}
	return err
}

package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client or a command that names a volume. Does: finds the volume that has the name now (rule N3). Goes
// to: the caller, which continues by id.
//
// This server's directory may be outdated, so it only proposes a volume. The proposal is confirmed by merging the
// entries of that volume's master while the master holds its lease, because a name passes to another volume only after
// every possible master has released it. If no master answers, half of the cluster is enough, because another volume
// would have needed a majority to take the name.

// ErrUnconfirmed means that neither the volume's master nor half of the cluster has answered.
var ErrUnconfirmed = errors.New("cannot confirm which volume has the name: neither the volume's master nor half of the cluster's servers answer")

// ConflictError means that several living volumes have one name (rule N4).
type ConflictError struct {
	Name string
	IDs  []record.VolumeID
}

func (e *ConflictError) Error() string { return e.Reason() + "; " + e.Next() }

// Reason names the volumes.
func (e *ConflictError) Reason() string {
	var ids []string
	for _, id := range e.IDs {
		ids = append(ids, id.String())
	}
	return fmt.Sprintf("%d volumes have the name %s, so they open only with id=: %s", len(ids), e.Name, strings.Join(ids, " and "))
}

// Next says how to end the conflict.
func (e *ConflictError) Next() string {
	return fmt.Sprintf("rename one: %v", finding.Run("volume rename", aside(e.Name, e.IDs[0]), "NAME"))
}

// Identify returns the id of the volume that has a name. The id is zero for a volume that awaits its creation. The
// errors are ErrNotFound, *ConflictError and ErrUnconfirmed. If several volumes have the name, NAME~UUID selects one;
// see datadir.Entry.Aside.
func (l *Volumes) Identify(ctx context.Context, name string) (record.VolumeID, error) {
	byMaster, fresh := l.confirm(ctx, name)
	id, err := l.Guess(name)
	switch {
	case fault.Is[*ConflictError](err) || err == nil && !id.IsZero() && id == byMaster:
		return id, err
	case !fresh:
		return record.VolumeID{}, l.errUnconfirmed(name)
	}
	if err == nil {
		return id, nil
	}
	at := l.search(ctx, name, record.VolumeID{}, Location{}) // a volume that the directory lacks may have the name
	if at.Usable || at.rank() > fromNobody && !errors.Is(err, ErrUnconfirmed) {
		return at.ID, nil
	}
	return id, err
}

// Resolve is Identify for a client that attaches. A client that knows the id gets that volume if it has the name, even
// if another volume has it too. A client that accepts stale data gets the volume that this server's directory lists.
// Any other client waits until the name is confirmed or ctx ends, just as its requests would wait for a master. If this
// server has no copy of the volume, that client gets ErrNotFound instead of a long wait.
func (l *Volumes) Resolve(ctx context.Context, name string, id record.VolumeID, stale bool) (record.VolumeID, error) {
	if !id.IsZero() && l.HasName(id, name) {
		return id, nil
	}
	if found, err := l.Guess(name); err == nil && stale {
		return found, nil
	}
	// After a start, fetch the directory first. Otherwise a volume that this server leads alone would confirm its own
	// name, even if the operator has removed the volume meanwhile.
	if !l.Directory.AwaitPeers(ctx) {
		return record.VolumeID{}, l.errUnconfirmed(name)
	}
	began := time.Now()
	for pause := usePoll; ; pause = backoff.Between(usePoll, l.PeerTimeout/8).Next(pause) {
		found, err := l.Identify(ctx, name)
		switch unconfirmed := errors.Is(err, ErrUnconfirmed); {
		case !id.IsZero() && l.HasName(id, name):
			return id, nil
		case !unconfirmed:
			return found, err
		case l.Server.Volume(name) == nil && (l.Directory.CheckMajority() != nil || time.Since(began) > l.PeerTimeout):
			return found, fmt.Errorf("%w: %v", ErrNotFound, err)
		case !clock.Sleep(ctx, pause):
			return found, err
		}
	}
}

func (l *Volumes) errUnconfirmed(name string) error {
	away := slices.DeleteFunc(l.Directory.Voters(), l.answers)
	if len(away) == 0 {
		return fmt.Errorf("server %s %w %s: the other servers do not answer; try again", l.ID, ErrUnconfirmed, name)
	}
	return fmt.Errorf("server %s %w %s: it has no link to %s; start them", l.ID, ErrUnconfirmed, name, roster.Listed(away))
}

// Guess is like Identify, but asks no other server, so its answer may be outdated. It is for operations that must work
// without a master.
func (l *Volumes) Guess(name string) (record.VolumeID, error) {
	v := l.Server.Volume(name)
	if v != nil {
		l.publish(v, new(v.State()))
	}
	holders := l.Directory.Metadata().Holders(name)
	plain, _, _ := strings.Cut(name, "~")
	if len(holders) == 0 && isAside(name) {
		holders = slices.DeleteFunc(l.Directory.Metadata().Holders(plain), func(d directory.Volume) bool { return aside(plain, d.ID) != name })
		name = plain
	}
	var ids []record.VolumeID
	for _, d := range holders {
		if d.Opens(name) {
			ids = append(ids, d.ID)
		}
	}
	switch {
	case len(ids) > 1:
		return record.VolumeID{}, &ConflictError{name, ids}
	case len(ids) == 1:
		return ids[0], nil
	case slices.ContainsFunc(holders, func(d directory.Volume) bool { return d.State == directory.Living }) || v != nil && l.isNew(v.ID()):
		return record.VolumeID{}, fmt.Errorf("server %s %w %s: a command is still giving that name to a volume; try again", l.ID, ErrUnconfirmed, name)
	case v != nil && !l.isListed(v.ID()):
		return v.ID(), nil
	}
	return record.VolumeID{}, errNoVolume(name)
}

// confirm brings this server's directory up to date about a name. byMaster is the volume that has the name, if that
// volume's master has confirmed it. Otherwise fresh reports whether half of the cluster has answered.
func (l *Volumes) confirm(ctx context.Context, name string) (byMaster record.VolumeID, fresh bool) {
	proposed, err := l.Guess(name)
	if holders := l.Directory.Metadata().Holders(name); errors.Is(err, ErrUnconfirmed) && len(holders) > 0 {
		proposed = holders[0].ID // its master may know that the command has finished
	}
	if proposed.IsZero() {
		return byMaster, l.refresh(ctx, name)
	}
	var both sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	masterless := make(chan struct{})
	both.Go(func() {
		at := l.find(ctx, name, proposed, fromMaster)
		if now, err := l.Guess(name); err == nil && now == proposed && at.Leased {
			byMaster = proposed
			cancel()
		}
		close(masterless)
	})
	select {
	case <-masterless:
	case <-time.After(masterHeadStart):
	}
	fresh = ctx.Err() == nil && l.refresh(ctx, name)
	if fresh {
		cancel()
	}
	both.Wait()
	return byMaster, fresh
}

// refresh fetches from half of the cluster the directory entries of a name, of the volumes that this server knows by
// that name, and of ids. It reports whether half have answered.
func (l *Volumes) refresh(ctx context.Context, name string, ids ...record.VolumeID) bool {
	ctx, cancel := context.WithTimeout(ctx, l.PeerTimeout)
	defer cancel()
	name, _, _ = strings.Cut(name, "~")
	if v := l.Server.Volume(name); v != nil {
		ids = append(ids, v.ID())
	}
	// Repeat if the answers name another holder of the name, whose entry may be outdated too.
	for asked := map[record.VolumeID]bool{}; ; ids = nil {
		for _, d := range l.Directory.Metadata().Holders(name) {
			ids = append(ids, d.ID)
		}
		var keys []directory.Key
		first := len(asked) == 0
		for _, id := range append(ids, record.VolumeID{}) {
			if !asked[id] {
				keys = append(keys, directory.VolumeKey(id))
				asked[id] = true
			}
		}
		if !first && len(keys) == 0 {
			return true
		}
		if l.Directory.Refresh(ctx, keys, name) != nil {
			return false
		}
	}
}

// listing returns a volume's entry in the directory. listed is false if there is none, or if the volume is still being
// created.
func (l *Volumes) listing(id record.VolumeID) (d directory.Volume, listed bool) {
	d, listed = l.Directory.Metadata().Volume(id)
	return d, listed && d.State != directory.New
}

func (l *Volumes) isListed(id record.VolumeID) bool {
	_, listed := l.listing(id)
	return listed
}

func (l *Volumes) isNew(id record.VolumeID) bool {
	d, _ := l.listing(id)
	return d.State == directory.New
}

// HasName reports whether the volume can be opened by a name, as far as this server knows, even if another volume has
// the same name.
func (l *Volumes) HasName(id record.VolumeID, name string) bool {
	if d, listed := l.listing(id); listed {
		return d.Opens(name)
	}
	v := l.Server.Volume(name)
	return v != nil && v.ID() == id
}

// Presence says whether a volume still exists.
type Presence struct {
	Gone bool
	// Silent lists the servers that may hold the volume and have no link, sorted.
	Silent []record.ServerID
}

// Presence finds out whether a volume was removed, or whether its servers are only away. It goes by id, or by name if
// id is zero.
func (l *Volumes) Presence(ctx context.Context, name string, id record.VolumeID) Presence {
	name = cmp.Or(name, id.String())
	fresh := l.refresh(ctx, name, id)
	d, listed := l.listing(id)
	if holders := l.Directory.Metadata().Holders(name); id.IsZero() && len(holders) > 0 {
		d = holders[0]
		listed = true
	}
	if !listed {
		return l.presenceOfUnlisted(ctx, name, id, fresh)
	}
	if d.State != directory.Living {
		return Presence{Gone: true}
	}
	return Presence{Silent: slices.DeleteFunc(d.MemberIDs(), l.answers)}
}

// aside returns NAME~UUID, with a shortened uuid, which selects one of several volumes of a name. See
// datadir.Entry.Aside.
func aside(name string, id record.VolumeID) string { return name + "~" + id.String()[:8] }

func isAside(name string) bool { return strings.Contains(name, "~") }

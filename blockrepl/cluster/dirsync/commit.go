package dirsync

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command that reads or changes the cluster's directory. Does: sends its request to the voters, which are
// all servers but doors (proxies), and waits for a majority (rule N2). Goes to: Serve on those servers.

// ErrOvertaken means that another command changed the same entry at the same time, and won.
var ErrOvertaken = errors.New("another command has just changed the same entry of the cluster's directory; look at the result, then try again")

// ErrStored wraps the error of a change that failed after this server had applied it and sent it to its peers. Such a
// change may still take effect.
var ErrStored error = storedError{}

type storedError struct{}

func (storedError) Error() string        { return "the change may still take effect" }
func (storedError) OutcomeUnknown() bool { return true }

// projectsKey asks for the list of projects. Every command sends it along, so that a server which
// has missed a change of the projects learns of it from the majority.
var projectsKey = []directory.Key{directory.ProjectsKey}

var errCannotSave = errors.New("cannot save the directory")

// CheckMajority returns a *directory.NoMajorityError unless a majority is linked.
func (d *Directory) CheckMajority() error {
	if e := directory.Majority(d.Voters(), func(id record.ServerID) bool { return d.Sees(id).Linked() }); e != nil {
		return e
	}
	return nil
}

// Commit stores entries on the disks of a majority; the other servers get them soon. It returns a
// *directory.NoMajorityError if too few answer, unless force is set, and ErrOvertaken if a later change has won. If no
// majority is linked, nothing is stored.
func (d *Directory) Commit(ctx context.Context, force bool, entries ...directory.Entry) error {
	return d.CommitNames(ctx, force, nil, entries...)
}

// CommitNames is like Commit for entries that give volumes their names. A server stores the entries only if it grants
// the claims (locks) on those names; otherwise the error is a *directory.TakenError. Other servers may have stored the
// entries even then.
func (d *Directory) CommitNames(ctx context.Context, force bool, claims []directory.Claim, entries ...directory.Entry) error {
	return d.commit(ctx, force, claims, nil, entries)
}

// commit is like CommitNames. Each server that stores the entries then returns its entries with the keys in learn.
func (d *Directory) commit(ctx context.Context, force bool, claims []directory.Claim, learn []directory.Key, entries []directory.Entry) error {
	if err := check(entries); err != nil {
		return err
	}
	if err := d.CheckMajority(); err != nil && !force {
		return err
	}
	q := &Request{Claims: claims, Entries: d.Metadata().WithOwners(entries), Durable: true, Keys: slices.Compact(slices.Concat(projectsKey, learn))}
	voters := d.Voters() // read first, because applying the entries may change the voters
	if taken := d.apply(d.opt.ID, q); taken != nil {
		return taken
	}
	err := d.askMajority(ctx, voters, q)
	d.mu.Lock()
	asked := map[record.ServerID]bool{}
	for _, id := range voters {
		asked[id] = err == nil
	}
	d.pushLocked(entries, asked)
	d.mu.Unlock()
	if few, ok := errors.AsType[*directory.NoMajorityError](err); ok {
		few.Stored = true
		if force {
			if err = d.Flush(ctx); err != nil {
				return fmt.Errorf("%w: %w", ErrStored, err)
			}
		}
	}
	if errors.Is(err, errCannotSave) {
		return fmt.Errorf("%w: %w", ErrStored, err)
	}
	if err != nil {
		return err
	}
	return d.checkOvertaken(entries)
}

// checkOvertaken returns ErrOvertaken if this server knows of a change that supersedes one of the entries.
func (d *Directory) checkOvertaken(entries []directory.Entry) error {
	for _, e := range entries {
		if _, overtaken := d.Metadata().Overtaker(e); overtaken {
			return ErrOvertaken
		}
	}
	return nil
}

// AsRefusal turns the error of a Commit into a refusal. It is for entries that only prepare a command, so that the
// command has had no effect even if some servers have stored them.
func AsRefusal(err error) error {
	if few, ok := errors.AsType[*directory.NoMajorityError](err); ok {
		few.Stored = false
		return few
	}
	if errors.Is(err, ErrStored) {
		return fault.Because(client.CauseUnavailable, errors.New("this server cannot save the cluster's directory; see its log"))
	}
	return err
}

// Refresh fetches the entries with the given keys, and those of the volumes with the given names, from half of the
// voters, and merges them. Half is enough to see every change that a majority has stored. It returns a
// *directory.NoMajorityError if fewer have answered; their entries are merged even so.
func (d *Directory) Refresh(ctx context.Context, keys []directory.Key, names ...string) error {
	return d.askMajority(ctx, d.Voters(), &Request{Keys: keys, Names: names})
}

// RefreshRemoved is like Refresh for the volumes that were removed under a name.
func (d *Directory) RefreshRemoved(ctx context.Context, name string) error {
	return d.askMajority(ctx, d.Voters(), &Request{Removed: name, Keys: projectsKey})
}

// Doubt returns nil if half of the voters answer and count toward a majority. Otherwise it returns an error, because
// this server's metadata may lack changes that a majority has stored. It asks each server once, and waits for at most
// half of the peer timeout.
func (d *Directory) Doubt(ctx context.Context) *directory.NoMajorityError {
	ctx, cancel := context.WithTimeout(ctx, d.opt.PeerTimeout/2)
	defer cancel()
	voters := d.Voters()
	counts := map[record.ServerID]bool{}
	var unmerged []record.ServerID
	doubt := func() *directory.NoMajorityError {
		few := directory.Majority(voters, func(id record.ServerID) bool { return counts[id] })
		if few == nil || 2*len(few.Missing) <= few.Voters {
			return nil
		}
		few.Unmerged = slices.SortedFunc(slices.Values(unmerged), record.ServerID.Compare)
		return few
	}
	for a := range d.poll(ctx, voters, &Request{}) {
		if a.Err == nil && !a.Answer.Counts {
			unmerged = append(unmerged, a.From)
		}
		counts[a.From] = a.Err == nil && a.Answer.Counts
		if doubt() == nil {
			break
		}
	}
	return doubt()
}

// Claim locks a volume's name on a majority of the servers while a command prepares the volume's entry, for at most
// directory.ClaimKept. The claim ends when release is called, when the entry is stored, or when this server's links
// break. Errors are those of CommitNames.
func (d *Directory) Claim(ctx context.Context, force bool, c directory.Claim) (release func(), err error) {
	if err := d.CheckMajority(); err != nil && !force {
		return nil, err
	}
	q := &Request{Claims: []directory.Claim{c}, Lasting: true, Keys: projectsKey}
	voters := d.Voters()
	if taken := d.apply(d.opt.ID, q); taken != nil {
		return nil, taken
	}
	release = func() {
		q := &Request{Release: q.Claims}
		d.apply(d.opt.ID, q)
		d.collect(context.WithoutCancel(ctx), voters, q) // a server that misses the release lets the claim expire
	}
	err = d.askMajority(ctx, voters, q)
	if _, few := errors.AsType[*directory.NoMajorityError](err); err != nil && !(few && force) {
		release()
		return nil, err
	}
	return release, nil
}

// ClaimRetirement is like Claim, but keeps server id from joining any volume while it is being retired. Afterwards this
// server's metadata has every volume of which a majority knows id to be a member.
func (d *Directory) ClaimRetirement(ctx context.Context, force bool, id record.ServerID) (release func(), err error) {
	var token record.VolumeID
	binary.LittleEndian.PutUint64(token[:], d.opt.Rand())
	return d.Claim(ctx, force, directory.Retirement(id, token))
}

// Admit keeps server id from being retired while this server, a volume's master, makes id a member. It asks no other
// server, because a volume must heal without the cluster's majority; instead a retirement asks all servers. The error
// is a *directory.TakenError.
func (d *Directory) Admit(volume record.VolumeID, id record.ServerID) (release func(), err error) {
	claims := []directory.Claim{directory.Admission(volume, id)}
	if taken := d.apply(d.opt.ID, &Request{Claims: claims, Lasting: true}); taken != nil {
		return nil, taken
	}
	return func() { d.apply(d.opt.ID, &Request{Release: claims}) }, nil
}

// CheckStays returns a *directory.TakenError if this server knows that id is retired, or is being retired.
func (d *Directory) CheckStays(id record.ServerID) error {
	if taken := d.apply(d.opt.ID, &Request{Claims: []directory.Claim{directory.Admission(record.VolumeID{}, id)}}); taken != nil {
		return taken
	}
	return nil
}

// StoreAt stores entries on the disks of those servers that are linked, and returns the ones that have them.
func (d *Directory) StoreAt(ctx context.Context, servers []record.ServerID, entries ...directory.Entry) []record.ServerID {
	return slices.Collect(maps.Keys(d.collect(ctx, servers, &Request{Entries: d.Metadata().WithOwners(entries), Durable: true})))
}

// collect sends q to the linked servers, and returns the answers that arrive within the peer timeout.
func (d *Directory) collect(ctx context.Context, servers []record.ServerID, q *Request) map[record.ServerID]Reply {
	ctx, cancel := context.WithTimeout(ctx, d.opt.PeerTimeout)
	defer cancel()
	return relay.Replies[Reply](slices.Collect(d.poll(ctx, servers, q))).Answers()
}

// Tell sends directory entries to those of the servers that are linked. Unlike StoreAt, it does not wait until they
// have the entries on disk.
func (d *Directory) Tell(ctx context.Context, servers []record.ServerID, entries ...directory.Entry) {
	d.collect(ctx, servers, &Request{Entries: entries, Urgent: true})
}

// askMajority sends q to the voters, and returns as soon as a majority has agreed. It repeats the request to voters
// that do not count yet because they are still fetching the directory, as after a start. Half of the voters are enough
// for a request that only reads. A lasting claim waits a little for the remaining voters, because any one of them may
// veto it.
func (d *Directory) askMajority(parent context.Context, voters []record.ServerID, q *Request) error {
	ctx, cancel := context.WithTimeout(parent, answerTimeouts*d.opt.PeerTimeout)
	defer cancel()
	agreed := map[record.ServerID]bool{}
	unmerged := map[record.ServerID]bool{}
	agrees := func(id record.ServerID) bool { return agreed[id] }
	lacking := func() int {
		few := directory.Majority(voters, agrees)
		switch {
		case few == nil:
			return 0
		case len(q.Claims)+len(q.Entries) == 0 && len(voters)%2 == 0:
			return few.Lacking() - 1
		}
		return few.Lacking()
	}
	var grace *time.Timer
	var taken, own error
	for pause, ask := time.Millisecond, slices.Clone(voters); ; pause = backoff.Between(time.Millisecond, d.opt.PeerTimeout/4).Next(pause) {
		var again []record.ServerID
		for a := range d.poll(ctx, ask, q) {
			switch {
			case a.Err != nil && a.From == d.opt.ID:
				own = a.Err
			case a.Err != nil:
			case a.Answer.Door:
				voters = slices.DeleteFunc(slices.Clone(voters), func(id record.ServerID) bool { return id == a.From })
			case a.Answer.Taken != nil && a.Answer.Taken.IsVeto():
				return a.Answer.Taken
			case a.Answer.Taken != nil:
				taken = a.Answer.Taken
			case a.Answer.Counts:
				agreed[a.From] = true
			default:
				again = append(again, a.From)
				unmerged[a.From] = true
			}
			if lacking() == 0 && !q.Lasting {
				return nil
			} else if lacking() == 0 && grace == nil {
				grace = time.AfterFunc(d.opt.PeerTimeout/8, cancel)
				defer grace.Stop()
			}
		}
		few := directory.Majority(voters, agrees)
		ask = again
		switch {
		case lacking() == 0:
			return nil
		case taken != nil:
			return taken
		case len(again) >= lacking() && clock.Sleep(ctx, pause):
		case parent.Err() != nil:
			return parent.Err()
		case own != nil && few.Lacking() == 1:
			return fmt.Errorf("server %s %w: %w", d.opt.ID, errCannotSave, own)
		default:
			few.Unmerged = slices.DeleteFunc(slices.Clone(few.Missing), func(id record.ServerID) bool { return !unmerged[id] })
			return few
		}
	}
}

// poll sends q to those of the servers that are linked, this one included, and yields their answers until ctx
// ends. The requests continue if the caller stops early, so that every server gets a change.
func (d *Directory) poll(ctx context.Context, servers []record.ServerID, q *Request) iter.Seq[relay.Reply[Reply]] {
	servers = slices.DeleteFunc(slices.Clone(servers), func(id record.ServerID) bool { return !d.Sees(id).Linked() })
	return relay.Gather(ctx, d.opt.Jobs.Go, servers, func(ctx context.Context, to record.ServerID) (Reply, error) { return d.ask(ctx, to, q) })
}

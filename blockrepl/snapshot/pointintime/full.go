package pointintime

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands that take, release and remove snapshots. Does: refuses a new snapshot on a disk that is nearly
// full, and gets a release or a removal to the copies on such disks. Goes to: package snapshot on those servers.

// CheckNew returns an error if a further snapshot might take the name of an unlisted one, or a copy in sync has no space
// left for its old contents. A schedule does not ask, because it frees the space of a snapshot for each that it takes.
func (t *Service) CheckNew(list client.VolumeSnapshots) error {
	if t.o.Store != nil && t.o.Store.ListUnknown() {
		return fault.Because(client.CauseUnavailable, finding.Errorf("cannot know yet which snapshots %s has; see: %v", list.Volume, finding.Run("status", list.Volume)))
	}
	inSync := roster.Strings(roster.IDs(t.v.State().Roster.InSync))
	full := slices.DeleteFunc(FullServers(list), func(id string) bool { return !slices.Contains(inSync, id) })
	if len(full) == 0 {
		return nil
	}
	return fault.Because(client.CauseNoSpace, finding.Errorf("the disk of volume %s is nearly full on %s, and a snapshot would make writes wait sooner; see what takes the space: %v",
		list.Volume, strings.Join(full, ", "), finding.Run("disk list")))
}

// FullServers returns the servers whose disks have no space left for the old contents of a volume with this list.
func FullServers(list client.VolumeSnapshots) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(list.RoomBytes)), func(id string) bool { return list.RoomBytes[id] > 0 })
}

// Freeing is a release or a removal of a snapshot whose record the master was asked to commit.
type Freeing struct {
	Name string     `json:"name"`
	Seq  record.Seq `json:"seq"` // Seq and Time identify the snapshot
	Time time.Time  `json:"time"`
	// AsOf is that of the record's precondition. No other record changes the snapshot between AsOf and that record.
	AsOf       record.Seq `json:"as_of"`
	Remove     bool       `json:"remove,omitempty"` // else release
	UnlessHeld bool       `json:"unless_held,omitempty"`
}

// FreeRoute has a copy carry out a Freeing.
var FreeRoute = relay.Route[Freeing, relay.None]{Path: "/peer/volumes/{name}/free-snapshot"}

// FreeOnFullCopies carries out f on the full copies in list, unless outcome, the result of committing its record, is a
// refusal. Such a copy may never get the record, because it cannot store the writes that come before it. A copy that
// does not answer keeps listing the snapshot, so the command can be repeated.
func (t *Service) FreeOnFullCopies(ctx context.Context, list client.VolumeSnapshots, f Freeing, outcome error) {
	if outcome != nil && !errors.Is(outcome, replica.ErrUnknown) {
		return
	}
	full := FullServers(list)
	copies := slices.DeleteFunc(t.v.State().Roster.MemberIDs(), func(id record.ServerID) bool { return !slices.Contains(full, id.String()) })
	FreeRoute.On(t.v.Name(), t.v.UUID()).Within(snapshotsWait).All(context.WithoutCancel(ctx), t.o.Relay, copies, f)
}

// ServeFree carries out f ahead of its record. Applying that record later changes nothing.
func (t *Service) ServeFree(_ context.Context, f Freeing) (none relay.None, err error) {
	meant := snapshot.Snapshot{Name: f.Name, Seq: f.Seq, Time: f.Time.UnixNano()}
	switch {
	case !slices.ContainsFunc(t.Snapshots(), meant.Same):
		return none, nil
	case !f.Remove:
		return none, t.o.Store.SetHold(f.Name, false, false, f.AsOf+1)
	case f.UnlessHeld:
		return none, t.o.Store.RemoveUnlessHeld(f.Name, f.AsOf+1)
	}
	return none, t.o.Store.Remove(f.Name, f.AsOf+1)
}

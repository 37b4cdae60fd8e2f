package volume

import (
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's loop, the only writer once the volume runs. Does: holds what other goroutines need
// to know without asking the loop. Goes to: connections, links and background work.

// State is a volume on this server, as of the loop's last round.
type State struct {
	Roster      roster.Roster  // the membership, which is in force if Serving; zero before the volume's creation
	Accepted    *roster.Roster // the newest roster that this server has accepted; read-only
	Epoch       record.Epoch   // that this server leads or follows
	Committed   record.Seq     // the highest record number that this server knows to be committed
	Size        int64          // in bytes
	SectionName string         // the name in the [[volume]] section of the configuration that created the volume, or ""

	Leads   bool // this server appears to be the master
	Serving bool // this server leads, has begun to serve, and has not failed
	Leased  bool // Serving, and no other master can exist now. The lease of an unused volume lapses; see RenewLease

	Witness    bool // the volume was opened without an image
	HasCopy    bool // clients may open it here; witnesses and removed members have no copy
	Serves     bool // this server has a copy, which has neither failed nor stopped
	Consistent bool // the image holds exactly the content after some record
	// ExcludedForDisk means that the other servers continue without this one, because its disk is full or hangs. It then
	// serves only stale reads.
	ExcludedForDisk bool
}

// State returns the volume's state without blocking, even if the loop hangs. A round that ends meanwhile may show in
// only some of the fields, but the roster is never older than the lease. Status is exact, and has more.
func (v *Volume) State() State {
	p := &v.published
	leased := v.host.Clock() < replica.Time(p.lease.Load()) // read before the roster, so that the roster is at least as new
	now := p.standing.Load()
	failed := v.fault.reason.Load() != nil
	st := State{
		Roster: now.Roster, Accepted: p.roster.Load(), Epoch: *p.epoch.Load(), Committed: p.committed(), Size: p.size.Load(),
		Serving: now.Serving && !failed,
		Witness: v.witness, HasCopy: p.hasCopy.Load(), Consistent: p.consistent.Load(), ExcludedForDisk: p.excludedForDisk.Load(),
	}
	st.Leads = st.Epoch.Server == v.host.ID
	st.Leased = st.Serving && leased
	st.Serves = st.HasCopy && !failed && !clock.IsClosed(v.loopDone)
	if v.opt.FromSection || v.opt.UUID.IsZero() {
		st.SectionName = v.names.Load().first
	}
	return st
}

// published is a copy of the state machine's state that other goroutines may read. The loop updates it before it
// executes a round's effects, so it reflects a commit before any client or peer learns of it.
type published struct {
	commit          atomic.Uint64
	floor           atomic.Uint64
	lease           atomic.Int64 // replica.Time; 0: none
	size            atomic.Int64
	mixedSeq        atomic.Uint64 // the record number up to which a resync leaves the image inconsistent; see Replica.Mixed
	consistent      atomic.Bool   // the image is the state after some record, so stale=ok may read it
	hasCopy         atomic.Bool   // this server has a copy to export
	excludedForDisk atomic.Bool   // the others continue without this server, because its disk is full or hangs
	alone           atomic.Bool   // no other server could serve a read
	failed          atomic.Bool   // the state machine is out of service for good
	split           atomic.Bool   // this server knows of a split brain
	hasAsync        atomic.Bool   // the volume has an asynchronous copy
	wasQuiescent    atomic.Bool   // quiescence, not a failure, may be why the master has no lease
	read            atomic.Bool   // a client has read under the lease; the loop resets it
	epoch           atomic.Pointer[record.Epoch]
	vow             atomic.Pointer[record.Epoch]     // this server's promise not to be promoted before it rejoins; sent to peers at a graceful stop
	rollback        atomic.Pointer[writers.Rollback] // the pending rollback, or nil
	keepsOut        atomic.Bool                      // new clients are refused, because a rollback is about to begin
	standby         atomic.Pointer[writers.Standby]
	fills           atomic.Pointer[writers.Fills]
	breaks          atomic.Pointer[writers.Breaks]
	roster          atomic.Pointer[roster.Roster]
	neededPeers     atomic.Pointer[neededPeers]
	standing        atomic.Pointer[standing]

	// uuid and epochs are updated with the journal batch that stores them, and not by update.
	uuid   atomic.Pointer[record.VolumeID] // nil until the volume is created
	epochs atomic.Pointer[[]wire.EpochStart]
}

// standing is the part of a volume's published state whose changes the cluster's directory must learn of.
type standing struct {
	Roster  roster.Roster
	Size    int64
	Serving bool
}

// update copies the state machine's state into p. The order of the stores matters, because readers take no lock.
func (p *published) update(rep *replica.Replica) {
	// Store the epoch first. A link's sender reads the commit number and then the epoch, so if it sees the old epoch,
	// its commit number belongs to that epoch.
	if e := rep.Epoch(); p.epoch.Load() == nil || *p.epoch.Load() != e {
		p.epoch.Store(new(e))
	}
	if old := p.breaks.Load(); old == nil || old.Last() != rep.Breaks().Last() {
		p.breaks.Store(new(rep.Breaks()))
	}
	p.fills.Store(rep.Fills()) // before the commit number, so that the breaks and the fills cover every committed record
	// Store the commit number before the lease, because a reader that sees the old lease and the new number merely
	// waits.
	p.commit.Store(uint64(rep.Commit()))
	p.lease.Store(int64(rep.Lease()))
	p.floor.Store(uint64(rep.Floor()))
	if e := rep.Vow(); p.vow.Load() == nil || *p.vow.Load() != e {
		p.vow.Store(new(e))
	}
	if r, old := rep.Roster(), p.roster.Load(); old == nil || old.Epoch != r.Epoch || old.Number != r.Number {
		p.roster.Store(new(*r))
	}
	p.consistent.Store(rep.StaleReadable())
	p.alone.Store(rep.Alone())
	p.wasQuiescent.Store(rep.WasQuiescent())
	p.failed.Store(rep.HasFailed())
	p.split.Store(rep.Split())
	p.hasAsync.Store(rep.HasAsync())
	p.excludedForDisk.Store(rep.ExcludedForDisk())
	p.hasCopy.Store(rep.HasCopy())
	p.size.Store(rep.Size())
	p.rollback.Store(rep.Rollback())
	p.keepsOut.Store(rep.KeepsOut())     // store this after p.rollback, so that one of the two keeps new clients out at every instant
	p.standby.Store(rep.StoredStandby()) // store this after p.rollback, because one record may both activate a standby and begin a rollback
	p.mixedSeq.Store(uint64(rep.Mixed()))
}

// updateStanding copies the state machine's roster, size and serving flag, and reports whether any has changed. It must
// precede update, so that no reader sees a lease with an earlier roster.
func (p *published) updateStanding(rep *replica.Replica) bool {
	r, serving := rep.Standing()
	if st := p.standing.Load(); st != nil && st.Roster.Compare(r) == 0 && st.Serving == serving && st.Size == rep.Size() {
		return false
	}
	p.standing.Store(&standing{Roster: *r, Serving: serving, Size: rep.Size()})
	return true
}

func (p *published) committed() record.Seq { return record.Seq(p.commit.Load()) }

// hasLease reports whether this server is a serving master. The lease may have expired.
func (p *published) hasLease() bool { return p.lease.Load() != 0 }

// neededPeers is the set of servers whose links a volume needs. The volume sends its status on every new link to one of
// them.
type neededPeers struct {
	ids []record.ServerID
	all bool
}

// updateNeededPeers copies the state machine's set of needed peers, and reports whether it has changed.
func (p *published) updateNeededPeers(rep *replica.Replica) bool {
	var scratch [2 * replica.MembersMax]record.ServerID
	ids, all := rep.NeededPeers(scratch[:0])
	if c := p.neededPeers.Load(); c != nil && c.all == all && slices.Equal(c.ids, ids) {
		return false
	}
	p.neededPeers.Store(&neededPeers{append([]record.ServerID(nil), ids...), all})
	return true
}

// activity counts the writes to a volume, through any server.
type activity struct {
	writtenBytes atomic.Int64 // since the volume was opened
	usedUntil    atomic.Int64 // replica.Time: usedFor after the last write
	catchUp      *pacer.CatchUp
}

// wrote adds the bytes of the records in a journal batch that change the image to the counters.
func (a *activity) wrote(now replica.Time, recs []*record.Record) {
	var n int64
	for _, r := range recs {
		if r.Kind.ChangesImage() {
			n += int64(len(r.Raw))
		}
	}
	if n > 0 {
		a.catchUp.Wrote(n)
		a.writtenBytes.Add(n)
		a.usedUntil.Store(int64(now.Add(usedFor)))
	}
}

func (a *activity) wroteLately(now replica.Time) bool { return int64(now) < a.usedUntil.Load() }

package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/memory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/reads"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Replica is one volume on one server. It is not safe for concurrent use.
//
// The invariants on its fields hold between Steps; CheckInvariants asserts them.
type Replica struct {
	cfg Config
	// now is the time of the latest Step or Status. It never falls.
	// Invariant: no field that records when something happened, here or in a peer or role, is later.
	now  Time
	wall int64 // ns since 1970, stamped on the server's own records
	out  *Effects

	hard saved.Hard
	// stable is the last fsynced version of hard, which is safe to reveal to peers.
	// Invariant: neither its promise nor its roster is newer than that of hard.
	stable *saved.Hard

	// first is the number of the oldest record in the journal.
	// Invariant: 1 <= first <= last.Seq+1.
	// Invariant: first <= hard.Checkpoint+1 on a master and on a trusted, joined slave.
	first record.Seq
	last  record.Pos // the journal's end, including records not yet durable
	// durable is the number of the last record fsynced here. It is 0 while a reset of the journal is in flight.
	// Invariant: durable <= last.Seq, and sums holds that record's checksum.
	durable record.Seq
	// commit is the highest number known to be committed. On a slave it may exceed last.Seq. It falls only when
	// an epoch begins or is joined.
	// Invariant: applyTo <= commit.
	commit record.Seq
	// applyTo is the number of the last record that the shell was told to write to the image (Effects.Apply).
	// Invariant: applyTo <= max(durable, first-1) on a master and on a trusted, joined slave.
	applyTo record.Seq
	// applied is the number of the last record that the image holds.
	// Invariant: hard.Checkpoint <= applied <= applyTo.
	applied record.Seq

	sums       tail.Sums
	freeBytes  int64
	imageSpace wire.ImageSpace
	disk       wire.Disk // as last announced to peers

	// failure is why this server has failed, or "".
	// Invariant: if it is set, master and candidate are nil.
	failure string
	// failedImage is set on a witness whose image, from its time as a copy, has failed.
	failedImage *failedImage
	// distrustReason says why this server's data cannot be trusted, such as lost records, or is "".
	// Invariant: it is "" on a master.
	distrustReason string
	// imageMismatch is set if this server is distrusted only because its image is not the expected one
	// (saved.Start.ImageMismatch). That distrust is not persisted.
	// Invariant: it implies distrustReason != "".
	imageMismatch bool
	// imageDiffers: this image is known to differ from a peer's. Either may be correct, so this only makes the
	// server the last choice in a takeover.
	imageDiffers bool
	// imageRepaired: this image is right, but its disk has damaged it lately, so the server leads only if no other does.
	imageRepaired bool
	imageHangs    bool // see ImageHung
	// carried and spared are the shell's latest reports about which servers have the snapshots (snapshots.go).
	carried   Carried
	spared    Spare
	hole      record.Seq // a record that can never be applied here; 0: none
	startedAt Time
	// initializing is set while `volume init` writes the volume's initial content to the image. refusedEpoch is the
	// epoch of any master's Join that this server has refused meanwhile.
	initializing bool
	askedAsCopy  bool // a master asked this server, which opened no image, to follow it
	refusedEpoch record.Epoch
	// promisedAt is when this server last promised another candidate's epoch.
	promisedAt Time

	// Invariant: at most one of master != nil, candidate != nil and slave.joined holds.
	master    *master    // nil in other roles
	candidate *candidate // nil in other roles
	slave     slave      // used while master and candidate are nil
	poll      poll       // a promotion under consideration, in any role
	lease     lease      // granted to the master, as a slave

	// peers holds every other member.
	// Invariant: it ascends by ID, and lacks this server.
	peers []*peer
	// nonMembers are open links to servers not known to be members. A newer roster may name a server that our
	// configuration lacks.
	// Invariant: no server appears twice.
	nonMembers []nonMember
	awaited    []record.ServerID // the servers that may already have the volume; see Await

	// storeID is the ID of the newest Store (journal batch).
	storeID uint64
	// storing lists the Stores in flight.
	// Invariant: their IDs are consecutive and end at storeID, and no seq exceeds last.Seq.
	storing  []storing
	syncedAt Time // when a Store last completed, or storing became non-empty
	// hungSince is when the journal that all volumes share last responded, if a Hung event has reported that it hangs.
	// Otherwise it is 0.
	hungSince Time
	// batch holds the records numbered or received in this Step that are not yet in a Store.
	// Invariant: it is empty between Steps.
	batch []*record.Record

	// clientMaps lists the clients that may write.
	clientMaps writers.ClientMaps

	// attachments groups the connections of this server's clients. The fields after it hold the changes of those
	// clients, and on the master also those of the slaves' clients.
	//
	// Invariant: of the attachments with one identity, token and route, at most one has not ended.
	attachments []*attachment
	// pending holds the changes that wait for a master, or for a number.
	// Invariant: none has a number, and a slave or candidate holds only its own.
	// Invariant: no Op.link exceeds slave.link.
	pending  []*Op
	underWay map[opKey]*Op // forwarded or numbered here, and not completed
	// numbered lists the operations of underWay that have a number.
	// Invariant: the numbers ascend, and lie in (applied, last.Seq].
	// Invariant: underWay holds each of them under its key.
	numbered []*Op
	lastID   uint64 // the last value that newID returned
	commands []*Op  // the operations of underWay that belong to commands, oldest first
	confirms []confirm

	reads      reads.Queue
	linger     linger
	redo       redo
	resync     resync
	takeover   takeover
	quiescence quiescence
	maxEpoch   record.Epoch // the highest epoch in any peer's roster or promise
	// givenUp lists the in-sync servers that the operator allows the next epoch to begin without.
	givenUp []record.ServerID

	lookups       []lookup
	counters      map[string]uint64
	memory        memory.List
	splitBy       record.ServerID
	splitPolledAt Time // when the other side of a split brain was last queried
	// rejectedClients lists, for status, the clients rejected because they wrote on the other side of a split brain.
	// Invariant: there are at most rejectedClientsMax.
	rejectedClients []string
	losers          losers
	seenHandshake   seenHandshake
	stopID          uint64          // the Stop command to be answered; 0: none
	departure       departure       // a Stop that waits for this server's exclusion
	vowCommand      uint64          // a Stop that waits for the vow to be durable
	steppedAt       Time            // time of the last Step
	successor       record.ServerID // asked to take over for the Stop in stopID. Invariant: it is another server while stopID is set.
	keptBytes       tail.Bytes      // the sizes of the records in the journal
	plainBytes      tail.Bytes      // uncompressed bytes that records write to the image
}

// New returns the replica of a server that has just started.
func New(cfg Config, was saved.Start, now Time) *Replica {
	if cfg.Say == nil {
		cfg.Say = health.Reason.String
	}
	r := &Replica{
		cfg: cfg, now: now, startedAt: now, awaited: cfg.Await,
		hard: was.Hard, stable: &was.Hard, first: max(was.First, 1), last: was.Last, durable: was.Last.Seq,
		freeBytes: was.Free, imageSpace: was.Image, distrustReason: was.DistrustReason,
		sums: tail.NewSums(was.Last, was.Sums), memory: memory.List{Servers: was.Memory},
		counters: map[string]uint64{}, underWay: map[opKey]*Op{}, lastID: cfg.OpBase,
	}
	if m := r.hard.Resync; m != nil && m.Target == 0 {
		again := *m
		r.hard.Resync = &again
		again.Restart()
		again.Known = m.Known.After(m.Offset)
		if again.Known != nil {
			again.Known.Reopened = true
		}
	}
	r.commit, r.applied, r.applyTo = r.hard.Checkpoint, r.hard.Checkpoint, r.hard.Checkpoint
	if was.ClientMap.AsOf == 0 && was.ClientMap.Size == 0 {
		was.ClientMap.Size = r.initialSize()
	}
	r.clientMaps.Begin(was.ClientMap)
	for _, rec := range was.Marks {
		c, _ := writers.ChangeOf(rec)
		r.changeClientMap(c)
	}
	if r.cfg.EpochsKept == 0 {
		r.cfg.EpochsKept = epochsKeep
	}
	if r.distrustReason == "" {
		r.distrustReason = cfg.Say(r.hard.Lost(cfg.Self, was.Last.Seq))
	}
	if cfg.Imageless && r.blank() && r.hard.Life == 0 && r.hard.DistrustReason != "" {
		// Releases up to 0.5.0 saved this distrust without a new incarnation, so treat it as new.
		r.distrustReason, r.hard.DistrustReason = r.hard.DistrustReason, ""
	}
	if r.distrustReason != "" && r.hard.DistrustReason == "" {
		r.newIncarnation()
	}
	if r.distrustReason == "" {
		r.distrustReason = r.hard.DistrustReason
	}
	if r.distrustReason == "" {
		r.distrustReason, r.imageMismatch = was.ImageMismatch, was.ImageMismatch != ""
	}
	r.takeover.hasLed(now)
	r.lease.until = now.Add(max(cfg.PeerTimeout, r.hard.Lease)) // the previous run may have granted a lease this long
	r.promisedAt = now
	r.setPeers(r.members())
	r.redo = redo{pending: !r.blank(), journalEnd: was.Last.Seq}
	r.keptBytes.Reset(r.first - 1)
	r.keptBytes.Found(r.last.Seq, was.Bytes)
	r.plainBytes.Reset(r.last.Seq) // records above the checkpoint are applied before this server serves
	return r
}

// SetWall sets the wall-clock time for the records that this server creates.
func (r *Replica) SetWall(ns int64) { r.wall = ns }

// role returns this server's current role.
func (r *Replica) role() wire.Role {
	switch {
	case r.failure != "":
		return wire.RoleFailed
	case r.master != nil:
		return wire.RoleMaster
	case r.candidate != nil:
		return wire.RoleCandidate
	}
	return wire.RoleSlave
}

// trust clears the distrust of this server, because its data is being replaced or the operator accepts it.
func (r *Replica) trust() {
	r.distrustReason = ""
	r.hard.DistrustReason = ""
	r.imageMismatch = false
}

// HasWrongImage reports whether this server is distrusted only until the right image is back.
func (r *Replica) HasWrongImage() bool { return r.imageMismatch }

// blank reports whether this server has never seen the volume.
func (r *Replica) blank() bool { return r.hard.State.Epoch.IsZero() }

// members returns the roster's members, or the configured ones on a blank server.
func (r *Replica) members() []roster.Member {
	if !r.blank() {
		return r.hard.State.Members
	}
	return r.cfg.Create.Members
}

func (r *Replica) initialSize() int64 {
	if !r.blank() {
		return r.hard.State.Size
	}
	return r.cfg.Create.Size
}

// epoch returns the epoch that this server leads or follows.
func (r *Replica) epoch() record.Epoch { return r.hard.Following }

func (r *Replica) count(what string, n int) { r.counters[what] += uint64(n) }

package replica

import "time"

// The state machine's limits, each with the behavior when it is reached.
const (
	// liveLag is how many records a slave may lack and still count as Live and be admitted to the in-sync set. Writes
	// then wait for the slave, so it must be close behind.
	liveLag = 8192
	// liveLagBytes is how many bytes of records a slave may lack and still count as Live. It must exceed tailMax, or a
	// busy client could keep a slave out of sync forever.
	liveLagBytes = tailMax + 32<<20
	// tailMax is how many bytes of records may be numbered and not committed;
	// further changes wait.
	tailMax = 64 << 20
	// applyLagRecords and applyLagBytes (uncompressed) bound the writes that a master has completed but not
	// applied, since reads wait for those. Beyond them, completions wait too.
	applyLagRecords = 1024
	applyLagBytes   = 8 << 20
	// SpaceReserve is the space that the master leaves free on every in-sync server, in
	// bytes: for metadata, other volumes and records already under way.
	SpaceReserve = 16 << 20
	// spaceLow is the spare space of an in-sync server, in bytes, below which records kept for out-of-sync
	// servers are dropped. spaceAgain is the space that a server needs to take over, or to return after it was
	// excluded for being full. The margin prevents flapping.
	spaceLow   = 8 * SpaceReserve
	spaceAgain = 4 * SpaceReserve
	// spaceLowJoined replaces spaceLow for the records of a server that is catching up. It must lie above
	// reclaim.Disk.Scarce, where removed volumes are deleted, because a resync can replace the records.
	spaceLowJoined = 7 * SpaceReserve
	// smallRecordsMax bounds the uncommitted trims and attach records that may bypass changes waiting for space.
	smallRecordsMax = 1024
	// forwardBytesMax and forwardRecordsMax bound the changes that a slave sends to the master in one Forward frame.
	// The remaining changes go into further frames.
	forwardBytesMax   = 1 << 20
	forwardRecordsMax = 256
	// pendingMax bounds the changes that wait for a number. A link that forwards more is closed, and its
	// slave retries them.
	pendingMax = 1 << 20
	// EpochsMax bounds the epoch list so that the saved state fits in one journal value. At the limit no
	// mastership begins, and a peer that claims more entries is rejected. The list is pruned whenever all
	// members are in sync, so only a very long absence reaches the limit.
	EpochsMax = 4352
	// epochsReserve is how many entries at the end of the epoch list only the operator's promotions may use.
	epochsReserve = 256
	// epochsKeep is Config.EpochsKept when unset.
	epochsKeep = 64
)

// After a start, creation waits for unreachable servers of Config.Outside, which may hold the volume. It
// waits for outsideWait or outsideTimeouts*peer_timeout, whichever is shorter.
const (
	outsideWait     = 10 * time.Second
	outsideTimeouts = 5
)

// refetchTimeouts: a failed fetch of the damaged records needed to match a peer's journal is retried after
// refetchTimeouts*peer_timeout.
const refetchTimeouts = 4

// FreezeMax bounds a Freeze. After it the master numbers changes again, and refuses the snapshot.
const FreezeMax = time.Second

// trimStep is the minimum number of records that a regular trim deletes from the journal.
const trimStep = 64

// trimStepBytes makes a trim of fewer than trimStep records due, once they have this many bytes. Otherwise large
// records would occupy more payload files than the journal keeps for reuse.
const trimStepBytes = 16 << 20

// leaseParts is the length of a lease in eighths of PeerTimeout. The successor of a killed master must wait
// for the lease it granted to expire.
const leaseParts = 3

// leaseMargin: the master shortens each lease by 1/leaseMargin to allow for clock drift.
const leaseMargin = 16

const (
	// beatIntervalMin is the minimum heartbeat interval when a slave grants shorter leases than we would. If its
	// leases are shorter still, reads wait for the next heartbeat.
	beatIntervalMin = 25 * time.Millisecond
	// commitDelayMin is how long the master may delay an urgent commit number, in the hope that a frame of records will
	// carry it to the slave.
	commitDelayMin = time.Millisecond
	// lingerRecords and lingerBytes (uncompressed) bound the committed writes that may gather before they are applied
	// to the image, and so bound the wait of the first read. After a read, writes are applied at once for lingerPause.
	lingerRecords = 256
	lingerBytes   = 1 << 20
	lingerPause   = 5 * time.Second
	// gatherFor and gatherBytes bound how long, and how many bytes of, records are held back to form one frame for an
	// asynchronous copy. They are batched because every frame costs the clients some throughput.
	gatherFor   = 10 * time.Millisecond
	gatherBytes = 256 << 10
	// requestAgain is how long a slave waits before it requests the same gap again.
	requestAgain = 100 * time.Millisecond
	// readIndexRetry is how long a slave waits for the commit number that it requested for its queued reads, before it asks
	// the master again.
	readIndexRetry = 500 * time.Millisecond
)

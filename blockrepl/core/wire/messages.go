package wire

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Message is a pointer to one of the structs in this file. Each travels in one frame, tagged with its volume.
type Message interface{ messageType() Type }

// State is the agreed state of a volume: its roster and the properties fixed at creation. The zero value
// means that the volume is unknown.
type State struct {
	roster.Roster
	UUID   record.VolumeID
	Name   string
	Size   int64 // the volume's size at its creation, in bytes
	Shared bool
}

// EpochStart is one entry of the epoch list: it says where an epoch (one mastership) begins in the journal. Package
// replica prunes old entries.
type EpochStart struct {
	Epoch record.Epoch
	First record.Pos // the position of the record that begins the epoch
	// Forced means that the operator forced the server to lead alone; Loss, that the operator also accepted
	// losing committed writes.
	Forced, Loss bool
}

// Memory is what one server remembers of a peer: the highest durable position that the peer acknowledged or announced,
// and in which epoch. It reveals a peer that returns with less data.
type Memory struct {
	Server      record.ServerID
	Incarnation record.Incarnation
	Epoch       record.Epoch
	Durable     record.Pos // for a witness this holds a roster number instead; see Accepted
}

// Accepted returns the number of the last roster that a witness accepted. A witness has no journal, so its
// position is 0 and the unused sum carries this number.
func (m *Memory) Accepted() uint64 {
	if m.Durable.Seq > 0 {
		return 0
	}
	return m.Durable.Sum
}

// Role is a server's role for a volume.
type Role uint8

// The roles. Zero is invalid.
const (
	RoleSlave     Role = 1
	RoleCandidate Role = 2
	RoleMaster    Role = 3
	RoleFailed    Role = 4 // the server's disk or journal has failed, so it acknowledges nothing
)

// StatusMessage describes a server's copy of a volume. It is the first message on a link and is sent again after
// relevant changes.
type StatusMessage struct {
	Name        string
	UUID        record.VolumeID // zero if the sender is blank: it has never had the volume
	Incarnation record.Incarnation
	State       State
	Promised    record.Epoch
	Following   record.Epoch // the epoch (mastership) in which the journal's newest records were written
	Epochs      []EpochStart
	Last        record.Pos
	First       record.Seq // the oldest record that the journal keeps; Last+1 if it keeps none
	Checkpoint  record.Seq
	Applied     record.Seq
	Committed   record.Seq
	Role        Role
	Resyncing   bool
	Distrusted  bool // the sender's high-water mark shows that it has lost records
	SplitBrain  bool
	Size        int64 // the size in the sender's configuration, in bytes; used to create the volume
	Memory      []Memory
	Free        int64 // bytes of journal space that the sender can still use for new records
	// Servers lists the configured servers, the volume's creator first. It is used for creation.
	Servers []record.ServerID
}

// Prepare is a candidate's request for a vote: the receiver is to promise that it will accept nothing from an epoch
// older than Epoch.
type Prepare struct {
	Epoch record.Epoch
	State State // the newest state that the candidate knows
}

// Promise answers Prepare, after the promise is durable.
type Promise struct {
	Epoch    record.Epoch
	OK       bool
	Reason   string // when refused
	Greeting StatusMessage
}

// Join makes a slave follow an epoch from the position where the journals agree. The slave quarantines its
// records above Match.
type Join struct {
	Epoch  record.Epoch
	State  State
	Epochs []EpochStart
	Match  record.Pos // last common record; the stream starts after it
	Resync bool       // the slave must drop its journal, restart it after Match, and copy the image
	// Last is the master's last record number. A write forwarded over an older link is numbered at or below Last, or
	// never (rule M8).
	Last   record.Seq
	Commit record.Seq
	// Table is set only with Resync. It holds the client map (the attachments and the volume's size) as of Match,
	// encoded by package replica.
	Table []byte
}

// Joined answers Join after it is durable.
type Joined struct {
	Epoch  record.Epoch
	OK     bool
	Reason string
	Last   record.Pos
	Resync bool // the slave requests a resync, because its image may contain truncated records
}

// Append carries consecutive encoded records. Without records it only advances the commit number.
type Append struct {
	Epoch   record.Epoch
	Commit  record.Seq
	Floor   record.Seq // the slave may delete older records than Floor from its journal, up to its checkpoint
	Records []*record.Record
}

// Ack reports a slave's progress. It is cumulative.
type Ack struct {
	Epoch       record.Epoch
	Incarnation record.Incarnation
	Durable     record.Pos
	Applied     record.Seq
	Free        int64 // bytes of journal space that the slave can still use for new records
	Image       ImageSpace
	Resyncing   bool
}

// ImageSpace is the number of uncompressed bytes that a server's image can still accept from records above At. Zero
// means unknown.
type ImageSpace struct {
	Bytes int64
	At    record.Seq
}

// Request asks the receiver to send the journal records From..To again.
type Request struct {
	Epoch    record.Epoch
	From, To record.Seq
}

// Heartbeat keeps links alive and renews leases. SentAt is the sender's boot-time clock in nanoseconds, which
// the reply echoes.
type Heartbeat struct {
	Epoch  record.Epoch // the sender's epoch; zero if the sender is not a master
	SentAt int64
	Last   record.Seq
	Commit record.Seq
	Floor  record.Seq
}

// HeartbeatAck answers Heartbeat. If OK is set, the slave promises not to be promoted for the duration Lease from now.
// Lease is the slave's own peer_timeout, which need not equal the master's.
type HeartbeatAck struct {
	Ack
	SentAt int64
	OK     bool
	Lease  int64 // in nanoseconds
}

// ReadIndex asks the master for its commit number, for one round of reads.
type ReadIndex struct {
	Epoch record.Epoch
	ID    uint64
}

// ReadIndexOK answers ReadIndex: a read that sees everything through Commit is current.
type ReadIndexOK struct {
	Epoch  record.Epoch
	ID     uint64
	Commit record.Seq
}

// Forward carries clients' writes from a slave to the master. The records have no epoch or number yet. Index
// counts a link's forwards from 1; a gap or a repeat closes the link.
type Forward struct {
	Epoch   record.Epoch
	Index   uint64
	Records []*record.Record
}

// Code is why the master refused a forwarded operation.
type Code uint8

// The codes. Zero is invalid.
const (
	CodeOldGeneration Code = 1 // this identity has a newer attachment: close without a reply
	CodeHeld          Code = 2 // another identity holds the volume
	CodeRange         Code = 4 // the operation's range lies outside the volume
)

// Refuse tells a slave that the master has rejected one forwarded operation, which will never become a record.
type Refuse struct {
	Epoch      record.Epoch
	Attachment uint64
	Operation  uint64
	Code       Code
	Reason     string
}

// Zeroes precedes a Forward, and lists those of its trims whose extents read as zeroes in the sender's image as of
// record At. Such a trim needs no record if nothing has been written to its extent since.
type Zeroes struct {
	Epoch      record.Epoch
	At         record.Seq
	Operations []uint64 // the operation ids of the trims, in ascending order
}

// Idle tells a slave that a forwarded operation is complete without a record, because it changes nothing. The operation
// is ordered after record After.
type Idle struct {
	Epoch      record.Epoch
	Attachment uint64
	Operation  uint64
	After      record.Seq
}

// StateUpdate asks the receiver to store a new roster, the volume's membership. The receiver confirms with StateAck.
type StateUpdate struct{ State State }

// StateAck confirms that the roster with this epoch and number is durably accepted. Sent before the reply to
// another slave's Query, it also means that the sender is still in contact with this epoch's master.
type StateAck struct {
	Epoch  record.Epoch
	Number uint64
}

// Handover asks the master to stop accepting writes, and to let Epoch.Server take over.
type Handover struct{ Epoch record.Epoch }

// HandoverReady answers Handover: everything through Last is committed and
// nothing above will ever be numbered in this epoch.
type HandoverReady struct {
	Epoch  record.Epoch // the epoch of the master that steps down
	OK     bool
	Reason string
	Last   record.Pos
	State  State
}

// TakeOver is sent by a stopping server. From a master it asks an in-sync slave to take over; from a slave it
// asks the master to continue without it.
type TakeOver struct{ Epoch record.Epoch }

// Query asks a peer for its StatusMessage, for a promotion or for the status.
type Query struct{ ID uint64 }

// HashQuery asks the master to compare its image with these hashes of
// consecutive blocks (the last may be short), XXH3-64 each.
//
// With Block 0 and no hashes it asks for the master's holes instead, in a range of any length. The
// answer lists them as ascending Zero chunks, and its Length may be less than asked.
//
// Since version 6 a slave in sync answers too, with Length 0 if it supplies nothing; see package resync.
type HashQuery struct {
	Epoch  record.Epoch
	ID     uint64
	Offset int64
	Block  int64 // the size of each hashed block, in bytes
	Length int64 // the length of the queried range, in bytes
	Hashes []uint64
}

// BlockQuery is a HashQuery about scattered extents, which ascend. Each is divided into blocks of 64 KiB from its
// start. Without hashes it asks for their whole content. The answer covers the range from the first extent to the
// last. It needs CanListChanges.
type BlockQuery struct {
	Epoch   record.Epoch
	ID      uint64
	Extents []record.Extent
	Hashes  []uint64
}

// Chunk is one extent in which the resync's source differs from the asker's image, with the source's content.
type Chunk struct {
	Offset int64
	Length int64        // bytes
	Zero   bool         // reads as zeroes; Data is empty
	Codec  record.Codec // how Data is compressed
	Data   []byte
	// Flaw, if not zero, means that the chunk reports a defect of the extent instead of carrying its content. Such
	// chunks come last.
	Flaw Defect
}

// Defect is the reason why the source of a resync cannot vouch for an extent.
type Defect uint8

// The defects. Zero means none.
const (
	DefectLost      Defect = 1 // no copy has the content
	DefectUnchecked Defect = 2 // the content has no checksums, or the copies disagree on it
)

// ExtentData answers HashQuery with the extents that differ. Each byte is at least as new as the query, and
// none is newer than record Applied.
type ExtentData struct {
	Epoch   record.Epoch
	ID      uint64
	Offset  int64
	Length  int64
	Applied record.Seq
	Chunks  []Chunk
}

// maxBytes returns an upper bound of the encoded size in bytes.
func (m *ExtentData) maxBytes() int {
	n := 128
	for i := range m.Chunks {
		n += 64 + len(m.Chunks[i].Data)
	}
	return n
}

// Free releases the buffers of the chunks' data. Only the creator or the sender of the message may call it.
func (m *ExtentData) Free() {
	for i := range m.Chunks {
		record.Free(m.Chunks[i].Data)
		m.Chunks[i].Data = nil
	}
}

// Fetch requests a record that is damaged or trimmed in the sender's journal.
type Fetch struct{ Seq record.Seq }

// Fetched answers Fetch: the record, or none when it is not kept.
type Fetched struct {
	Seq     record.Seq
	Records []*record.Record // at most one
}

// SizeQuery asks whether the receiver's image can grow to Size.
type SizeQuery struct {
	ID   uint64
	Size int64 // bytes
}

// SizeAnswer answers SizeQuery. It catches an operator's mistake but reserves no space: the disk may still
// fill up before the resize.
type SizeAnswer struct {
	ID     uint64
	OK     bool
	Force  bool // the answer is not OK, but the operator may override it
	Reason string
}

// Disk describes the fuller of a server's two disks, the journal's and the image's. It is only displayed;
// flow control uses Ack.
type Disk struct {
	Free int64  // free space, in bytes
	Need int64  // bytes that must be free to accept writes; 0: unknown
	Path string // the directory on that disk, as a path on the sender
}

// Short reports whether less is free than is needed.
func (m *Disk) Short() bool { return m.Free < m.Need }

// Leaving announces that a server stops taking part, before it closes the link.
type Leaving struct {
	Reason  string
	Failed  bool // disk or journal failed
	Restart bool // the server is stopping gracefully, and will be back
	// Vow, if not zero, grants the master of this epoch an unlimited lease. The sender has durably promised
	// not to be promoted until it follows that master or a newer one, unless the operator declares the master
	// dead.
	Vow record.Epoch
}

// Ask relays an admin request to the server that must handle it. It belongs to no volume, so the frame's tag
// is 0.
type Ask struct {
	ID     uint64
	Method string // the HTTP method
	Path   string // the URL's path, with its query
	Body   []byte // JSON
}

// Answer is the reply to Ask.
type Answer struct {
	ID     uint64
	Status uint16 // the HTTP status code
	Body   []byte
}

// Clients lists the writers on the sender's side of a split brain, so that the other side can reject them.
type Clients struct {
	Table []byte // the sender's encoded client map, as in Join.Table
}

// Allowance carries tokens for a volume with rate limits. A slave asks the master for tokens with it, and the master
// grants them with Granted set. See package throttle.
type Allowance struct {
	Granted      bool
	RequestParts uint64 // tokens for requests; 1024 parts make one request
	Bytes        uint64
	// Clients counts the asking server's active connections. LacksRequests and LacksBytes say for which kind of token
	// their requests are waiting.
	Clients                   uint16
	LacksRequests, LacksBytes bool
}

// Quiet tells the members of a busy volume that the sender also holds quiet (lightly used) volumes, which the busy one
// may delay. It is advice for package pacer.
type Quiet struct {
	Writes uint32 // writes per second to the sender's quiet volumes
	Busy   uint32 // the number of other busy volumes
}

// Beat is the heartbeat of a link, which belongs to no volume.
type Beat struct {
	Every int64 // nanoseconds until the sender's next Beat
}

// Jammed is the Beat of a server that gets data but no heartbeats. Only release 0.7.0 sends it.
type Jammed Beat

// Hung says that the sender's journal hangs, or that it works again. Like Beat, it belongs to no volume.
type Hung struct {
	For int64 // how long the journal had completed no batch, in nanoseconds; 0: it works
}

// Quiesce suspends an idle volume's own heartbeats. The master offers that, and a member agrees by sending the message
// back. A zero Quiesce from any member resumes the heartbeats.
type Quiesce struct {
	Epoch record.Epoch
	Offer int64      // identifies the offer
	Last  record.Seq // the end of the master's journal
}

// PassOn is an Append whose records the slave also passes on to other slaves. It and the next three messages never
// reach the state machine; see package detour.
type PassOn struct {
	To   []record.ServerID
	Wait int64 // how long records wait for the master's own links, in nanoseconds
	Append
}

// Passed carries the records of a PassOn to another slave, which uses them only if a Detour announces them.
type Passed struct {
	Epoch   record.Epoch
	Records []*record.Record
}

// Detour stands in the master's stream for an Append whose records another slave passes on.
type Detour struct {
	Epoch         record.Epoch
	Commit, Floor record.Seq // as in Append
	Via           record.ServerID
	First         record.Seq
	Last          record.Pos
	Within        int64 // how long to wait for the records, in nanoseconds
}

// Missed tells the master that the detour that begins with record First has not reached the slave To.
type Missed struct {
	Epoch record.Epoch
	To    record.ServerID
	First record.Seq
}

// Queued comes with each Beat while data of the volume waits for the sender's link. The receiver then neither asks for that
// data again, nor gives up on it.
type Queued struct {
	Data Data
	Next record.Seq // for DataStream and DataPassed: the first record that has not left yet
}

// Data is what a Queued is about.
type Data uint8

// The kinds of data. Zero is invalid.
const (
	DataStream Data = 1 // records of the sender's own stream
	DataPassed Data = 2 // records on a detour; the master or the relay has yet to send them
	DataCopy   Data = 3 // answers to a resync or to Fetch; with tag 0, an Ask or Answer with data
)

// Waiting says that the sender has stored all records that have reached it, and that the next one is Queued. A slave sends
// it to its master, and a candidate to the servers that have promised its epoch.
type Waiting struct{ Epoch record.Epoch }

package wire

import (
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Message is one of the structs of this file, by pointer. Each travels in one
// frame, tagged with the volume it speaks of.
type Message interface{ messageType() Type }

// State is what the servers of a volume agree on: its roster, which changes, and what it was created
// with, which does not. The zero value is: never heard of.
type State struct {
	roster.Roster
	UUID   record.VolumeID
	Name   string
	Size   int64 // bytes, at creation
	Shared bool
}

// EpochStart is one line of the epoch history (package replica says when old ones
// go).
type EpochStart struct {
	Epoch record.Epoch
	First record.Pos // of the epoch record
	// Forced: people let its server lead alone. Loss: and accepted that committed writes may be
	// missing.
	Forced, Loss bool
}

// Memory is what one server remembers of another: the highest durable position
// that it acknowledged or announced, and in which epoch's stream.
type Memory struct {
	Server      record.ServerID
	Incarnation record.Incarnation
	Epoch       record.Epoch
	Durable     record.Pos // of a witness: see Accepted
}

// Accepted is the number of the roster that a witness accepted last. It has no journal, so it stands at
// number 0, and in place of the sum, which that has not, is this number.
func (m *Memory) Accepted() uint64 {
	if m.Durable.Seq > 0 {
		return 0
	}
	return m.Durable.Sum
}

// Role is what a server is for a volume.
type Role uint8

// The roles. Zero is invalid.
const (
	RoleSlave     Role = 1
	RoleCandidate Role = 2
	RoleMaster    Role = 3
	RoleFailed    Role = 4 // its disk or journal failed; acknowledges nothing
)

// Greeting says what a server holds of a volume: first message on a link, and
// again when something in it changed that the other side must know.
type Greeting struct {
	Name        string
	UUID        record.VolumeID // zero: blank
	Incarnation record.Incarnation
	State       State
	Promised    record.Epoch
	Following   record.Epoch // whose stream the tail belongs to
	History     []EpochStart
	Last        record.Pos
	First       record.Seq // lowest number kept; Last+1 when none is
	Checkpoint  record.Seq
	Applied     record.Seq
	Committed   record.Seq
	Role        Role
	Resyncing   bool
	Forgot      bool // own marks say that it once held more
	SplitBrain  bool
	Size        int64 // bytes, from the configuration; for creation
	Memory      []Memory
	Free        int64 // journal bytes that may still be reserved
	// Servers are those of the configuration, the one that creates the volume first;
	// for creation.
	Servers []record.ServerID
}

// Prepare asks for a promise: nothing of an older epoch will be accepted.
type Prepare struct {
	Epoch record.Epoch
	State State // the newest the candidate knows
}

// Promise answers Prepare, after the promise is durable.
type Promise struct {
	Epoch    record.Epoch
	OK       bool
	Reason   string // when refused
	Greeting Greeting
}

// Join tells a slave of the epoch that it now follows and where its journal
// must agree. The slave sets aside what it holds above Match.
type Join struct {
	Epoch   record.Epoch
	State   State
	History []EpochStart
	Match   record.Pos // last common record; stream begins behind it
	Resync  bool       // drop the journal, begin after Match, copy the extents
	Last    record.Seq // the line of rule 8: forwards of older links are numbered up to here or never
	Commit  record.Seq
	// Table is, with Resync, the attachment table and size at Match (package
	// replica says how it is encoded).
	Table []byte
}

// Joined answers Join after it is durable.
type Joined struct {
	Epoch  record.Epoch
	OK     bool
	Reason string
	Last   record.Pos
	Resync bool // asks to be resynced instead (its image may hold what was cut)
}

// Append carries records, as encoded, one behind the other, or none: then it
// carries only the commit number.
type Append struct {
	Epoch   record.Epoch
	Commit  record.Seq
	Floor   record.Seq // records below may be trimmed by the slave, up to its checkpoint
	Records []*record.Record
}

// Ack says what a slave holds. Cumulative.
type Ack struct {
	Epoch       record.Epoch
	Incarnation record.Incarnation
	Durable     record.Pos
	Applied     record.Seq
	Free        int64 // journal bytes that may still be reserved
	Image       Room
	Resyncing   bool
}

// Room is how many bytes, uncompressed, a server's image may still take for records
// above At. Zero bytes: not known.
type Room struct {
	Bytes int64
	At    record.Seq
}

// Request asks for the records From..To again.
type Request struct {
	Epoch    record.Epoch
	From, To record.Seq
}

// Heartbeat keeps links and leases. SentAt is the sender's boot-time clock, ns,
// and comes back unchanged.
type Heartbeat struct {
	Epoch  record.Epoch // zero: not from a master
	SentAt int64
	Last   record.Seq
	Commit record.Seq
	Floor  record.Seq
}

// HeartbeatAck answers Heartbeat. With OK the slave will not be promoted for Lease from
// now: its own peer_timeout, which need not be the master's.
type HeartbeatAck struct {
	Ack
	SentAt int64
	OK     bool
	Lease  int64 // ns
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

// Forward carries clients' writes from a slave to the master. The records have
// origin, attachment, operation, extent and payload, but neither epoch nor
// number yet. Index counts a link's forwards from 1 without gap; what is out of
// turn ends the link.
type Forward struct {
	Epoch   record.Epoch
	Index   uint64
	Records []*record.Record
}

// Code is why the master refused a forwarded operation.
type Code uint8

// The codes. Zero is invalid.
const (
	CodeOldGeneration Code = 1 // a newer attachment of this identity was heard: close without reply
	CodeHeld          Code = 2 // another identity holds the volume
	CodeRange         Code = 4 // outside the volume
)

// Refuse answers one forwarded operation that will never be numbered.
type Refuse struct {
	Epoch      record.Epoch
	Attachment uint64
	Operation  uint64
	Code       Code
	Reason     string
}

// Zeroes precedes a Forward: where its trims with these operations are, the sender's image
// read as zeroes when it held everything through At. Where nothing was written there since,
// they change nothing and need no record.
type Zeroes struct {
	Epoch      record.Epoch
	At         record.Seq
	Operations []uint64 // ascending
}

// Idle answers one forwarded operation that changes nothing: it is done, has its place
// behind the number Behind, and gets none of its own.
type Idle struct {
	Epoch      record.Epoch
	Attachment uint64
	Operation  uint64
	Behind     record.Seq
}

// StateUpdate carries a roster to be accepted.
type StateUpdate struct{ State State }

// StateAck says that the roster with this epoch and number is accepted, durably. Before the answer to a
// Query of another slave it says, too, that the sender hears this epoch's master.
type StateAck struct {
	Epoch  record.Epoch
	Number uint64
}

// Handover asks the master to stop numbering and to let Epoch.Server take over.
type Handover struct{ Epoch record.Epoch }

// HandoverReady answers Handover: everything through Last is committed and
// nothing above will ever be numbered in this epoch.
type HandoverReady struct {
	Epoch  record.Epoch // of the master that steps down
	OK     bool
	Reason string
	Last   record.Pos
	State  State
}

// TakeOver is the reverse: a master that stops asks an in-sync slave to be promoted. From a
// slave that stops it asks the master to go on without it.
type TakeOver struct{ Epoch record.Epoch }

// Query asks for a Greeting (promotion, status).
type Query struct{ ID uint64 }

// HashQuery asks the master to compare its image with these hashes of
// consecutive blocks (the last may be short), XXH3-64 each.
type HashQuery struct {
	Epoch  record.Epoch
	ID     uint64
	Offset int64
	Block  int64 // bytes
	Length int64 // bytes covered
	Hashes []uint64
}

// Chunk is one differing extent.
type Chunk struct {
	Offset int64
	Length int64        // bytes
	Zero   bool         // reads as zeroes; Data is empty
	Codec  record.Codec // of Data
	Data   []byte
}

// ExtentData answers HashQuery with what differs, read when everything through
// Applied, and nothing above, was in the master's image... for each byte at
// least as new as the query.
type ExtentData struct {
	Epoch   record.Epoch
	ID      uint64
	Offset  int64
	Length  int64
	Applied record.Seq
	Chunks  []Chunk
}

// room is at least what the message takes, in bytes.
func (m *ExtentData) room() int {
	n := 128
	for i := range m.Chunks {
		n += 64 + len(m.Chunks[i].Data)
	}
	return n
}

// Free gives back the memory of the data. Only who made the message, or sends it, may call it.
func (m *ExtentData) Free() {
	for i := range m.Chunks {
		record.Free(m.Chunks[i].Data)
		m.Chunks[i].Data = nil
	}
}

// Fetch asks for one record that is damaged in the sender's journal, or was let go of.
type Fetch struct{ Seq record.Seq }

// Fetched answers Fetch: the record, or none when it is not kept.
type Fetched struct {
	Seq     record.Seq
	Records []*record.Record // at most one
}

// SizeQuery asks whether the receiver's image could become so large.
type SizeQuery struct {
	ID   uint64
	Size int64 // bytes
}

// SizeAnswer answers SizeQuery. It promises nothing: it is about a slip of the
// operator's, not about what else may fill the disk until the size is numbered.
type SizeAnswer struct {
	ID     uint64
	OK     bool
	Force  bool // not OK, but the operator may know better
	Reason string
}

// Disk says how a server's disk is filled that has the least room for more records: the
// journal's, or the volume's image's. For people; who keeps up is decided by Ack.
type Disk struct {
	Free int64  // bytes
	Need int64  // bytes that must be free for clients' writes to be taken; 0: not known
	Path string // of the directory, there
}

// Short reports whether less is free than is needed.
func (m *Disk) Short() bool { return m.Free < m.Need }

// Leaving says that a server stops taking part, and why, before it closes the link.
type Leaving struct {
	Reason  string
	Failed  bool // disk or journal failed
	Restart bool // an orderly stop; it will be back
	// Vow is the epoch under whose master this server stops, and has made durable
	// that it will not be promoted before it follows that master again or a newer
	// one, unless the operator says that it is dead: a lease without an end. Zero:
	// no such vow.
	Vow record.Epoch
}

// Ask passes a command of people on to the server that must act, in the words of its admin address. It
// belongs to no volume: the frame's tag is 0.
type Ask struct {
	ID     uint64
	Method string // of HTTP
	Path   string // with its query
	Body   []byte // JSON
}

// Answer is that server's.
type Answer struct {
	ID     uint64
	Status uint16 // of HTTP
	Body   []byte
}

// Clients says in a split brain who writes on the sender's side, so that the other one keeps those out.
type Clients struct {
	Table []byte // as in Join
}

// Package health derives a volume's condition on one server, with reasons and advice, as a pure function of
// the facts that the state machine supplies. Package explain renders the result in English, and the
// simulators' operators follow the advice as data.
package health

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/pace"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Facts is everything a server knows about its volume that matters to the operator.
type Facts struct {
	Self roster.Server
	Role wire.Role

	Config  *wire.State // from this server's configuration
	First   record.ServerID
	State   *wire.State // holds the accepted roster
	InForce *wire.State // on a master, holds the roster in force; elsewhere equals State
	Newest  *wire.State // the newest known here or to a connected peer
	Blank   bool        // this server has never had the volume
	Peers   []Peer
	Unasked []record.ServerID // non-members that may already hold the volume to be created

	Failure         string          // of the journal or the image; the role is RoleFailed then
	Hole            record.Seq      // a record that can never be applied here; 0: none
	Split           record.ServerID // the other side of a split brain; zero: there is none
	SplitFrom       record.ServerID // that side's master
	RejectedClients []string        // clients rejected because they wrote on that side
	DistrustReason  string          // why this server is distrusted; "": it is trusted
	ImageMismatch   bool            // the cause is an image that does not belong to the journal
	Resyncing       bool
	EpochCount      record.Seq // length of the epoch list if it is nearly full, else 0

	Last, Durable, Applied record.Seq // of this server's journal and image

	DiskHangs time.Duration // how long a journal fsync has been pending; 0: not overdue
	Space     Space
	Reserve   int64 // spare bytes that every server must have
	Needed    int64 // spare bytes required by the largest queued change

	// Promised is the newest epoch that this server promised. Unused is true if that was long ago.
	Promised record.Epoch
	Unused   bool
	Takeover []Reason // why the last automatic takeover was refused, or nil

	Master    Master    // set in that role
	Candidate Candidate // set in that role
	Slave     Slave     // set in that role
}

// Master holds the facts of the master role.
type Master struct {
	Serving bool
	Stuck   bool       // too few servers can accept the newest roster
	Hole    record.Seq // a record that no server can send; 0: none
	Mending record.Seq // a record being fetched from peers; 0: none
	Slow    pace.Slow
	Slowed  record.ServerID // the server for which clients are throttled

	// Tight is the server whose image may lack space for the numbered records. The image has been at number
	// TightAt for TightFor.
	Tight    record.ServerID
	TightAt  record.Seq
	TightFor time.Duration
}

// Candidate holds the facts of the candidate role.
type Candidate struct {
	Asks       bool // it has begun to request promises
	Restarts   bool // it was the previous master
	Promotes   bool // by command or takeover
	Waits      bool // for a lease to expire, or for greetings
	Away       []record.ServerID
	Tail       record.ServerID // the server whose records it is fetching
	TailFor    time.Duration   // how long that fetch has stalled; 0: not overdue
	Newest     *roster.Roster
	Have, Need int // promises, counted under Newest
}

// Slave holds the facts of the slave role.
type Slave struct {
	Master        record.ServerID
	Joined        bool
	ForwardCutoff record.Seq // the master's last number when it joined
	Ahead         record.Seq // the master's last number, when this server is far behind; else 0
}

// Space is a server's spare space in bytes, and its disk usage.
type Space struct {
	Spare int64
	Known bool
	Disk  wire.Disk
}

func (m *Space) short(least int64) bool { return m.Known && m.Spare < least }

// Peer holds the facts about another server. The progress and probation fields are set only on the master.
type Peer struct {
	roster.Server
	Role             roster.Role
	State            PeerState
	Reason           Reason // explains State; may be zero
	Linked           bool
	Heard            time.Duration       // time since its last message; 0: there was none
	Silent           bool                // for peer_timeout
	StatusMessage    *wire.StatusMessage // its newest greeting over this link; nil: none
	Asked            bool                // a newer greeting is requested and outstanding
	StatusMessageOld bool                // Greeting is older than peer_timeout
	Differs          Reason              // how its configuration differs, before the volume exists
	Failed           bool                // it has said that its journal or image has failed
	Foreign          bool                // it holds a different volume
	Emptied          bool                // it was in sync, and has since said that it is blank
	// Newcomer: it is blank, and nothing suggests that it ever had the volume.
	Newcomer  bool
	Promised  bool // to this candidate
	Joined    bool
	Waited    bool // writes wait for it
	Matches   bool // it holds this epoch's first record
	Follows   bool // it has joined this epoch
	NeedsCopy bool // it has lost data
	Forced    bool // excluding it requires --force

	Durable, Applied record.Seq
	Hole             record.Seq    // a record that it needs to join and no server can send
	Hangs            time.Duration // it makes nothing durable, or has not joined
	NoRoster         time.Duration // it has not accepted the newest roster
	Space            Space
	Least            int64 // spare bytes that it needs to be readmitted
	Shed             bool  // records that it lacks were dropped to free space

	// Its probation.
	KeptOut, Stops, Unsteady bool
	Probation                time.Duration // how long it must keep up
	First                    record.Seq    // the number it must reach; 0: probation has not begun
}

// PeerState is a peer's stage of replication.
type PeerState uint8

// The states of a peer. Zero is invalid.
const (
	Down    PeerState = 1 // no link, or silent for peer_timeout
	Probe   PeerState = 2 // connected; the last common record is being determined
	CatchUp PeerState = 3 // receives kept records
	Live    PeerState = 4 // receives records as they are numbered
	Resync  PeerState = 5 // its image is being copied
)

func (s PeerState) String() string {
	return [...]string{"", "down", "probe", "catch-up", "live", "resync"}[s]
}

// Answer returns the peer's greeting, or nil while a query is outstanding.
func (p *Peer) Answer() *wire.StatusMessage {
	if p.Asked {
		return nil
	}
	return p.StatusMessage
}

// Peer returns the peer with this ID, or nil.
func (f *Facts) Peer(id record.ServerID) *Peer {
	for i := range f.Peers {
		if f.Peers[i].ID == id {
			return &f.Peers[i]
		}
	}
	return nil
}

// members returns the volume's servers.
func (f *Facts) members() []roster.Member {
	if f.Blank {
		return f.Config.Members
	}
	return f.State.Members
}

// Votes returns how many of a roster's voters are reachable, including this server, and how many are needed. A
// link alone does not count: the peer may lack the volume.
func (f *Facts) Votes(ro *roster.Roster) (have, need int) {
	list := []roster.Server{f.Self}
	for i := range f.Peers {
		if p := &f.Peers[i]; p.Linked && p.State != Down && (p.State != Probe || p.StatusMessage != nil) {
			list = append(list, p.Server)
		}
	}
	return ro.Majority(list)
}

// dropped reports whether the newest roster excludes id. Writes may still wait for id until that roster is in
// force.
func (f *Facts) dropped(id record.ServerID) bool { return !f.State.HasInSync(id) }

// Keeper returns a peer that has the volume, or zero. It returns a witness only if it finds no copy.
func (f *Facts) Keeper() (id record.ServerID) {
	for i := range f.Peers {
		p := &f.Peers[i]
		if p.StatusMessage == nil || p.StatusMessage.UUID.IsZero() {
			continue
		}
		id = p.ID
		if !p.isWitness() {
			return id
		}
	}
	return id
}

// isWitness reports whether the peer's own roster makes it a witness.
func (p *Peer) isWitness() bool {
	m, _ := p.StatusMessage.State.Member(p.ID)
	return m.Role == roster.Witness
}

// foreign returns a connected peer that holds a different volume of this name, or zero.
func (f *Facts) foreign() record.ServerID {
	for i := range f.Peers {
		if p := &f.Peers[i]; p.Linked && p.Foreign {
			return p.ID
		}
	}
	return record.ServerID{}
}

// unheard returns the unreachable servers if this server lacks a majority, so that they may have elected a
// master. With two voters it returns nil: the other cannot win an election alone.
func (f *Facts) unheard() []record.ServerID {
	if have, need := f.Votes(&f.State.Roster); len(f.State.Voters()) < 3 || have >= need {
		return nil
	}
	return f.down()
}

// down returns the servers that do not respond.
func (f *Facts) down() (list []record.ServerID) {
	for i := range f.Peers {
		if p := &f.Peers[i]; p.State == Down && !p.Foreign {
			list = append(list, p.ID)
		}
	}
	return list
}

// onlyOther reports whether excluding id would leave fewer than two responsive in-sync servers in st.
// Excluding a repairable server is then bad advice: one more disk failure would lose the data.
func (f *Facts) onlyOther(st *wire.State, id record.ServerID) bool {
	left := 0
	for _, m := range st.InSync {
		if p := f.Peer(m.ID); m.ID != id && (m.ID == f.Self.ID || p != nil && p.State != Down) {
			left++
		}
	}
	return left < 2
}

// othersInSync returns the in-sync servers of st, except this server, the master and any that lost their
// data.
func (f *Facts) othersInSync(st *wire.State) []record.ServerID {
	return slices.DeleteFunc(roster.IDs(st.InSync), func(id record.ServerID) bool {
		p := f.Peer(id)
		return id == f.Self.ID || id == st.Master() || p != nil && p.Foreign || f.replaced(st, id)
	})
}

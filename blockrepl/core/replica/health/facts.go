// Package health derives a volume's condition on one server, with reasons and advice, as a pure function of
// the facts that the state machine supplies. Each kind of reason and advice is declared with its sentence, which
// package explain fills in for a reader. The simulators' operators follow the advice as data.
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

	Config  *wire.State // the volume as this server's configuration describes it
	First   record.ServerID
	State   *wire.State // holds the roster (membership) that this server has accepted
	InForce *wire.State // on a master, holds the roster in force; elsewhere equals State
	Newest  *wire.State // the newest state known to this server or to a connected peer
	Blank   bool        // this server has never had the volume
	Peers   []Peer
	Unasked []record.ServerID // non-members that may already hold the volume to be created

	Failure         string          // the error of the journal or the image; if set, Role is RoleFailed
	Hole            record.Seq      // the number of a record that this server can never apply; 0: none
	Split           record.ServerID // a peer on the other side of a split brain; zero: no split brain
	SplitFrom       record.ServerID // the master of the other side of the split brain
	RejectedClients []string        // clients rejected because they wrote on the other side of the split brain
	DistrustReason  string          // why this server is distrusted; "": it is trusted
	ImageMismatch   bool            // this server is distrusted because its image does not belong to its journal
	Resyncing       bool
	EpochCount      record.Seq // length of the epoch list if it is nearly full, else 0

	Last, Durable, Applied record.Seq // record numbers: the journal's last, the last fsynced, the last in the image

	DiskHangs time.Duration // how long a journal fsync has been pending; 0: not overdue
	Space     Space
	Reserve   int64 // spare bytes that every server must have
	Needed    int64 // spare bytes required by the largest queued change

	// Promised is the newest epoch that this server has promised to follow. Unused is true if that promise is at least
	// twice peer_timeout old.
	Promised record.Epoch
	Unused   bool
	Takeover []Reason // why the last automatic takeover was refused, or nil

	Master    Master    // set only while this server is the master
	Candidate Candidate // set only while this server is a candidate
	Slave     Slave     // set only while this server is a slave
}

// Master holds the facts of the master role.
type Master struct {
	Serving bool
	Stuck   bool       // too few servers can accept the newest roster
	Hole    record.Seq // the number of a record that no server can send; 0: none
	Mending record.Seq // the number of a record that the master is fetching from its peers; 0: none
	Slow    pace.Slow
	Slowed  record.ServerID // the server for which clients are throttled

	// Tight is the server whose image may lack space for the records that the master has already numbered. That image
	// has been stuck at record TightAt for the duration TightFor.
	Tight    record.ServerID
	TightAt  record.Seq
	TightFor time.Duration
}

// Candidate holds the facts of the candidate role.
type Candidate struct {
	Asks       bool // the candidate has begun to request promises (votes)
	Restarts   bool // the candidate was the previous master
	Promotes   bool // an operator's promotion or an automatic takeover started the candidacy
	Waits      bool // the candidate waits for a lease to expire, or for the peers' status messages
	Away       []record.ServerID
	Tail       record.ServerID // the server from which the candidate fetches the records that it lacks
	TailFor    time.Duration   // how long the fetch from Tail has stalled; 0: not overdue
	Newest     *roster.Roster
	Have, Need int // promises received and needed, counted among the voters of Newest
}

// Slave holds the facts of the slave role.
type Slave struct {
	Master        record.ServerID
	Joined        bool
	ForwardCutoff record.Seq // the master's last record number when this slave joined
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
	Heard            time.Duration       // time since the peer's last message; 0: there was none
	Silent           bool                // the peer has sent nothing for peer_timeout
	StatusMessage    *wire.StatusMessage // the peer's newest status message on this link; nil: none
	Asked            bool                // this server has asked for a newer status message, and still awaits it
	StatusMessageOld bool                // StatusMessage is older than peer_timeout
	Differs          Reason              // how the peer's configuration differs from ours, before the volume exists
	Failed           bool                // the peer has reported that its journal or image has failed
	Foreign          bool                // the peer holds a different volume of this name
	Emptied          bool                // the peer was in sync, and has since reported that it is blank (has no volume)
	// Newcomer is set if the peer is blank, and nothing suggests that it ever had the volume.
	Newcomer  bool
	Promised  bool // the peer has given its promise (vote) to this candidate
	Joined    bool
	Waited    bool // writes wait for the peer's acknowledgement
	Matches   bool // the peer holds this epoch's first record
	Follows   bool // the peer has joined this epoch
	NeedsCopy bool // the peer has lost data
	Forced    bool // excluding the peer requires --no-majority

	Durable, Applied record.Seq
	Hole             record.Seq    // a record that the peer needs in order to join, and that no server can send
	Hangs            time.Duration // how long the peer has fsynced no record, or has failed to join
	NoRoster         time.Duration // how long the peer has failed to accept the newest roster
	Space            Space
	Least            int64 // spare bytes that the peer needs to be readmitted to the in-sync set
	Shed             bool  // records that the peer lacks were dropped to free space

	// The following fields describe the peer's probation, the test that it keeps up before it is in sync again. See
	// probation.Account.
	KeptOut, Stops, Unsteady bool
	Probation                time.Duration // how long the peer must keep up before it is readmitted
	First                    record.Seq    // the record number that the peer must reach; 0: probation has not begun
}

// PeerState is a peer's stage of replication.
type PeerState uint8

// The states of a peer. Zero is invalid.
const (
	Down    PeerState = 1 // no link, or silent for peer_timeout
	Probe   PeerState = 2 // connected; the last common record is being determined
	CatchUp PeerState = 3 // the peer receives older records from the journal
	Live    PeerState = 4 // the peer receives each record as soon as it is numbered
	Resync  PeerState = 5 // the peer's image is being overwritten with a current copy
)

func (s PeerState) String() string {
	return [...]string{"", "down", "probe", "catch-up", "live", "resync"}[s]
}

// Answer returns the peer's status message, or nil while a request for a newer one is outstanding.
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

// dropped reports whether the newest roster excludes server id from the in-sync set. Writes may still wait for that
// server until the roster is in force.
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

// cutOffFrom returns the unreachable servers if this server lacks a majority, because those servers may have elected a
// master. With two voters it returns nil, because the other voter cannot win an election alone.
func (f *Facts) cutOffFrom() []record.ServerID {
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

// leavesOneCopy reports whether excluding id would leave fewer than two responsive in-sync servers in st.
// Excluding a repairable server is then bad advice: one more disk failure would lose the data.
func (f *Facts) leavesOneCopy(st *wire.State, id record.ServerID) bool {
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

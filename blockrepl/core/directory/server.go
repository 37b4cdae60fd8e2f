package directory

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Server is a server's entry in the directory. Standing, Profile and Cordon merge separately, so that neither an
// announcement nor a cordon can undo a retirement. A writer may leave zero the parts that it does not change.
type Server struct {
	ID record.ServerID `json:"id"`
	Standing
	Profile
	Cordon Cordon `json:"cordon,omitzero"`
}

// Cordon is the part of a server's entry that `server cordon` changes.
type Cordon struct {
	Version uint64    `json:"version"`
	Lasting bool      `json:"lasting,omitempty"` // the server is cordoned until a command ends that
	Until   time.Time `json:"until,omitzero"`    // when its maintenance ends, by the cluster's clock; may be in the past
}

// Standing is the part of a server's entry that commands change.
type Standing struct {
	Change uint64      `json:"change,omitempty"` // the version of this part; 0: no command has changed it
	State  ServerState `json:"state,omitempty"`
}

// ServerState says whether a server belongs to the cluster.
type ServerState string

// The states of a server.
const (
	Active  ServerState = ""
	Invited ServerState = "invited" // it has joined; no majority needs it until it announces itself
	Retired ServerState = "retired"
)

// serverStates lists the states by ascending priority: of two concurrent changes, the state that is later in this list
// wins.
var serverStates = []ServerState{Invited, Active, Retired}

// Profile is the part of a server's entry that the server itself announces.
type Profile struct {
	// Term and Version together are the profile's version. A command that gives the server's id to another machine
	// raises Term, and so outranks whatever the old machine announces. Moving or retiring the server raises Term too.
	Term        uint64             `json:"term,omitempty"`
	Version     uint64             `json:"version,omitempty"`
	Incarnation record.Incarnation `json:"incarnation,omitzero"`
	Addr        string             `json:"addr,omitempty"` // host:port, at which it listens for its peers
	Place       map[string]string  `json:"place,omitempty"`
	Tags        []string           `json:"tags,omitempty"`
	Door        bool               `json:"door,omitempty"` // the server is a door (proxy), and holds no volumes
	Draining    bool               `json:"draining,omitempty"`
	Older       bool               `json:"older,omitempty"` // a server of 0.3.0 wrote this for a peer of 0.2.0
	// Wire is the newest version of the protocol between servers that the server speaks. It is 0 in an entry
	// that release 0.4.0 or an older one has stored.
	Wire uint16 `json:"wire,omitempty"`
}

func init() {
	Define(Kind[Server]{
		Name:      "server",
		Key:       func(s *Server) Key { return ServerKey(s.ID) },
		Check:     (*Server).check,
		Merge:     (*Server).merge,
		Overtakes: (*Server).overtakes,
		Ballots: &Ballots[Server]{
			Stamp:   (*Server).stamp,
			Version: func(s *Server) uint64 { return max(s.Cordon.Version, s.Change, s.Term) },
		},
	})
}

// stamp gives the ballot's number to the parts that a command writes. A cordon command writes only the cordon, and
// leaves Change 0. A join or a retirement writes all three parts.
func (s *Server) stamp(b Ballot) {
	s.Cordon.Version = b.Number
	if s.Change > 0 {
		s.Change = b.Number
		s.Term = b.Number
	}
}

// ServerKey returns the key of a server's entry.
func ServerKey(id record.ServerID) Key { return Key("server " + id.String()) }

// Entry returns s as an entry of the directory.
func (s Server) Entry() Entry { return Entry{Server: &s} }

// Votes reports whether the server counts toward a majority (rule N2).
func (s Server) Votes() bool { return !s.Door && s.State != Retired && !s.Awaited() }

// Awaited reports whether the server was added to the cluster, but has yet to fetch the directory from a majority and
// announce itself. Until then it has no vote.
func (s Server) Awaited() bool { return s.State == Invited && s.Version == 0 }

// IsBehind reports whether the server runs an earlier release than this program, given the link to it. Without a link
// its last announcement counts, so a server that is down holds back what is new until it is upgraded or retired. A
// server that has never announced itself is not behind.
func (s Server) IsBehind(l Link) bool {
	switch {
	case s.State == Retired:
		return false
	case l.Wire != 0:
		return l.Wire < wire.Version
	}
	return s.Version > 0 && s.Wire < wire.Version
}

func (s Standing) compare(o Standing) int {
	return cmp.Or(cmp.Compare(s.Change, o.Change), cmp.Compare(slices.Index(serverStates, s.State), slices.Index(serverStates, o.State)),
		CompareEncoded(s, o))
}

func (c Cordon) compare(o Cordon) int {
	return cmp.Or(cmp.Compare(c.Version, o.Version), CompareEncoded(c, o))
}

func (s *Server) merge(o *Server) Server {
	return Server{ID: s.ID, Standing: Later(s.compare(o.Standing), s.Standing, o.Standing),
		Profile: Later(cmp.Or(cmp.Compare(s.Term, o.Term), cmp.Compare(s.Version, o.Version)), s.Profile, o.Profile),
		Cordon:  Later(s.Cordon.compare(o.Cordon), s.Cordon, o.Cordon)}
}

func (s *Server) overtakes(o *Server) bool {
	if o.Change == 0 && o.Cordon.Version > 0 { // o changes only the cordon
		return s.Cordon.compare(o.Cordon) > 0
	}
	return o.Change > 0 && s.Standing.compare(o.Standing) > 0
}

func (s *Server) check() error {
	switch {
	case s.ID.IsZero():
		return errors.New("it lacks its id")
	case !slices.Contains(serverStates, s.State):
		return fmt.Errorf("unknown state %.20q", s.State)
	}
	return nil
}

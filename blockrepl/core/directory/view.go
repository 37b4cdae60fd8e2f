package directory

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Link describes this server's connection to another.
type Link struct {
	Session uint64 // identifies the current connection; 0: the link is down
	Plain   bool   // the link lacks TLS, so it carries the directory but no commands
	// Shaky is set while this connection and the previous one have both been short-lived, as when the peer is in a
	// crash loop.
	Shaky bool
	Wire  uint16 // the protocol version on the current connection
}

// Seen describes a server of the cluster, and this server's current link to it.
type Seen struct {
	ID record.ServerID
	Link
	Self   bool
	Votes  bool // it counts toward a majority of the cluster
	Door   bool // the server is a door (proxy), and holds no volumes
	Behind bool // it runs an earlier release than this server; see Server.IsBehind
	// Upgraded is set only for this server itself; see View.Upgraded.
	Upgraded bool
}

// Linked reports whether the server is this one, or has a link.
func (s Seen) Linked() bool { return s.Self || s.Session != 0 }

// Answers reports whether the server can be sent commands: it is this server, or is linked over TLS.
func (s Seen) Answers() bool { return s.Linked() && !s.Plain }

// Works reports whether the server answers and may hold volumes.
func (s Seen) Works() bool { return s.Answers() && !s.Door }

// View lists the servers of the cluster by id, this one included.
type View []Seen

// Where returns the servers that pass a test.
func (v View) Where(test func(Seen) bool) (ids []record.ServerID) {
	for _, s := range v {
		if test(s) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// Peers returns the other servers.
func (v View) Peers() View {
	return slices.DeleteFunc(slices.Clone(v), func(s Seen) bool { return s.Self })
}

// Behind returns the servers that still run an earlier release.
func (v View) Behind() []record.ServerID { return v.Where(func(s Seen) bool { return s.Behind }) }

// Upgraded is the gate for all that the previous release cannot handle. It opens when this server has heard from a
// majority and no server is behind, and it never closes again.
func (v View) Upgraded() bool { return slices.ContainsFunc(v, func(s Seen) bool { return s.Upgraded }) }

// Of returns a server, and false if the cluster has none with that id.
func (v View) Of(id record.ServerID) (Seen, bool) {
	if i := slices.IndexFunc(v, func(s Seen) bool { return s.ID == id }); i >= 0 {
		return v[i], true
	}
	return Seen{}, false
}

// Acting returns the server that does the work which the cluster needs only once, such as granting moves and balancing
// masters. That is the first server that answers, may hold volumes and is not in a crash loop. The result is zero on a
// door that reaches no such server.
//
// Each side of a network partition chooses its own acting server, so safety must never depend on this choice.
func (v View) Acting() Seen {
	if i := slices.IndexFunc(v, func(s Seen) bool { return s.Works() && !s.Shaky }); i >= 0 {
		return v[i]
	}
	return Seen{}
}

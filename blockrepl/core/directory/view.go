package directory

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Link describes this server's connection to another.
type Link struct {
	Session uint64 // 0: down
	Plain   bool   // it lacks TLS, so it carries the directory but no commands
	// Shaky is set while this link and the one before it have both been short, as in a crash loop.
	Shaky bool
}

// Seen is a server as this one sees it now.
type Seen struct {
	ID record.ServerID
	Link
	Self  bool
	Votes bool // it counts toward a majority of the cluster
	Door  bool // it holds no volumes
}

// Linked reports whether the server is this one, or has a link.
func (s Seen) Linked() bool { return s.Self || s.Session != 0 }

// Answers reports whether the server can be asked anything.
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

// Of returns a server, and false if the cluster has none with that id.
func (v View) Of(id record.ServerID) (Seen, bool) {
	if i := slices.IndexFunc(v, func(s Seen) bool { return s.ID == id }); i >= 0 {
		return v[i], true
	}
	return Seen{}, false
}

// Acting returns the server that does the work which the cluster needs only once, such as granting moves and
// balancing masters: the first that works and is not in a crash loop. It is zero on a door that reaches none.
//
// Each side of a partition has its own, so no safety may rest on this choice.
func (v View) Acting() Seen {
	if i := slices.IndexFunc(v, func(s Seen) bool { return s.Works() && !s.Shaky }); i >= 0 {
		return v[i]
	}
	return Seen{}
}

package operation

import (
	"net/url"
	"reflect"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// Comes from: a request's path, query and body. Does: lists the volumes that the request names, and the rights that its
// flags need. Goes to: the access check of package admin.

// Naming says among which volumes a name or a uuid is looked up.
type Naming int

// The kinds of volumes that a request can name.
const (
	Living          Naming = iota // a volume of the cluster
	NewName                       // no volume yet: the request gives this name to one
	Removed                       // a removed volume that the servers still keep
	LivingOrRemoved               // as Living, but NAME~UUID may also be a removed volume
	Archived                      // a volume in the archive
)

// Named is a volume as a request names it.
type Named struct {
	Naming Naming
	Name   string // of an Archived volume this may also be its uuid, or the beginning of that
	UUID   string // unchecked text; if it is given, the handler goes by the uuid, whatever Name says
}

// Needs is what a request needs the rights for.
type Needs struct {
	// Volumes lists the volumes for which the request needs its route's action. The volume in the path comes first.
	// Without any, the request is about the whole cluster.
	Volumes []Named
	// Rights lists the further rights that the request's flags and parameters need.
	Rights []access.Action
	// Cloned is the snapshot that a clone reads of the first volume. If it is a template, that volume may be foreign.
	Cloned string
}

// Volume adds a volume, unless the request has left its name out.
func (n *Needs) Volume(naming Naming, name string) {
	if name != "" {
		n.Volumes = append(n.Volumes, Named{Naming: naming, Name: name})
	}
}

// UUID is like Volume, for a volume that the request names by its uuid.
func (n *Needs) UUID(naming Naming, uuid string) {
	if uuid != "" {
		n.Volumes = append(n.Volumes, Named{Naming: naming, UUID: uuid})
	}
}

// Right adds a right if any of the conditions holds.
func (n *Needs) Right(action access.Action, conditions ...bool) {
	if slices.Contains(conditions, true) && !slices.Contains(n.Rights, action) {
		n.Rights = append(n.Rights, action)
	}
}

// Place adds the right that it takes to name an archive other than the cluster's own.
func (n *Needs) Place(p client.ArchivePlace) { n.Right(access.NamePath, p.URL != "", p.Key != "") }

// Options adds the right that it takes to give a new volume's image a path.
func (n *Needs) Options(values map[string]string) {
	n.Right(access.NamePath, values[option.Image] != "")
}

// NeedsFunc adds to Needs what a request's query or body names. InQuery and InBody make one.
type NeedsFunc struct {
	Body reflect.Type // the type of body that add reads, or nil
	add  func(query url.Values, body any, n *Needs)
}

// InQuery finds the needs in a request's query.
func InQuery(add func(url.Values, *Needs)) NeedsFunc {
	return NeedsFunc{add: func(query url.Values, _ any, n *Needs) { add(query, n) }}
}

// InBody finds the needs in a request's body.
func InBody[Body any](add func(*Body, *Needs)) NeedsFunc {
	return NeedsFunc{reflect.TypeFor[Body](), func(_ url.Values, body any, n *Needs) {
		if q, ok := body.(*Body); ok { // only an admin gets on with a body that cannot be decoded
			add(q, n)
		}
	}}
}

// NeedsOf returns what a request to the route needs. name is the value of {name} in its path.
func (rt *Route) NeedsOf(name string, query url.Values, body any) (n Needs) {
	if name != "" {
		n.Volumes = []Named{{rt.PathNames, name, query.Get(client.UUIDParameter)}}
	}
	for _, flag := range rt.Overrides {
		n.Right(access.Override, query.Has(flag.Name))
	}
	if rt.Needs.add != nil {
		rt.Needs.add(query, body, &n)
	}
	return n
}

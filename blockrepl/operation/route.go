package operation

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// Route declares an operation. It is a row of the table of routes.
type Route struct {
	// Name names a command as the command line does, for the audit trail and for Call. A query has none.
	Name string
	// Events lists the kinds of events that get the command's sender as their actor.
	Events []client.EventKind
	Cases  []Case // the first match counts

	// Pattern is the method and the path, as http.ServeMux reads them. In a path, {name} is always a volume's name.
	Pattern string
	Summary string
	// Action is the right that every request needs. A route without one is refused, even to an admin.
	Action access.Action
	Query  []Parameter // without the parameter uuid, which every route with {name} takes
	Handler

	Changes    bool // a request may change something, unless it is a dry run
	Internal   bool // the route is meant for blockrepl's own commands, servers or page, and not for programs
	Monitoring bool // the metrics address serves the route too
	AtDoor     bool // a limited door (proxy) serves the route, because it concerns only that door
	Frequent   bool // the route is called several times a second, so the log leaves its requests out
	Direct     bool // only the server's own addresses serve the route, and no other server can forward it
	// Filtered lets an identity that is limited to projects send a request that names no volume, or that names a
	// backup. The handler must then build its answer from what that identity may see.
	Filtered bool
	// Adapter marks a route that changes things only through Calls, which check the further rights and are audited in
	// its place. It gets an entry only for a failure of its own, and no Guard sees it.
	Adapter bool
	// StartsJob makes a request without the parameter Wait an adapter: it starts a job, which Calls the route with Wait.
	StartsJob bool

	PathNames Naming // what {name} stands for
	Needs     NeedsFunc
	Overrides []Parameter // the flags of Query that need the right Override
	Lookup    Lookup
	// Absent, if not nil, is the answer for a volume that does not exist. Otherwise that is an error.
	Absent any
	// Forwardable makes a server without the volume forward the request to a server that has it.
	Forwardable bool
	// Repeatable makes a server forward the command if its copy is removed before the command takes effect, as happens
	// in a drain.
	Repeatable bool
}

// Parameter is a parameter of a route's query.
type Parameter struct {
	Name    string
	Type    ParameterType
	Summary string
}

// ParameterType is the type of a parameter's value.
type ParameterType string

// The types of parameters.
const (
	Text   ParameterType = "text"
	Number ParameterType = "number"
	Flag   ParameterType = "flag" // counts if it is present; ReadQuery removes one that is false
	List   ParameterType = "list" // a text that may be repeated
)

// Method returns the route's HTTP method, or "" if the route takes every method.
func (rt *Route) Method() string {
	method, _, _ := strings.Cut(rt.Pattern, "/")
	return strings.TrimSpace(method)
}

// Path returns the path of the route's pattern.
func (rt *Route) Path() string { return rt.Pattern[strings.Index(rt.Pattern, "/"):] }

// Parameters returns all parameters of the route's query.
func (rt *Route) Parameters() []Parameter {
	if !strings.Contains(rt.Pattern, "{name}") {
		return rt.Query
	}
	return append(slices.Clone(rt.Query), Parameter{client.UUIDParameter, Text, "Reach only the volume with this uuid, whatever its name is now."})
}

// Case is a kind of request that the audit trail treats differently from the others of its route.
type Case struct {
	name    string // "" if the request gets no entry
	events  []client.EventKind
	matches func(body any) bool
}

// When gives the matching requests a name and events of their own.
func When[Body any](matches func(*Body) bool, name string, events ...client.EventKind) Case {
	return Case{name, events, func(body any) bool {
		q, ok := body.(*Body)
		return ok && matches(q)
	}}
}

// Unaudited keeps the matching requests out of the audit trail, unless they are denied.
func Unaudited[Body any](matches func(*Body) bool) Case { return When(matches, "") }

// IsAdapter reports whether a request with this query changes things only through Calls.
func (rt *Route) IsAdapter(query url.Values) bool {
	return rt.Adapter || rt.StartsJob && !query.Has(Wait.Name)
}

// Command returns the name of a request, and whether it is a command that the audit trail records, unless it is a dry
// run or an adapter. A query is named by its route's pattern. body may be nil.
func (rt *Route) Command(body any) (name string, audited bool) {
	name = cmp.Or(rt.Name, rt.Pattern, "unknown request")
	audited = rt.Changes
	for _, c := range rt.Cases {
		if c.matches(body) {
			return cmp.Or(c.name, name), audited && c.name != ""
		}
	}
	return name, audited
}

// EventsOf returns the kinds of events that each command causes.
func EventsOf(routes []Route) map[string][]client.EventKind {
	events := map[string][]client.EventKind{}
	for i := range routes {
		rt := &routes[i]
		events[rt.Name] = append(events[rt.Name], rt.Events...)
		for _, c := range rt.Cases {
			events[c.name] = append(events[c.name], c.events...)
		}
	}
	return events
}

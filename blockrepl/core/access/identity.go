package access

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// Role is a set of rights. The zero Role has only the right Enter.
type Role string

// The roles.
const (
	Viewer   Role = "viewer"   // sees
	Operator Role = "operator" // does all that a volume's user needs, in some projects
	Admin    Role = "admin"    // does everything
	// Renewer is a server that connects to another without a link, in order to renew a certificate.
	Renewer Role = "renewer"
)

// Kind says how a server has learned an identity.
type Kind string

// The kinds of identity.
const (
	Certificate Kind = "certificate" // Name is the certificate's holder
	LocalUser   Kind = "local"       // Name and UID are those of a user of the server's host
	Anonymous   Kind = "anonymous"   // the address asks for no proof, as the metrics address does
	Server      Kind = "server"      // Name is a server that acts by itself, or that does not say for whom it acts
)

// Identity says who has sent a request. The zero Identity is a stranger. Servers send identities to each other as JSON.
type Identity struct {
	Kind Kind   `json:"kind,omitempty"`
	Name string `json:"name,omitempty"`
	UID  int    `json:"uid,omitempty"` // has a meaning only for a LocalUser
	Role Role   `json:"role,omitempty"`
	// Projects names the projects to which an operator or a viewer is limited. A viewer without any sees the whole
	// cluster, and an operator without any may do nothing.
	Projects []string `json:"projects,omitempty"`
	From     string   `json:"from,omitempty"` // the address that the request came from
	At       string   `json:"at,omitempty"`   // the server that received the request from the client
	// For is what has asked a plugin to send the request. It is the plugin's own word, so it grants nothing.
	For string `json:"for,omitempty"`
	// Command and Volumes name the command for which work is done, so that its events can name their actor. They grant
	// nothing either.
	Command string   `json:"command,omitempty"`
	Volumes []string `json:"volumes,omitempty"`
	// FromArchive marks an admin's work that brings the volumes of an archive along with that archive's quotas. Only a
	// server sets it.
	FromArchive bool `json:"from_archive,omitempty"`
}

// OfServer returns the identity of a server's own work.
func OfServer(name string) Identity {
	return Identity{Kind: Server, Name: name, Role: Admin, At: name}
}

// Limited reports whether id may see only the volumes of its projects.
func (id Identity) Limited() bool { return id.Role == Operator || len(id.Projects) > 0 }

// Team names the projects against whose share of a counted limit the requests of id count, or is "" for none.
func (id Identity) Team() string { return strings.Join(slices.Sorted(slices.Values(id.Projects)), ",") }

// Sees reports whether id may know of the volumes of a project. "" stands for the volumes that belong to no project.
func (id Identity) Sees(project string) bool { return id.Has(See) && id.reaches(project) }

func (id Identity) reaches(project string) bool {
	return !id.Limited() || project != "" && slices.Contains(id.Projects, project)
}

// String names id for people, as in "operator eve" or "local user root (uid 0)".
func (id Identity) String() string {
	switch {
	case id.Kind == LocalUser:
		return fmt.Sprintf("local user %s (uid %d)", id.Name, id.UID)
	case id.Kind == Server, id.Role == Renewer:
		return "server " + id.Name
	case id.Role == "" && id.Name == "":
		return "a stranger"
	case id.Role == "":
		return id.Name
	case id.Name == "":
		return "an anonymous " + string(id.Role)
	}
	return string(id.Role) + " " + id.Name
}

type identityKey struct{}

// With returns a context whose work is done for id.
func With(ctx context.Context, id Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, id)
}

// From returns the identity that ctx carries. Without one it returns the zero Identity, which has no role, and false.
func From(ctx context.Context) (id Identity, ok bool) {
	id, ok = ctx.Value(identityKey{}).(Identity)
	return id, ok
}

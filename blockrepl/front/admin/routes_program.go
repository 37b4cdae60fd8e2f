package admin

import (
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// programRoutes returns the routes that need the server's configuration, keys or NBD clients. The program that runs
// the server gives them their handlers, with API.Handle.
func programRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: "GET /v1/config", Action: access.See, Direct: true, AtDoor: true,
		Summary: "Show the configuration that this server runs with.",
		Handler: byProgram[operation.None, operation.None]().Answering("application/toml"),
	}, {
		Pattern: "GET /v1/dependents", Action: access.See, Direct: true, AtDoor: true,
		Summary: "List the clients that a restart of this server may disconnect for good.",
		Handler: byProgram[operation.None, []string](),
	}, {
		Name:    "reconnect",
		Pattern: "POST " + client.ReconnectPath, Action: access.Resize, Changes: true, Direct: true, AtDoor: true,
		Summary: "Close the connections to a volume that have asked to learn a new size by reconnecting.",
		Query:   []operation.Parameter{{Name: "size_bytes", Type: operation.Number, Summary: "Spare the connections that have this size already."}},
		Cases: []operation.Case{
			operation.Unaudited(func(q *client.ReconnectRequest) bool { return !q.QEMU }), // the last step of a resize, which has its own entry
		},
		Handler: byProgram[client.ReconnectRequest, client.ReconnectReport](),
		Needs:   operation.InBody(func(q *client.ReconnectRequest, n *operation.Needs) { n.Volume(operation.Living, q.Volume) }),
	}, {
		Name:    "volume expect",
		Pattern: "POST " + client.ExpectPath, Action: access.Attach, Changes: true, Direct: true, AtDoor: true,
		Summary: "Announce that the next QEMU to open a volume on this host is the target of a live migration.",
		Handler: byProgram[client.ExpectRequest, client.ExpectReport](),
		Needs:   operation.InBody(func(q *client.ExpectRequest, n *operation.Needs) { n.Volume(operation.Living, q.Volume) }),
	}, {
		Pattern: "GET " + client.ImportPath, Action: access.Import, Filtered: true, Internal: true,
		Summary: "Find out whether this server takes imports.",
		Handler: byProgram[operation.None, operation.None](),
	}, {
		Name:    "volume import",
		Pattern: "POST " + client.ImportPath, Action: access.Import, Changes: true,
		Summary: "Write pieces of data to an unfinished volume.",
		Query: []operation.Parameter{{Name: "volume", Type: operation.Text, Summary: "The volume's name, which ends in .partial. Required."}, {Name: client.UUIDParameter, Type: operation.Text, Summary: "The volume's uuid. Required."},
			{Name: "reserve_bytes", Type: operation.Text, Summary: "Reserve the space for this much data at once, and for further data as it arrives. Stop if a server lacks the space."}},
		Handler: operation.Handler{RequestMedia: client.ImportMediaType, Answer: operation.TypeOf[client.ImportReport]()},
		Needs: operation.InQuery(func(q url.Values, n *operation.Needs) {
			n.Volumes = append(n.Volumes, operation.Named{Naming: operation.Living, Name: q.Get("volume"), UUID: q.Get(client.UUIDParameter)})
		}),
	}, {
		Name:    "server invite",
		Pattern: "POST /v1/invite", Action: access.ManageServers, Changes: true, Internal: true, Direct: true,
		Summary: "Store the invitation of a new server.",
		Handler: byProgram[client.InviteRequest, client.InviteReport](),
	}, {
		Pattern: "POST " + client.PlanInvitePath, Action: access.ManageServers, Internal: true, Direct: true,
		Summary: "Check an invitation without storing it.",
		Handler: byProgram[client.InviteRequest, client.InviteReport](),
	}, {
		Name:    "join",
		Pattern: "POST " + client.JoinPath, Action: access.Enter, Changes: true, Internal: true, Direct: true,
		Summary: "Join the cluster with an invitation's token.",
		Handler: byProgram[client.JoinRequest, client.JoinReport](),
	}, {
		Pattern: "POST " + client.PlanJoinPath, Action: access.Enter, Internal: true, Direct: true,
		Summary: "Check an invitation's token without using it.",
		Handler: byProgram[client.JoinRequest, client.JoinReport](),
	}, {
		Pattern: "GET /v1/certificates/doors", Action: access.ManageCertificates, Internal: true,
		Summary: "List the limited doors, whose certificates a renewal includes.",
		Handler: byProgram[operation.None, []string](),
	}, {
		Pattern: "POST /v1/certificates/{server}/request", Action: access.ManageCertificates, Internal: true,
		Summary: "Fetch a named server's signing request.",
		Handler: byProgram[operation.None, client.SigningRequest](),
	}, {
		Name: "cert install", Events: []client.EventKind{client.EventCertificateRenewed},
		Pattern: "POST /v1/certificates/{server}/install", Action: access.ManageCertificates, Changes: true, Internal: true,
		Summary: "Install a named server's new certificate.",
		Handler: byProgram[client.SignedCertificate, struct{}](),
	}, {
		Pattern: "POST /v1/certificate/request", Action: access.Renew, Internal: true, AtDoor: true,
		Summary: "Make this server's signing request.",
		Handler: byProgram[operation.None, client.SigningRequest](),
	}, {
		Name: "cert install", Events: []client.EventKind{client.EventCertificateRenewed},
		Pattern: "POST /v1/certificate/install", Action: access.Renew, Changes: true, Internal: true, AtDoor: true,
		Summary: "Install this server's new certificate.",
		Handler: byProgram[client.SignedCertificate, struct{}](),
	}}
}

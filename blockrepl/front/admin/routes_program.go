package admin

import (
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// programRoutes returns the routes that need the server's configuration, keys or NBD clients. The program that runs
// the server gives them their handlers, with API.Handle.
func programRoutes() []Route {
	return []Route{{
		Pattern: "GET /v1/config", Action: access.See, Direct: true, AtDoor: true,
		Summary: "Show the configuration that this server runs with.",
		Handler: byProgram[none, none]().answering("application/toml"),
	}, {
		Pattern: "GET /v1/dependents", Action: access.See, Direct: true, AtDoor: true,
		Summary: "List the clients that a restart of this server may disconnect for good.",
		Handler: byProgram[none, []string](),
	}, {
		Pattern: "POST " + client.ReconnectPath, Action: access.Resize, Changes: true, Direct: true, AtDoor: true,
		Summary: "Close the connections to a volume that have asked to learn a new size by reconnecting.",
		Handler: byProgram[client.ReconnectRequest, client.ReconnectReport](),
		needs:   inBody(func(q *client.ReconnectRequest, n *Needs) { n.volume(Living, q.Volume) }),
	}, {
		Pattern: "GET " + client.ImportPath, Action: access.Import, Filtered: true, Internal: true,
		Summary: "Find out whether this server takes imports.",
		Handler: byProgram[none, none](),
	}, {
		Pattern: "POST " + client.ImportPath, Action: access.Import, Changes: true,
		Summary: "Write pieces of data to an unfinished volume.",
		Query: []Parameter{{"volume", Text, "The volume's name, which ends in .partial. Required."}, {client.UUIDParameter, Text, "The volume's uuid. Required."},
			{"reserve_bytes", Text, "Reserve the space for this much data at once, and for further data as it arrives. Stop if a server lacks the space."}},
		Handler: Handler{RequestMedia: client.ImportMediaType, Answer: typeOf[client.ImportReport]()},
		needs: inQuery(func(q url.Values, n *Needs) {
			n.Volumes = append(n.Volumes, Named{Living, q.Get("volume"), q.Get(client.UUIDParameter)})
		}),
	}, {
		Pattern: "POST /v1/invite", Action: access.ManageServers, Changes: true, Secret: true, Internal: true, Direct: true,
		Summary: "Store the invitation of a new server.",
		Handler: byProgram[client.InviteRequest, client.InviteReport](),
	}, {
		Pattern: "POST " + client.PlanInvitePath, Action: access.ManageServers, Secret: true, Internal: true, Direct: true,
		Summary: "Check an invitation without storing it.",
		Handler: byProgram[client.InviteRequest, client.InviteReport](),
	}, {
		Pattern: "POST " + client.JoinPath, Action: access.Enter, Changes: true, Secret: true, Internal: true, Direct: true,
		Summary: "Join the cluster with an invitation's token.",
		Handler: byProgram[client.JoinRequest, client.JoinReport](),
	}, {
		Pattern: "POST " + client.PlanJoinPath, Action: access.Enter, Secret: true, Internal: true, Direct: true,
		Summary: "Check an invitation's token without using it.",
		Handler: byProgram[client.JoinRequest, client.JoinReport](),
	}, {
		Pattern: "GET /v1/certificates/doors", Action: access.ManageCertificates, Internal: true,
		Summary: "List the limited doors, whose certificates a renewal includes.",
		Handler: byProgram[none, []string](),
	}, {
		Pattern: "POST /v1/certificates/{server}/request", Action: access.ManageCertificates, Internal: true,
		Summary: "Fetch a named server's signing request.",
		Handler: byProgram[none, client.SigningRequest](),
	}, {
		Pattern: "POST /v1/certificates/{server}/install", Action: access.ManageCertificates, Changes: true, Internal: true,
		Summary: "Install a named server's new certificate.",
		Handler: byProgram[client.SignedCertificate, struct{}](),
	}, {
		Pattern: "POST /v1/certificate/request", Action: access.Renew, Internal: true, AtDoor: true,
		Summary: "Make this server's signing request.",
		Handler: byProgram[none, client.SigningRequest](),
	}, {
		Pattern: "POST /v1/certificate/install", Action: access.Renew, Changes: true, Internal: true, AtDoor: true,
		Summary: "Install this server's new certificate.",
		Handler: byProgram[client.SignedCertificate, struct{}](),
	}}
}

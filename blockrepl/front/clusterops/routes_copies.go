package clusterops

import (
	"context"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// copyRoutes returns the routes about a volume's copies: its master, its members, their images and their journals.
func (s *service) copyRoutes() []operation.Route {
	return []operation.Route{{
		Name: "volume promote", Events: []client.EventKind{client.EventMaster},
		Pattern: "POST /v1/volumes/{name}/promotions", Action: access.ManageCopies, Changes: true, Lookup: operation.MasterlessLookup,
		Summary: "Make a server the volume's master, or fail.",
		Query: []operation.Parameter{
			{Name: "server", Type: operation.Text, Summary: "The new master. By default, the server that is asked."},
			{Name: client.AutomaticParameter, Type: operation.Flag, Summary: "Do not note the master as an operator's choice."},
		},
		Handler: operation.OnVolume(func(ctx context.Context, v *volume.Volume, q client.PromoteRequest) (client.PromoteReport, error) {
			q.Automatic = operation.InputOf(ctx).Query.Has(client.AutomaticParameter)
			return s.promote(ctx, v, q)
		}).Around(toCandidate),
	}, {
		Name: "volume member exclude", Events: []client.EventKind{client.EventExcluded},
		Pattern: "POST /v1/volumes/{name}/forget", Action: access.ManageCopies, Changes: true, Forwardable: true, Lookup: operation.MasterlessLookup,
		Summary: "Stop waiting for a server's copy of the volume.",
		Handler: operation.OnVolume(s.forget),
	}, {
		Name: "volume resolve", Events: []client.EventKind{client.EventMaster, client.EventSplitOver},
		Pattern: "POST /v1/volumes/{name}/resolve", Action: access.ManageCopies, Changes: true, Forwardable: true, Lookup: operation.MasterlessLookup,
		Summary: "End a split brain by keeping one server's side.",
		Handler: operation.OnVolume(s.resolve),
	}, {
		Name: "volume member", Events: []client.EventKind{client.EventMember, client.EventMemberGone},
		Pattern: "POST /v1/volumes/{name}/member", Action: access.ManageCopies, Changes: true, Forwardable: true,
		Summary: "Add a server to the volume, change its role, or remove it.",
		Handler: operation.OnVolume(s.member),
	}, {
		Name:    "volume scrub",
		Pattern: "POST /v1/volumes/{name}/verify", Action: access.ManageCopies, Changes: true,
		Summary: "Compare the volume's copies, and repair them if asked.",
		Handler: operation.OnVolume(s.verify).Around(s.verifyElsewhere),
	}, {
		Name:    "journal drop",
		Pattern: "POST /v1/volumes/{name}/drop", Action: access.ManageCopies, Changes: true, Lookup: operation.MasterlessLookup,
		Summary: "Delete a quarantine of this server's journal.",
		Handler: operation.OnVolume(s.drop),
	}, {
		Name: "volume recover", Events: []client.EventKind{client.EventRestored},
		Pattern: "POST /v1/recover", Action: access.ManageCopies, Changes: true,
		Summary: "Rebuild a volume from an image that a server has found.",
		Handler: operation.Here("volume recover", s.recovery.Recover),
		Needs:   operation.InBody(func(q *client.RecoverRequest, n *operation.Needs) { n.Volume(operation.NewName, q.Volume) }),
	}, {
		Pattern: "GET /v1/volumes/{name}/journal", Action: access.See,
		Summary: "Stream the records of this server's journal.",
		Query: []operation.Parameter{
			{Name: "from", Type: operation.Number, Summary: "The first record's number."},
			{Name: "to", Type: operation.Number, Summary: "The last record's number."},
			{Name: "limit", Type: operation.Number, Summary: "The most records."},
			{Name: "quarantine", Type: operation.Text, Summary: "Read this quarantine in place of the journal."},
			{Name: "data", Type: operation.Number, Summary: "If 1, include the payloads."},
			{Name: "raw", Type: operation.Number, Summary: "If 1, send the records' own bytes in place of JSON."},
		},
		Handler: operation.RawOnVolume[client.JournalRecord](streamJournal).Answering("application/x-ndjson"),
		Needs:   operation.InQuery(func(q url.Values, n *operation.Needs) { n.Right(access.Read, q.Has("data"), q.Has("raw")) }),
	}, {
		Pattern: "GET /v1/volumes/{name}/journal/info", Action: access.See,
		Summary: "Describe this server's journal of the volume.",
		Handler: operation.GetOnVolume(s.journalInfo),
	}, {
		Pattern: "GET /v1/volumes/{name}/journal/verify", Action: access.See,
		Summary: "Check the checksums of this server's journal of the volume.",
		Handler: operation.GetOnVolume(journalVerify),
	}}
}

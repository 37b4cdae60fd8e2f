package admin

import (
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// copyRoutes returns the routes about a volume's copies: its master, its members, their images and their journals.
func (d *API) copyRoutes() []Route {
	return []Route{{
		Pattern: "POST /v1/volumes/{name}/promote", Action: access.ManageCopies, Changes: true, lookup: masterlessLookup,
		Summary: "Make this server the volume's master.",
		Query:   []Parameter{{client.AutomaticParameter, Flag, "Do not note the master as an operator's choice."}},
		Handler: command(d, d.promote),
	}, {
		Pattern: "POST /v1/volumes/{name}/forget", Action: access.ManageCopies, Changes: true, forwardable: true, lookup: masterlessLookup,
		Summary: "Stop waiting for a server's copy of the volume.",
		Handler: command(d, d.forget),
	}, {
		Pattern: "POST /v1/volumes/{name}/resolve", Action: access.ManageCopies, Changes: true, forwardable: true, lookup: masterlessLookup,
		Summary: "End a split brain by keeping one server's side.",
		Handler: command(d, d.resolve),
	}, {
		Pattern: "POST /v1/volumes/{name}/member", Action: access.ManageCopies, Changes: true, forwardable: true,
		Summary: "Add a server to the volume, change its role, or remove it.",
		Handler: command(d, d.member),
	}, {
		Pattern: "POST /v1/volumes/{name}/verify", Action: access.ManageCopies, Changes: true,
		Summary: "Compare the volume's copies, and repair them if asked.",
		Handler: command(d, d.verify),
	}, {
		Pattern: "POST /v1/volumes/{name}/drop", Action: access.ManageCopies, Changes: true, lookup: masterlessLookup,
		Summary: "Delete a quarantine of this server's journal.",
		Handler: command(d, d.drop),
	}, {
		Pattern: "POST /v1/recover", Action: access.ManageCopies, Changes: true,
		Summary: "Rebuild a volume from an image that a server has found.",
		Handler: here(d, "volume recover", d.recovery.Recover),
		needs:   inBody(func(q *client.RecoverRequest, n *Needs) { n.volume(NewName, q.Volume) }),
	}, {
		Pattern: "GET /v1/volumes/{name}/journal", Action: access.See,
		Summary: "Stream the records of this server's journal.",
		Query: []Parameter{
			{"from", Number, "The first record's number."},
			{"to", Number, "The last record's number."},
			{"limit", Number, "The most records."},
			{"quarantine", Text, "Read this quarantine in place of the journal."},
			{"data", Number, "If 1, include the payloads."},
			{"raw", Number, "If 1, send the records' own bytes in place of JSON."},
		},
		Handler: query[client.JournalRecord](d, streamJournal).answering("application/x-ndjson"),
		needs:   inQuery(func(q url.Values, n *Needs) { n.right(access.Read, q.Has("data"), q.Has("raw")) }),
	}, {
		Pattern: "GET /v1/volumes/{name}/journal/info", Action: access.See,
		Summary: "Describe this server's journal of the volume.",
		Handler: query[client.JournalInfo](d, d.journalInfo),
	}, {
		Pattern: "GET /v1/volumes/{name}/journal/verify", Action: access.See,
		Summary: "Check the checksums of this server's journal of the volume.",
		Handler: query[client.JournalVerify](d, journalVerify),
	}}
}

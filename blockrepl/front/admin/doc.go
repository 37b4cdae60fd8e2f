// Package admin is a server's HTTP API: status, commands, metrics, recent events and journal records, using
// the types of package client.
//
// It makes no decisions. A command becomes an event for the volume's state machine or, for disk work, a call
// into package server. This package turns the resulting facts into text.
//
//	api.go              API, and the services that it uses
//	routes.go           the one table of routes; its rows are in routes_*.go
//	gate.go             the way of every request: its route, its sender, its handler and its outcome
//	needs.go            the volumes that a request names, and the rights that its flags need
//	rights.go           the access check, and its refusals
//	owners.go           finds the volume that a request names, and its project
//	view.go             builds the answers for a sender who is limited to projects; view_events.go has the events and jobs
//	audit.go            describes commands and refusals for the audit trail
//	audit_failure.go    finds the failures in reports that have the status 200
//	openapi.go          describes the table of routes in OpenAPI
//	handlers.go         makes a route's handler from a typed function
//	commands.go         one function for each command
//	volume_commands.go  commands that concern several servers, or a volume that is not there yet
//	forward.go          passes a request on to the server that must answer it
//	report.go           the status of a volume, and the report of a promotion
//	poll.go             the status of the whole cluster
//	list.go             the list of volumes
//	selection.go        which volumes a request for either means, and which servers it needs
//	trouble.go          adds the problems of this server's disks and clients to the status
//	records.go          records and quarantines, also for a stopped server's journal
//	metrics.go          the status as numbers
//	metrics_brief.go    the same for many volumes
//	guard.go            the HTTP servers: checks against foreign web pages, and limits
//
// # A new command
//
//  1. In package client, command.go: the request, the report and the method.
//  2. Here, in commands.go: a method of API that takes the request and returns the report.
//     An error that wraps server.ErrBadRequest or replica.ErrRefused selects the error
//     code; its text should name the next step.
//  3. In one of routes_*.go: its row, with the right that it needs, and the volumes that its body names.
//  4. In cmd/blockrepl/commands: a file of its own, with the help text.
//
// Commands for a volume that does not exist yet, such as create, belong in volume_commands.go.
//
// To extend the status, add a field to client.VolumeStatus and set it in report.go.
package admin

// Package admin is a server's HTTP API: status, commands, metrics, recent events and journal records, using
// the types of package client.
//
// It makes no decisions. A command becomes an event for the volume's state machine or, for disk work, a call
// into package server.
//
//	api.go              API, and its options
//	routes.go           the one table of routes; its rows are in routes_*.go
//	gate.go             the way of every request: its route, its sender, its handler and its outcome
//	invoke.go           the same way for an operation that is called from Go
//	rights.go           the access check, and its refusals
//	owners.go           finds the volume that a request names, and its project
//	view.go             builds the answers for a sender who is limited to projects; view_events.go has the events and jobs
//	attempt.go          reports commands and refusals to the plug that keeps the audit trail
//	force.go            reads the field force of a server of 0.7.0
//	openapi.go          describes the table of routes in OpenAPI
//	handlers.go         runs a request's operation, and answers
//	forward.go          passes a request on to the server that must answer it
//	status.go           answers with the status and the list of volumes, which package status gathers
//	metrics.go          the status as numbers
//	metrics_brief.go    the same for many volumes
//	guard.go            the HTTP servers: checks against foreign web pages, and limits
//
// Package operation explains how a command is declared.
package admin

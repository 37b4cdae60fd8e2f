package operation

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Attempt is a command or a forbidden request, as the access check has seen it.
type Attempt struct {
	// Route is the request's row. For /v1/servers/{server}/PATH it is the row of /v1/PATH, unlike Input.Route.
	Route       *Route
	Input       *Input
	Identity    access.Identity
	Body        any  // nil without a body that can be decoded
	Undecoded   bool // the request has a body that cannot be decoded
	Volumes     []Named
	Server      string          // the server that must run the request, or ""
	ForwardedBy record.ServerID // zero if the request came straight from its sender
	Step        bool            // see At.Step
}

// Ending says how an Attempt has ended.
type Ending struct {
	Outcome   client.Outcome
	Failure   *client.CommandError // what the sender was told, or nil
	Denied    error                // the access check's true reason, which the sender may not learn
	Hidden    bool                 // the request was denied because a volume is outside the sender's projects
	Forbidden bool                 // the access check or the operation has found that the sender lacks a right
}

// Recorder records one Attempt.
type Recorder interface {
	// Begin is called only for an admitted command. It returns the context in which the command runs.
	Begin(context.Context) context.Context
	// End is called once.
	End(Ending)
}

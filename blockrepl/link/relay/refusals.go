package relay

import "errors"

// Refusals that any part of a server may return for a request.
var (
	// ErrBadRequest marks an invalid request; a retry cannot succeed.
	ErrBadRequest = errors.New("bad request")
	// ErrNotFound means that a volume, snapshot, record or quarantine does not exist.
	ErrNotFound = errors.New("not found")
)

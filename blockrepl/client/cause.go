package client

import "errors"

// Cause says why a request has failed, more exactly than CommandError.Code. Later releases may add causes.
type Cause string

// The causes of failures.
const (
	CauseInvalid       Cause = "invalid"        // the request is malformed
	CauseNotFound      Cause = "not_found"      // the object does not exist
	CauseExists        Cause = "exists"         // the name is taken
	CauseAmbiguous     Cause = "ambiguous"      // several objects have the name
	CauseCannotShrink  Cause = "cannot_shrink"  // the volume is larger than the requested size
	CauseHeld          Cause = "held"           // the snapshot is held
	CauseInUse         Cause = "in_use"         // clients or other objects use the object
	CauseUnavailable   Cause = "unavailable"    // a server that the request needs is down or not ready
	CauseNoSpace       Cause = "no_space"       // a disk lacks the space
	CauseOverQuota     Cause = "over_quota"     // a project's quota would be exceeded
	CauseForbidden     Cause = "forbidden"      // the sender lacks a right
	CauseNeedsOverride Cause = "needs_override" // a safety check has failed, which the request may override
	CauseDamaged       Cause = "damaged"        // stored data is damaged
	CauseWrongKey      Cause = "wrong_key"      // the key is not the archive's
	CauseArchive       Cause = "archive"        // the archive cannot be read or written
	CauseState         Cause = "state"          // the object's state forbids the request in another way
	CauseUnclassified  Cause = "unclassified"   // the failure is no explicit refusal, so a change that has it has an unknown outcome
)

// LossOf returns what a request would delete, if it was refused with err because it does not accept that loss. Otherwise
// it returns "".
func LossOf(err error) string {
	if e, ok := errors.AsType[*CommandError](err); ok {
		return e.Loss
	}
	return ""
}

// CauseOf returns the cause that a server has given for err, or "".
func CauseOf(err error) Cause {
	if e, ok := errors.AsType[*CommandError](err); ok {
		return e.Cause
	}
	return ""
}

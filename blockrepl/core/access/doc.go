// Package access decides who may do what to which volume. It is pure: the caller finds out who has sent a request,
// and to which project a volume belongs.
//
//	identity.go  who sends a request, and how a context carries that
//	action.go    the rights, and the roles that have them
//	decide.go    the decision, and its two kinds of refusal
//	pattern.go   patterns of volume names
package access

package daemon

import (
	"errors"
	"sync"

	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: the configured permissions, and every open and close of an export. Does: tracks open exports,
// so that permissions can be revoked at run time. Goes to: export.go, which queries it, and reload.go, which
// updates it.

// errRevoked is the reason for closing a connection that is no longer permitted.
var errRevoked = errors.New("the client lost its permission")

// admission holds the current permissions and the open sessions.
type admission struct {
	mu    sync.Mutex // guards the fields below; no callbacks under it
	rules permissions
	// Invariant: rules allow every session. Bounded by limits.connections.
	sessions map[nbd.Disk]session
}

// session is one open export of one connection.
type session struct {
	client *nbd.Client
	volume string // the name that the client requested, which the rules refer to
	writes bool
}

func newAdmission(rules permissions) *admission {
	return &admission{rules: rules, sessions: map[nbd.Disk]session{}}
}

// access checks the current rules.
func (a *admission) access(tlsName, volume string) (writes, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.rules.access(tlsName, volume)
}

// enter registers a session until leave. It returns false if a reload revoked the permission after the call
// to access.
func (a *admission) enter(d nbd.Disk, v session) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.rules.allow(v) {
		return false
	}
	a.sessions[d] = v
	return true
}

func (a *admission) leave(d nbd.Disk) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.sessions, d)
}

// change replaces the rules and returns the sessions that they forbid. The caller must close those.
func (a *admission) change(rules permissions) []session {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rules = rules
	var revoked []session
	for d, v := range a.sessions {
		if !rules.allow(v) {
			revoked = append(revoked, v)
			delete(a.sessions, d)
		}
	}
	return revoked
}

// allow reports whether the session is permitted.
func (p permissions) allow(v session) bool {
	writes, ok := p.access(v.client.TLSName, v.volume)
	return ok && (writes || !v.writes)
}

package daemon

import (
	"errors"
	"sync"

	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: the configuration's permissions, and each export that is opened or
// closed. Does: knows who has what open, so that permissions can change meanwhile.
// Goes to: export.go, which asks it; reload.go, which changes it.

// errRevoked closes the connection of a client that may no longer do what it does.
var errRevoked = errors.New("the client lost its permission")

// admission is who may open what, and who has.
type admission struct {
	mu    sync.Mutex // guards what follows; nothing is called under it
	rules permissions
	// Invariant: rules allow everything that is in visits. Bounded by limits.connections.
	sessions map[nbd.Disk]session
}

// session is one open export of one connection.
type session struct {
	client *nbd.Client
	volume string // by the name that the client asked for, which the rules name
	writes bool
}

func newAdmission(rules permissions) *admission {
	return &admission{rules: rules, sessions: map[nbd.Disk]session{}}
}

// access is permissions.access, of now.
func (a *admission) access(tlsName, volume string) (writes, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.rules.access(tlsName, volume)
}

// enter notes a visit until leave; false when it is no longer allowed, since the
// rules have changed between access and here.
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

// change sets other rules and gives the visits that they do not allow: those are
// the caller's to end.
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

// allow reports whether the visit may go on as it is.
func (p permissions) allow(v session) bool {
	writes, ok := p.access(v.client.TLSName, v.volume)
	return ok && (writes || !v.writes)
}

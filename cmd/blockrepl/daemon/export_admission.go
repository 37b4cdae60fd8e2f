package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/journal/record"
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
	// projects returns the directory, which says whose a volume is. It is nil on a limited door (a proxy for some
	// volumes), which has no directory and leaves that check to the volume's members.
	projects func() *directory.Metadata
	// idOf asks the cluster for the id of the volume with a name. It returns zero if it gets no answer.
	idOf func(name string) record.VolumeID
	// Invariant: rules allow every session, except until sweep has seen a change of the directory. Bounded by
	// limits.connections and the number of tunnels.
	sessions map[*session]bool
}

// session is one open export of one connection.
type session struct {
	*door.Request // permissions are checked against the volume name in Export, even after a rename
	client        door.Client
	writes        bool
	backup        backupOwner // set only for a backup that this server has open
	sizeBytes     int64       // the size that the client was told; 0 if that is not known
	team          string      // set only on a limited door; see door.Opened.Team
	keysAtConnect *cert.Keys  // the server's TLS keys at the time when the client connected; nil without TLS
}

func newAdmission(rules permissions) *admission {
	return &admission{rules: rules, sessions: map[*session]bool{}, idOf: func(string) (unknown record.VolumeID) { return unknown }}
}

// mayOpen reports whether the current permissions and the projects let the client of r open the volume, and write to it.
func (a *admission) mayOpen(r *door.Request) (writes, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	writes, ok = a.rules.access(r.TLSName, r.Export.Volume)
	return writes, ok && a.inProjectsLocked(r)
}

// enter registers a session until ctx ends. It fails if a reload revoked the permission after the call to access.
func (a *admission) enter(ctx context.Context, v *session) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.allowLocked(v) {
		return fmt.Errorf("%w: %w", nbd.ErrHang, errRevoked)
	}
	a.sessions[v] = true
	context.AfterFunc(ctx, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.sessions, v)
	})
	return nil
}

func (a *admission) list() []*session {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Keys(a.sessions))
}

// leftBehind names the connected clients that may fail to reconnect once the server uses the TLS keys in now, as after
// a change of the CA.
func (a *admission) leftBehind(now *cert.Keys) (names []string) {
	for _, s := range a.list() {
		if c, own := s.client.(*nbd.Client); own && s.keysAtConnect != nil && now.LeftBehind(s.keysAtConnect, c.TLSCert) {
			names = append(names, cmp.Or(c.TLSName, c.Addr))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// change replaces the rules and returns the sessions that they forbid. The caller must close those.
func (a *admission) change(rules permissions) []*session {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rules = rules
	return a.sweepLocked()
}

// sweep returns the sessions that are no longer permitted. The caller must close those.
func (a *admission) sweep() []*session {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.sweepLocked()
}

func (a *admission) sweepLocked() (revoked []*session) {
	for v := range a.sessions {
		if !a.allowLocked(v) {
			revoked = append(revoked, v)
			delete(a.sessions, v)
		}
	}
	return revoked
}

func (a *admission) allowLocked(v *session) bool {
	if v.Export.Backup {
		return a.allowBackupLocked(v)
	}
	return a.rules.allow(v) && (v.Import || a.inProjectsLocked(v.Request))
}

// allow reports whether the configuration permits the session.
func (p permissions) allow(v *session) bool {
	writes, ok := p.access(v.TLSName, v.Export.Volume)
	return v.Import || ok && (writes || !v.writes)
}

// permissions maps certificate names to their access. A nil map allows everything.
type permissions map[string]config.Permission

func newPermissions(list []config.Permission) permissions {
	if len(list) == 0 {
		return nil
	}
	p := permissions{}
	for _, c := range list {
		p[c.Name] = c
	}
	return p
}

// access reports whether the named client may open the volume, and write to it.
func (p permissions) access(tlsName, volume string) (writes, ok bool) {
	if p == nil {
		return true, true
	}
	c, ok := p[tlsName]
	if !ok || tlsName == "" {
		return false, false
	}
	return c.Access == config.AccessReadWrite, len(c.Volumes) == 0 || slices.Contains(c.Volumes, volume)
}

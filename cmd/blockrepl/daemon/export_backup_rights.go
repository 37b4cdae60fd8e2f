package daemon

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: export_backup.go, and each check of an open backup. Does: decides whose backups a client may read. Goes
// to: package browse, which finds only those.

// backupOwner is what decides the project of a backup.
type backupOwner struct {
	volume    record.VolumeID
	projectID string // as the archive records it
}

// backupReader returns the identity with which the client of r looks for backups, or refuses the client.
func (a *admission) backupReader(r *door.Request) (access.Identity, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	reader, ok := a.backupReaderLocked(r)
	if !ok {
		return reader, fmt.Errorf("%w: only an operator, or a client that may read all volumes, may open backups", nbd.ErrNotPermitted)
	}
	return reader, nil
}

// backupReaderLocked refuses a client that is limited to named volumes, because a name may have meant somebody else's
// volume at the requested time. The identity is zero if the client may read all backups.
func (a *admission) backupReaderLocked(r *door.Request) (reader access.Identity, ok bool) {
	table, listed := a.rules[r.TLSName]
	switch {
	case a.rules != nil && (!listed || r.TLSName == "" || len(table.Volumes) > 0), len(r.Projects)+len(table.Projects) > 0 && !r.Operator:
		return reader, false
	case a.projects == nil: // the server checks the certificates, but it does not know this door's tables
		return reader, len(table.Projects) == 0
	}
	for _, limit := range [][]string{a.projects().CertifiedProjects(r.Projects, r.Issued), table.Projects, r.DoorProjects} {
		switch {
		case len(limit) == 0:
		case reader.Limited():
			reader.Projects = slices.DeleteFunc(reader.Projects, func(name string) bool { return !slices.Contains(limit, name) })
		default:
			reader = access.Identity{Kind: access.Certificate, Name: r.TLSName, Role: access.Operator, Projects: slices.Clone(limit)}
		}
	}
	return reader, true
}

func (a *admission) allowBackupLocked(s *session) bool {
	reader, ok := a.backupReaderLocked(s.Request)
	return ok && (!reader.Limited() || a.projects().ScopeOf(reader).HasBackup(s.backup.volume, s.backup.projectID))
}

package browse

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: library.go, before a backup gets its first user. Does: keeps one team from using up the open backups of
// a server. Goes to: the client's refusal.

const (
	// TeamMax bounds the backups that the operators of one project have in use on one server.
	TeamMax = 2
	// teamsMax bounds those of all projects together, so that an admin can always open some.
	teamsMax = OpenMax - 2
)

// teamOf returns the project against whose share a backup counts, or "" if the sender is not limited to projects.
func (l *Library) teamOf(ctx context.Context, id record.VolumeID, projectID string) string {
	if !l.server.Scope(ctx).Limited() {
		return ""
	}
	p, _ := l.server.Directory().Metadata().ProjectOfBackup(id, projectID)
	return p.Name
}

// checkShareLocked refuses a further backup to a team that has used up its share.
func (l *Library) checkShareLocked(team string) error {
	if team == "" {
		return nil
	}
	var own, all int
	for _, m := range l.moments {
		if m.users == 0 || m.team == "" {
			continue
		}
		all++
		if m.team == team {
			own++
		}
	}
	switch {
	case own >= TeamMax:
		return fmt.Errorf("project %s has %d backups open on this server, which is its limit; close one, or use another server", team, TeamMax)
	case all >= teamsMax:
		return fmt.Errorf("the projects have %d backups open on this server, which is their limit; use another server", teamsMax)
	}
	return nil
}

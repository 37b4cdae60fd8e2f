package browse

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: library.go, before a backup gets its first user. Does: keeps one team from using up the open backups of
// a server. Goes to: the client's refusal.

// teamsMax bounds the backups that all projects have in use on one server, so that an admin can always open some.
const teamsMax = OpenMax - 2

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
	if all >= teamsMax {
		return fmt.Errorf("the projects have %d backups open on this server, which is their limit; use another server", teamsMax)
	}
	if err := (fair.Limit{Max: teamsMax, What: "backups that projects can open on this server"}).Check(team, own, all); err != nil {
		return fmt.Errorf("%w; close one, or use another server", err)
	}
	return nil
}

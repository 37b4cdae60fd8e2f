package limited

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: tunnel.go. Does: divides a door's tunnels to this server among the door's projects. Goes to: the door,
// which divides its NBD connections by the same team.

// takeShare counts a tunnel to a volume until ctx ends, and returns the team that it counts for. The only project of
// a door may have all its tunnels, so that team is "".
func (g *guard) takeShare(ctx context.Context, volume string) (team string, err error) {
	if g.allows(volume) && g.servesSeveralProjects() { // the name of a backup may be another project's by now
		team = g.server.TeamOf(volume)
	}
	release, err := g.teams.Take(fair.Limit{Max: g.connsMax, What: "tunnels from door " + g.door.String() + " to this server"}, team)
	if err != nil {
		return "", fmt.Errorf("%w: %w", nbd.ErrHang, err) // so that the door tries another server
	}
	context.AfterFunc(ctx, release)
	return team, nil
}

func (g *guard) servesSeveralProjects() bool {
	served := 0
	for _, p := range g.server.Projects() {
		if _, overlaps := g.limit.Patterns.Overlap(p.Patterns); overlaps || slices.Contains(g.limit.Projects, p.Name) {
			served++
		}
	}
	return served > 1
}

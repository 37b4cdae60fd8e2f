package tenancy

import (
	"cmp"
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server's check of a new or undeleted volume. Does: keeps one project from using up the volumes that a
// server or the cluster can have. Goes to: the choice of another server, or the command's refusal.

// CheckTeam serves as lifecycle.Options.CheckTeam.
func (s *Service) CheckTeam(ctx context.Context, e *datadir.Entry) error {
	t := s.dir.Metadata()
	p, _ := t.ProjectOfName(e.Name)
	if t.TeamOf(e.Name) != "" && !quota.IsExempt(ctx, t, p) {
		c := counts{server: s.host.ID, runningMax: s.host.CountMax()}
		for _, v := range s.host.All() {
			c.running = append(c.running, v.ID())
		}
		for _, r := range s.host.Catalog.Removed() {
			c.removed = append(c.removed, r.UUID)
		}
		if err := c.check(t, p, e.IsRemoved()); err != nil {
			return fault.Because(client.CauseOverQuota, fmt.Errorf("%w: %v", replica.ErrRefused, err))
		}
	}
	if e.IsRemoved() { // an undeletion takes no space
		return nil
	}
	return s.checkBound(ctx, p)
}

// counts has the volumes of one server.
type counts struct {
	server           record.ServerID
	running, removed []record.VolumeID
	runningMax       int
}

// check returns an error if p has used up its share of a limit on volumes. An admin's quota for the number of volumes
// takes the place of the share of the running ones.
func (c *counts) check(t *directory.Metadata, p directory.Project, undeletes bool) (err error) {
	check := func(ids []record.VolumeID, limit int, what, advice string) {
		var tally fair.Tally
		for _, id := range ids {
			owner, _ := t.ProjectOfVolume(id)
			tally.Add(owner.Name, 1)
		}
		if refusal := tally.Check(fair.Limit{Max: limit, What: what}, p.Name); refusal != nil {
			err = cmp.Or(err, fmt.Errorf("%w; %s", refusal, advice))
		}
	}
	if p.Quota.Volumes == 0 {
		check(c.running, c.runningMax, fmt.Sprintf("volumes that server %s can have", c.server),
			"remove a volume, or have an admin type: "+finding.Run("project set", p.Name, "--max-volumes", "N").Text)
	}
	if undeletes {
		return err
	}
	check(c.removed, datadir.EntriesMax-datadir.VolumesMax, fmt.Sprintf("removed volumes that server %s can keep", c.server),
		"delete some for good; `"+finding.Run("volume list", "--all").Text+"` lists them")
	if 2*t.Len() >= directory.CreationsMax { // below that no project can have used up its share
		var deleted []record.VolumeID
		for _, v := range t.Volumes(directory.Gone) {
			deleted = append(deleted, v.ID)
		}
		const entriesEach = 2 // the volume, and the count of its backups
		check(deleted, directory.CreationsMax/entriesEach, "deleted volumes that the cluster can remember", "ask an admin of the cluster")
	}
	return err
}

package provision

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
)

// Comes from: a rename or a change of a project that takes volumes out of that project. Does: refuses it while such a
// volume has a share, which would go on admitting the former team's clients. Goes to: that command.

// LockLeaving refuses if one of the volumes that leave a project has a share. Otherwise it keeps the creations of shares
// waiting until unlock is called.
func (s *Service) LockLeaving(ctx context.Context, force bool, project string, leaves func(*directory.Volume) bool) (unlock func(), err error) {
	unlock = s.dir.Lock(ctx, creationLock)
	if err = s.dir.CatchUp(ctx, force); err == nil {
		err = checkLeaving(s.dir.Metadata(), project, leaves)
	}
	if err != nil {
		unlock()
		return nil, err
	}
	return unlock, nil
}

func checkLeaving(t *directory.Metadata, project string, leaves func(*directory.Volume) bool) error {
	p, _ := t.Project(project)
	var names []string
	for _, e := range sharemeta.Entries(t) {
		if v, _ := t.Volume(e.Volume); p.Owns(v.Name) && leaves(&v) {
			names = append(names, v.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	err := finding.Errorf("%w: %s would leave project %s with a share, which admits that project's clients; first type `%v`",
		replica.ErrRefused, units.Some(names, namesListedMax), project, finding.Run("share remove", names[0]))
	return fault.Because(client.CauseInUse, fault.WithFlagAdvice(err, "or, if these clients may keep their access, have an admin add --keep-shares"))
}

// checkProject refuses the creation if the volume has left the sender's projects since the access check.
func (c *creation) checkProject(ctx context.Context) error {
	if sender, _ := access.From(ctx); !c.dir.Metadata().ScopeOf(sender).HasVolume(c.v.Name(), c.v.UUID()) {
		return fmt.Errorf("%w: the volume has left your projects", relay.ErrNotFound)
	}
	return nil
}

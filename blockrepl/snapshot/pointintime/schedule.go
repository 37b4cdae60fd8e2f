package pointintime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/schedule"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
)

// Comes from: the sweep and the setting "bookmarks". Does: takes and removes the snapshots that package schedule
// names, on the master. Goes to: the replicated log.

const (
	// scheduleEvery is the interval between two checks for scheduled snapshots that are due.
	scheduleEvery = 10 * time.Second
	// scheduleWait bounds one round of taking and removing scheduled snapshots.
	scheduleWait = time.Minute
	// overQuotaPause is the pause after a project's quota has refused a snapshot. Each try asks the cluster's majority.
	// The list of jobs shows the refusal meanwhile.
	overQuotaPause = time.Minute
)

// scheduler takes and removes a volume's scheduled snapshots.
type scheduler struct {
	job
	own     atomic.Pointer[duty] // from the volume's own settings
	changed atomic.Bool          // own is new, so the next check is due at once

	state schedule.Schedule // owned by the job
}

// duty is a volume's part in a schedule.
type duty struct {
	plan  schedule.Plan
	group string // "" if the volume has no group
	takes bool   // this volume's master takes the snapshots; otherwise it only removes the surplus
}

// duty returns what the volume must do now. In a group, the first volume with a schedule takes the snapshots of all.
func (t *Service) duty() duty {
	d := *cmp.Or(t.scheduler.own.Load(), new(duty))
	if d.group == "" {
		return d
	}
	members := t.o.Group(d.group)
	for _, m := range members {
		plan, _ := schedule.Parse(m.Schedule) // as in NoteSettings
		d.plan = schedule.Join(d.plan, plan)
	}
	first := slices.IndexFunc(members, func(m directory.Volume) bool { return m.Schedule != "" })
	d.takes = first >= 0 && members[first].ID == t.v.UUID()
	return d
}

// NoteSettings adopts the snapshot schedule and the initial length of the history from the volume's settings. It
// ignores values that only a later version can read.
func (t *Service) NoteSettings(s roster.Settings) {
	first, _ := time.ParseDuration(s.Get(roster.KeyHistory))
	t.firstHistory.Store(int64(first))
	plan, _ := schedule.Parse(s.Get(roster.KeySnapshots))
	own := duty{plan: plan, group: s.Group(), takes: true}
	if old := t.scheduler.own.Swap(&own); old == nil || *old != own {
		t.scheduler.changed.Store(true)
	}
}

// noteSchedule sets the Schedule field of each snapshot in list that the schedule will remove some day.
func (t *Service) noteSchedule(list *client.VolumeSnapshots) {
	plan := t.duty().plan
	for _, part := range [][]client.Snapshot{list.Snapshots, list.Missing} {
		for i := range part {
			part[i].Schedule = plan.Removing(part[i].Name)
		}
	}
}

// sweepSchedule starts a background round that takes and removes scheduled snapshots, if a round is due. It does not
// block the sweep.
func (t *Service) sweepSchedule() {
	s, now := &t.scheduler, t.o.Clock()
	if now.Sub(s.at) < scheduleEvery && !s.changed.Load() {
		return
	}
	d := t.duty()
	if d.plan == (schedule.Plan{}) || t.o.Store == nil || t.v.Filling() != "" || t.v.Standby().IsStandby() {
		return
	}
	started := s.start(now, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, scheduleWait)
		defer cancel()
		err := t.followSchedule(ctx, d)
		if errors.Is(err, apply.ErrStopped) {
			return nil
		}
		if _, refused := errors.AsType[*directory.QuotaError](err); refused {
			s.Pause(overQuotaPause)
		}
		return err
	})
	if started {
		s.changed.Store(false)
	}
}

func (t *Service) followSchedule(ctx context.Context, d duty) error {
	plan, state := d.plan, &t.scheduler.state
	due := func(list []schedule.Snapshot) (take, remove []string) {
		take, remove = state.Due(plan, list, t.scheduleNow())
		if !d.takes {
			return nil, remove
		}
		return take, remove
	}
	var own []schedule.Snapshot
	for _, b := range t.Snapshots() {
		own = append(own, schedule.Snapshot{Name: b.Name, Seq: uint64(b.Seq), Time: time.Unix(0, b.Time), Held: b.Held()})
	}
	if take, remove := due(own); len(take)+len(remove) == 0 || !t.v.State().Leads {
		return nil
	}
	all := t.AllSnapshots(ctx)
	list := scheduled(all)
	take, _ := due(list)
	for _, name := range take {
		list = append(list, schedule.Snapshot{Name: name, Time: t.o.Wall()})
	}
	// makeRoom removes the old snapshots before the new ones exist.
	makeRoom := sync.OnceValue(func() error { return t.removeSurplus(ctx, plan, list) })
	if CheckRoom(all) != nil { // the volume has the most snapshots allowed
		if err := makeRoom(); err != nil {
			return err
		}
	}
	for _, name := range take {
		err := t.o.TakeScheduled(ctx, d.group, name)
		// Make room only if one snapshot less is enough. A project that is above its quota would otherwise lose the old
		// snapshot, and get no new one.
		if over, refused := errors.AsType[*directory.QuotaError](err); refused && over.Used <= over.Limit {
			if err = makeRoom(); err == nil {
				err = t.o.TakeScheduled(ctx, d.group, name)
			}
		}
		if err != nil {
			return fmt.Errorf("take snapshot %s: %w", name, err)
		}
		state.Took(name, t.scheduleNow())
	}
	// List the snapshots again, so that an old one is removed only if some server could keep the new one.
	all = t.AllSnapshots(ctx)
	return t.removeSurplus(ctx, plan, scheduled(all))
}

func (t *Service) removeSurplus(ctx context.Context, plan schedule.Plan, list []schedule.Snapshot) error {
	_, remove := t.scheduler.state.Due(plan, list, t.scheduleNow())
	for _, name := range remove {
		if err := t.v.CheckNoRollback(); err != nil {
			return err // a pending rollback may need any snapshot
		}
		if err := t.CommitSnapshot(ctx, writers.Snapshot{Name: name, Remove: true, UnlessHeld: true}); err != nil {
			return fmt.Errorf("remove snapshot %s: %w", name, err)
		}
	}
	return nil
}

// scheduled converts a list for package schedule. It takes the snapshots of all copies, because this server may lack
// some, and includes the lost ones.
func scheduled(all client.VolumeSnapshots) (list []schedule.Snapshot) {
	for _, b := range WithMissing(all).Snapshots {
		if b.Lost || len(b.Servers) > 0 { // a snapshot that only a silent server may have counts again when that server returns
			list = append(list, schedule.Snapshot{Name: b.Name, Seq: b.Seq, Time: b.Time, Held: b.Held, Lost: b.Lost})
		}
	}
	return list
}

func (t *Service) scheduleNow() schedule.Now {
	return schedule.Now{Wall: t.o.Wall(), Uptime: t.o.Clock().Sub(0)}
}

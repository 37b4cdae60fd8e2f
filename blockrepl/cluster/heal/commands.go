package heal

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the operator's drain, heal and balance commands, at any server. Does: plans the moves, and passes the
// command to the servers that carry it out. Goes to: their Healers. No command waits for a move to finish.

// server resolves an id that the operator typed.
func (h *Healer) server(name string) (id record.ServerID, link directory.Seen, err error) {
	if id, err = record.ParseServerID(name); err != nil {
		return id, link, fmt.Errorf("%w: %w", lifecycle.ErrBadRequest, err)
	}
	link, ok := h.Servers.View().Of(id)
	if !ok {
		return id, link, fmt.Errorf("%w: the cluster has no server %s", lifecycle.ErrNotFound, id)
	}
	return id, link, nil
}

// collect sends q to all reachable servers and merges their reports. masters maps each volume to the server that
// reported it, and silent names the servers that did not answer.
func (h *Healer) collect(ctx context.Context, q Query) (all Report, masters map[record.VolumeID]record.ServerID, silent []string) {
	asked := askAll(ctx, h, reportRoute, h.reachable(), q)
	replies := asked.Answers()
	silent = asked.Failed()
	all.Volumes = replies[q.Member].Volumes
	all.Orphans = replies[q.Member].Orphans
	all.Copying = map[string]int64{}
	all.Former = map[string]int64{}
	masters = map[record.VolumeID]record.ServerID{}
	for id, r := range replies {
		maps.Copy(all.Copying, r.Copying)
		maps.Copy(all.Former, r.Former)
		all.Local = append(all.Local, r.Local...)
		for _, v := range r.Led {
			if masters[v.ID].IsZero() { // keep the first report, because during a handover two servers may report the volume
				v.Disks = map[string]string{}
				for _, member := range v.Members() {
					if id, err := record.ParseServerID(member); err == nil {
						v.Disks[member] = replies[id].Disks[v.ID]
					}
				}
				all.Led = append(all.Led, v)
				masters[v.ID] = id
			}
		}
	}
	if _, ok := replies[q.Member]; !ok && !q.Member.IsZero() && !h.Profile(q.Member).Door && !slices.Contains(silent, q.Member.String()) {
		silent = append(silent, q.Member.String())
	}
	slices.SortFunc(all.Led, func(a, b Led) int { return cmp.Compare(a.Name, b.Name) })
	return all, masters, silent
}

// Moves lists the cluster's unfinished moves of copies. If from names a server, or a disk as SERVER/DISK, it lists an
// entry for each volume that is still there. It serves client.Client.CopyMoves.
func (h *Healer) Moves(ctx context.Context, from string) (out client.MoveReport, err error) {
	if server, disk, ok := strings.Cut(from, "/"); ok {
		return h.diskMoves(ctx, server, disk)
	}
	var q Query
	if from != "" {
		if q.Member, _, err = h.server(from); err != nil {
			return out, err
		}
	}
	all, _, silent := h.collect(ctx, q)
	out = client.MoveReport{Moves: append(all.unled(from), all.ledMoves(q.Member, from == "" || h.Profile(q.Member).Draining)...), Silent: silent}
	if from == "" {
		out.Moves = append(out.Moves, all.Local...)
	}
	slices.SortFunc(out.Moves, func(a, b client.CopyMove) int {
		return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.From, b.From))
	})
	return out, nil
}

// ledMoves returns a move for each volume that a master has reported. A volume that has no move yet is shown as waiting
// to leave member if draining is set, and as blocked otherwise.
func (r *Report) ledMoves(member record.ServerID, draining bool) (list []client.CopyMove) {
	for _, v := range r.Led {
		m := *cmp.Or(v.Move, copyMove(v.Name, roster.Move{From: member, Cause: roster.Drain}, client.MoveWaiting))
		if v.Move == nil && !draining {
			m.State = client.MoveBlocked
			m.Reason = member.String() + " is not being drained"
		}
		m.DataBytes = v.BytesOn(m.From)
		if m.State == client.MoveRunning {
			m.LeftSeconds = r.Copying[v.Name]
		}
		list = append(list, m)
	}
	return list
}

// unled returns a waiting or blocked move for each volume that the server holds but that no master has reported.
func (r *Report) unled(server string) []client.CopyMove {
	list := []client.CopyMove{}
	for _, name := range slices.Sorted(maps.Keys(r.Volumes)) {
		m := client.CopyMove{Volume: name, From: server, Cause: roster.Drain.String(), State: client.MoveWaiting, Reason: "the old copy is being set aside"}
		if !r.Volumes[name] {
			m.State = client.MoveBlocked
			m.Reason = "its master does not answer"
			m.Next = finding.Run("status", name).Text
		}
		if slices.Contains(r.Orphans, name) {
			m.State = client.MoveBlocked
			m.Reason = "the copy has moved, but no server leads the volume now"
			m.Next = fmt.Sprintf("start the volume's servers; if you have removed the volume: %v", finding.Run("volume remove", name, "--copy", server))
		}
		if !slices.ContainsFunc(r.Led, func(v Led) bool { return v.Name == name }) {
			list = append(list, m)
		}
	}
	return list
}

// Drain tells a server to move all its volumes away, or to stop doing so. A dry run only returns the planned moves. It
// serves client.Client.Drain.
func (h *Healer) Drain(ctx context.Context, q client.DrainRequest) (out client.MoveReport, err error) {
	out.Moves = []client.CopyMove{}
	id, link, err := h.server(q.Server)
	switch {
	case err != nil:
		return out, err
	case !link.Linked():
		return out, fault.Because(client.CauseUnavailable, finding.Errorf("server %s is away: start it first; if it is gone for good, type `%v`", id, finding.Run("server heal", id.String(), "--all-volumes")))
	case q.DryRun && q.Undo:
		return out, nil
	case !q.DryRun:
		_, err = ask(ctx, h, drainRoute, id, Profile{Draining: !q.Undo})
		return out, err
	}
	all, _, silent := h.collect(ctx, Query{Member: id, Plan: true})
	plan := h.planLeaving(ctx, q.Server, roster.Drain, all.Led, func(Led) bool { return true })
	return client.MoveReport{Moves: append(plan, all.unled(q.Server)...), Silent: silent}, nil
}

// planLeaving returns the moves that would take the chosen volumes off a server.
func (h *Healer) planLeaving(ctx context.Context, server string, cause roster.Cause, led []Led, chosen func(Led) bool) []client.CopyMove {
	var volumes []placement.Volume
	for _, v := range led {
		if chosen(v) {
			volumes = append(volumes, v.Volume)
		}
	}
	return planned(placement.Drain(h.PollLoads(ctx), volumes, server, h.rng()), cause)
}

func planned(plan []placement.Move, cause roster.Cause) []client.CopyMove {
	list := make([]client.CopyMove, len(plan))
	for i, m := range plan {
		list[i] = client.CopyMove{Volume: m.Volume.Name, From: m.From, To: m.To, FromDisk: m.FromDisk, ToDisk: m.ToDisk, Cause: cause.String(), State: client.MovePlanned, DataBytes: m.Volume.BytesOn(m.From)}
		if m.Err != nil {
			list[i].Reason = m.Err.Error()
			list[i].State = client.MoveBlocked
		}
	}
	return list
}

// Heal tells all reachable servers to replace the copies on absent servers without further waiting. A dry run only
// returns the planned moves. It serves client.Client.Heal.
func (h *Healer) Heal(ctx context.Context, q client.HealRequest) (out client.HealReport, err error) {
	command := CommandHealing
	commands := map[record.ServerID]Command{}
	if q.AllVolumes {
		command = CommandAll
	}
	for _, name := range q.Servers {
		id, link, err := h.server(name)
		if err != nil {
			return out, err
		}
		if link.Linked() {
			return out, fault.Because(client.CauseState, finding.Errorf("server %s is running; to move its volumes away, type `%v`", id, finding.Run("server drain", id.String())))
		}
		commands[id] = command
	}
	out.Servers = []string{}
	for _, s := range h.Servers.View() {
		if commands[s.ID] != 0 || len(q.Servers) == 0 && !s.Linked() && !s.Door && h.Profile(s.ID).Maintenance == 0 {
			out.Servers = append(out.Servers, s.ID.String())
			commands[s.ID] = command
		}
	}
	if q.DryRun {
		out.Moves, out.Silent = h.planHeal(ctx, commands)
		return out, nil
	}
	out.Silent = askAll(ctx, h, commandRoute, h.reachable(), commands).Failed()
	return out, nil
}

// planHeal returns the moves that the heal commands would cause, for a dry run.
func (h *Healer) planHeal(ctx context.Context, commands map[record.ServerID]Command) (moves []client.CopyMove, silent []string) {
	for _, id := range slices.SortedFunc(maps.Keys(commands), record.ServerID.Compare) {
		all, _, unheard := h.collect(ctx, Query{Member: id, Plan: true})
		plan := h.planLeaving(ctx, id.String(), roster.Heal, all.Led, func(v Led) bool { return !v.Spared || commands[id] == CommandAll })
		moves = append(moves, plan...)
		silent = unheard
	}
	return moves, silent
}

// Level starts moving copies from the fullest disks to the emptiest, for client.Client.Level. Only healthy volumes
// move. attached reports whether clients use a volume at a server; that copy stays there, because replacing it would
// disconnect them.
func (h *Healer) Level(ctx context.Context, q client.LevelRequest, attached func(volume, server string) bool) (client.MoveReport, error) {
	all, masters, silent := h.collect(ctx, Query{Plan: true})
	for _, m := range all.Local {
		if m.State != client.MoveBlocked {
			return client.MoveReport{}, fault.Because(client.CauseState, fmt.Errorf("volume %s is still moving off %s/%s, which would distort the plan; try again when it is done", m.Volume, m.From, m.FromDisk))
		}
	}
	var volumes []placement.Volume
	ids := map[string]record.VolumeID{}
	for _, v := range all.Led {
		if m := v.Move; m != nil && (m.State == client.MoveRunning || m.Cause == roster.Balance.String()) {
			return client.MoveReport{}, fault.Because(client.CauseState, fmt.Errorf("volume %s is still moving off %s, which would distort the plan; try again when it is done", v.Name, m.From))
		}
		if !v.Healthy || v.Move != nil {
			continue
		}
		fixed := map[string]string{}
		for _, id := range v.Members() {
			fixed[id] = v.Fixed[id]
			if attached(v.Name, id) {
				fixed[id] = "clients are attached"
			}
		}
		v.Fixed = fixed
		volumes = append(volumes, v.Volume)
		ids[v.Name] = v.ID
	}
	servers := h.PollLoads(ctx)
	for _, s := range servers {
		for i := range s.Disks {
			s.Disks[i].FormerBytes = all.Former[s.ID+"/"+s.Disks[i].Name]
		}
	}
	out := client.MoveReport{Moves: planned(placement.Level(servers, volumes), roster.Balance), Silent: silent}
	for i := 0; i < len(out.Moves) && !q.DryRun; i++ {
		m := &out.Moves[i]
		id := ids[m.Volume]
		move := roster.Move{From: record.MustServerID(m.From), To: record.MustServerID(m.To), Cause: roster.Balance}
		var err error
		if m.From == m.To {
			_, err = ask(ctx, h, relocateRoute, move.From, DiskRequest{Name: m.ToDisk, Volume: id})
		} else {
			_, err = ask(ctx, h, levelRoute, masters[id], map[record.VolumeID]roster.Move{id: move})
		}
		if err != nil && i > 0 {
			err = fmt.Errorf("%w: %w", replica.ErrIncomplete, err)
		}
		if err != nil {
			return out, fmt.Errorf("order the move of %s (%d earlier ones go ahead): %w", m.Volume, i, err)
		}
		m.State = client.MoveWaiting
	}
	return out, nil
}

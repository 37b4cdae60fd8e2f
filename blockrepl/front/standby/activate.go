package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the command backup activate. Does: has the master of each standby take the rest of the archive, go back
// to its last whole state if need be, and admit writers (rules Y2 and Y4). Goes to: the archiver, which describes the
// volume as the successor.
//
// One record decides. If it also begins a rollback, any master finishes the activation without the command.

var activateRoute = relay.Route[client.ActivateRequest, activated]{Path: "/peer/standby/{name}/activate", Long: true}

// activated is the outcome for one volume.
type activated struct {
	client.Activation
	Lacks []string `json:"lacks,omitempty"` // snapshots of the source
}

const (
	// restTries bounds the attempts to take the rest of an archive that answers.
	restTries = 3
	// announcedWait is the wait for records of which only a pulse speaks. After a disaster they never come. storedWait is
	// for those that the head shows to be stored.
	announcedWait = 5 * time.Second
	storedWait    = time.Minute
	// masterWait is how long the command waits for a volume that is electing its master.
	masterWait = 15 * time.Second
	// lookAgain separates the looks during these waits.
	lookAgain = 500 * time.Millisecond
	// activationPoll separates those for the end of a rollback.
	activationPoll = 100 * time.Millisecond
)

// Activate activates the standbys that a request selects. The failure of one stops no other, and is in the report.
func (s *Service) Activate(ctx context.Context, q client.ActivateRequest) (r client.ActivateReport, err error) {
	if err := checkPatterns(q.Volumes); err != nil || q.All == (len(q.Volumes) > 0) {
		return r, fmt.Errorf("%w: %w", server.ErrBadRequest, cmp.Or(err, errors.New("name the volumes, or add --all")))
	}
	discovered := make(chan []string, 1)
	if q.All && !q.IgnoreArchive && !q.DryRun { // the first site may have created volumes in its last seconds
		go func() { discovered <- s.discoverLast(ctx) }()
	} else {
		discovered <- nil
	}
	done := map[record.VolumeID]bool{}
	for began, first := time.Now(), true; ; first = false {
		list, err := s.selection(&q, s.survey(ctx))
		if err != nil {
			return r, err
		}
		list = slices.DeleteFunc(list, func(l local) bool { return done[l.ID] })
		pending, patient := len(list), time.Since(began) < masterWait && ctx.Err() == nil
		list = slices.DeleteFunc(list, func(l local) bool { return patient && l.Master.IsZero() })
		for i, a := range s.activateAll(ctx, &q, list) {
			done[list[i].ID], r.Volumes = true, append(r.Volumes, a.Activation)
			if len(a.Lacks) > 0 {
				r.Warnings = append(r.Warnings, fmt.Sprintf("%s lacks its source's snapshots %s; to get one from the archive: blockrepl backup restore NEW --source %.8s --at NAME",
					a.Volume, units.Some(a.Lacks, 5), a.SourceUUID))
			}
		}
		if first {
			r.Warnings = append(r.Warnings, <-discovered...)
		}
		if len(list) < pending {
			clock.Sleep(ctx, lookAgain)
		} else if !first || !q.All {
			break
		}
	}
	slices.SortStableFunc(r.Volumes, func(a, b client.Activation) int { return cmp.Compare(a.Volume, b.Volume) })
	if len(r.Volumes) == 0 {
		return r, fmt.Errorf("%w: this cluster has no standby; `blockrepl backup restore --all` brings volumes back from an archive", server.ErrNotFound)
	}
	if !q.All || slices.ContainsFunc(r.Volumes, func(a client.Activation) bool { return a.Failure != "" }) {
		return r, nil
	}
	if _, err := s.stop(ctx, &client.FollowRequest{NoMajority: true, DryRun: q.DryRun}); err != nil {
		r.Warnings = append(r.Warnings, fmt.Sprintf("the archive is still followed: %v; end that: blockrepl backup follow --stop", err))
	}
	return r, nil
}

// discoverLast gives the newest volumes of the followed archives their standbys, and returns warnings.
func (s *Service) discoverLast(ctx context.Context) (warnings []string) {
	unlisted, err := s.discoverAll(ctx)
	if len(unlisted) > 0 {
		warnings = append(warnings, fmt.Sprintf("the store's lists lag, and do not show %s yet; repeat the command when they do", units.Some(unlisted, 5)))
	}
	if err != nil {
		warnings = append(warnings, "the archive may have volumes without a standby: "+err.Error())
	}
	return warnings
}

// selection returns the volumes that a request means. It includes those whose servers are silent, which may be standbys.
func (s *Service) selection(q *client.ActivateRequest, locals []local) (list []local, err error) {
	table := s.server.Directory().Table()
	for _, v := range table.Volumes(directory.Living) {
		if len(table.Follows()) > 0 && matches(q.Volumes, v.Name) && !slices.ContainsFunc(locals, func(l local) bool { return l.ID == v.ID }) {
			list = append(list, local{ID: v.ID, Name: v.Name})
		}
	}
	for _, l := range locals {
		if l.Standby != nil && matches(q.Volumes, l.Name) {
			list = append(list, l)
		}
	}
	for _, pattern := range q.Volumes {
		if !slices.ContainsFunc(list, func(l local) bool { return matches([]string{pattern}, l.Name) }) {
			return nil, fmt.Errorf("%w: no standby is called %s; see `blockrepl status`", server.ErrNotFound, pattern)
		}
	}
	return list, nil
}

func (s *Service) activateAll(ctx context.Context, q *client.ActivateRequest, list []local) []activated {
	report := make([]activated, len(list))
	each(len(list), commandsMax, func(i int) {
		l := &list[i]
		a, err := atMaster(ctx, s, activateRoute, l, *q)
		if state := l.Standby; err != nil && state != nil && state.Phase == writers.Active {
			a, err = activation(l.Name, l.ID, state), nil
			a.Already = true
		}
		if err != nil {
			a = activated{Activation: client.Activation{Volume: l.Name, UUID: l.ID.String(), Failure: err.Error()}}
		}
		report[i] = a
	})
	return report
}

// activation describes the moment that a volume has.
func activation(name string, id record.VolumeID, s *writers.Standby) activated {
	return activated{Activation: client.Activation{Volume: name, UUID: id.String(), SourceUUID: s.Has.Volume.String(), Number: uint64(s.Has.Seq), Time: timeOf(s.Has.Time)}}
}

// activateOne runs on the volume's master.
func (s *Service) activateOne(ctx context.Context, v *volume.Volume, q client.ActivateRequest) (r activated, err error) {
	f := s.followerOf(v)
	if !q.DryRun {
		release, err := f.seize(ctx)
		if err != nil {
			return r, err
		}
		defer release()
	}
	if _, err := v.Confirm(ctx); err != nil {
		return r, err
	}
	state := v.Standby()
	switch {
	case state == nil:
		return r, fmt.Errorf("%w: volume %s is no standby", replica.ErrRefused, v.Name())
	case state.Phase == writers.Active, state.Phase == writers.Activating:
		r = activation(v.Name(), v.UUID(), state)
		r.Already = state.Phase == writers.Active
		if q.DryRun {
			return r, nil
		}
		return r, s.awaitActivation(ctx, v)
	}
	var answered *session
	incomplete := ""
	if state.Phase == writers.Following && (!q.All || !state.Source.Removed) {
		answered, incomplete = s.takeRest(ctx, v, f, &q)
		state = v.Standby()
	}
	if q.All && state.Phase == writers.Following && state.Source.Removed {
		return activated{Activation: client.Activation{Volume: v.Name(), UUID: v.UUID().String(), Skipped: "its source was removed"}}, nil
	}
	next, b, err := s.decide(ctx, v, state, &q, incomplete)
	r = activation(v.Name(), v.UUID(), &next)
	r.Incomplete = incomplete
	if answered != nil {
		r.Lacks = answered.lacking()
	}
	if err != nil || q.DryRun {
		return r, err
	}
	if _, err := v.CommitStandby(ctx, next, b, nil); err != nil {
		return r, err
	}
	v.PostNote(&replica.Note{Text: replica.NoteActivated, Args: []any{"source", r.SourceUUID, "number", r.Number, "time", client.FormatTime(r.Time), "incomplete", incomplete}})
	if err := s.awaitActivation(ctx, v); err != nil {
		return r, err
	}
	if answered != nil {
		s.announce(ctx, v, answered.a)
	}
	return r, nil
}

// takeRest brings a standby to the end of the archive. It returns the closed session if that answers, and why the source may
// have had more.
func (s *Service) takeRest(ctx context.Context, v *volume.Volume, f *follower, q *client.ActivateRequest) (answered *session, incomplete string) {
	if q.IgnoreArchive {
		return nil, "the archive was not read"
	}
	if q.DryRun {
		return nil, ""
	}
	var err error
	for began, failures := time.Now(), 0; ; {
		f.listened = time.Time{}
		asking, cancel := context.WithTimeout(ctx, answerWait)
		x, unread := s.openSession(asking, v, f)
		cancel()
		if unread != nil {
			return answered, "the archive cannot be read: " + cmp.Or(err, unread).Error()
		}
		if answered, err = x, x.noteSource(ctx); err == nil {
			err = x.catchUp(ctx)
		}
		if x.source.Described && !x.state.Source.Removed {
			_ = x.followRemovals(ctx) // the content matters more
		}
		_, _ = x.mirror(ctx) // likewise
		x.close()
		again := time.Since(began) < x.patience()
		if err != nil && !errors.Is(err, errGap) && !errors.Is(err, errRollsBack) {
			failures++
			again = again || failures < restTries
		}
		if !again || !clock.Sleep(ctx, lookAgain) {
			break
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.leftOut:
		return answered, "the source has backup=no, so the archive lacks its writes since then"
	case errors.Is(err, errGap):
		return answered, "the archive has later records, but lacks those before them"
	case errors.Is(err, errRollsBack):
		return answered, "the source began a rollback, an init or a restore then, whose end is not in the archive"
	case err != nil:
		return answered, err.Error()
	case !f.has(v.Standby()):
		return answered, fmt.Sprintf("the source had reached number %d at %s, which is not in the archive", f.number, client.FormatTime(f.spoke))
	}
	return answered, ""
}

// patience returns how long an activation waits for records that the source has announced, and that are not listed.
func (x *session) patience() time.Duration {
	x.f.mu.Lock()
	defer x.f.mu.Unlock()
	h := x.source.Head
	switch {
	case x.f.has(x.state), x.server.Wall().Sub(x.f.spoke) > 2*archive.PulseEvery:
		return 0
	case h != nil && len(h.Lines) > 0 && h.Lines[len(h.Lines)-1].From.Seq <= x.state.Has.Seq && h.End().Seq > x.state.Has.Seq:
		return storedWait
	}
	return announcedWait
}

// decide returns the record that activates a volume, or why there is none.
func (s *Service) decide(ctx context.Context, v *volume.Volume, state *writers.Standby, q *client.ActivateRequest, incomplete string) (next writers.Standby, b writers.Snapshot, err error) {
	now := s.server.Wall()
	next, b = *state, writers.NoSnapshot
	next.Phase, next.Generation, next.Activated, next.Stretch, next.Successor = writers.Active, state.Generation+1, now.UnixNano(), nil, nil
	if by := state.Successor; by != nil {
		next.Generation, next.Source = by.Generation+1, writers.Source{Volume: by.Volume}
		next.Has = writers.Moment{Volume: v.UUID(), Seq: v.State().Committed, Time: now.UnixNano()}
	}
	if incomplete != "" {
		incomplete = " (" + incomplete + ")"
	}
	switch {
	case next.Has == writers.Moment{}:
		return next, b, fmt.Errorf("%w: its first copy is not complete%s; repeat this when the archive answers; or, if nobody needs it: blockrepl volume remove %s",
			replica.ErrRefused, incomplete, v.Name())
	case next.Has.Volume == v.UUID() && !q.AcceptLoss:
		return next, b, fmt.Errorf("%w: it lacks what its successor has written%s; follow that one's archive, and wait until `blockrepl status` shows no lag; or, to give those writes up: blockrepl backup activate %s --accept-loss",
			replica.ErrRefused, incomplete, v.Name())
	case state.Stretch == nil:
		return next, b, nil
	}
	list := v.Timeline().AllSnapshots(ctx)
	whole, err := list.Find(writers.WholeSnapshot, now)
	if err != nil {
		return next, b, fmt.Errorf("%w: it is between two states of its source%s, and no server that answers has the earlier one: %v", replica.ErrRefused, incomplete, err)
	}
	next.Phase = writers.Activating
	return next, writers.Snapshot{Name: "standby-mixed", RollbackTo: record.Seq(whole.Seq)}, nil
}

// awaitActivation waits until an activated volume takes writers.
func (s *Service) awaitActivation(ctx context.Context, v *volume.Volume) error {
	for {
		err := s.finishActivation(ctx, v)
		state, stall := v.Standby(), v.Local().RollbackStall
		switch {
		case err == nil && state.Phase != writers.Activating && v.State().Committed >= state.Seq:
			return nil
		case err == nil && (stall != nil && stall.Repeated || !v.State().Leads):
			err = errors.New("it is still going back to its last whole state")
		case err == nil && !clock.Sleep(ctx, activationPoll):
			err = ctx.Err()
		}
		if err != nil {
			return fmt.Errorf("%w: the activation of %s has begun: %v; see `blockrepl status %[2]s`, and repeat the command", replica.ErrIncomplete, v.Name(), err)
		}
	}
}

// finishActivation admits writers if the rollback has ended.
func (s *Service) finishActivation(ctx context.Context, v *volume.Volume) error {
	next := *v.Standby()
	if next.Phase != writers.Activating || v.PendingRollback() != nil {
		return nil
	}
	next.Phase, next.Activated = writers.Active, s.server.Wall().UnixNano()
	_, err := v.CommitStandby(ctx, next, writers.Snapshot{Name: writers.WholeSnapshot, Remove: true}, nil)
	return err
}

// announce tells the source's cluster of its successor, if this one may write to that archive. The archiver does the same
// in this cluster's own archive, which may be another.
func (s *Service) announce(ctx context.Context, v *volume.Volume, source *archive.Archive) {
	ctx, cancel := context.WithTimeout(ctx, answerWait/2)
	defer cancel()
	st := v.State()
	d := archive.Description{Cluster: s.server.Cluster(), Name: v.Name(), Size: st.Size, Continues: v.Succeeds(),
		Server: s.server.ID().String(), Written: s.server.Wall().UTC(), Number: st.Committed}
	if err := (place{source.Store, source.Key}).of(v.UUID()).PutSuccessor(ctx, d); err != nil {
		s.server.Logger().Info("the followed archive does not learn of the activation", "volume", v.Name(), "err", err)
	}
}

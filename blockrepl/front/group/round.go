package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: group.go and watch.go. Does: finds the masters, and sends a step to all of them in parallel, in
// one request per server. Goes to: step.go on those servers.

// failure explains why a step failed for a volume.
type failure struct {
	Text      string       `json:"text"`
	Next      string       `json:"next,omitempty"`
	Code      string       `json:"code,omitempty"` // a client.CommandError.Code; "" means client.CodeRefused
	Transient bool         `json:"transient,omitempty"`
	OverQuota bool         `json:"over_quota,omitempty"`
	Cause     client.Cause `json:"cause,omitempty"` // "" if the other fields tell it
}

func (f *failure) Error() string { return f.Text }

func (f *failure) refusal() *client.CommandError {
	return &client.CommandError{Text: "no snapshot was taken: " + f.Text, Next: f.Next, Code: cmp.Or(f.Code, client.CodeRefused), OverQuota: f.OverQuota, Cause: f.cause()}
}

func (f *failure) cause() client.Cause {
	switch {
	case f.OverQuota:
		return client.CauseOverQuota
	case f.Transient:
		return client.CauseUnavailable
	}
	return cmp.Or(f.Cause, client.CauseState)
}

// transient returns a failure that may be over at the next attempt.
func transient(volume string, err error) *failure {
	return &failure{Text: fmt.Sprintf("volume %s: %v", volume, err), Next: "see `" + finding.Run("status", volume).Text + "`, then try again", Transient: true}
}

// worstFailure returns the first permanent failure, or else the first transient one, or nil.
func worstFailure(outcomes []Outcome) (f *failure) {
	for _, o := range outcomes {
		if o.Failure != nil && !o.Failure.Transient {
			return o.Failure
		}
		f = cmp.Or(f, o.Failure)
	}
	return f
}

func failedVolumes(outcomes []Outcome) (volumes []string) {
	for _, o := range outcomes {
		if o.Failure != nil {
			volumes = append(volumes, o.Volume)
		}
	}
	return volumes
}

// round sends the steps of one attempt at a group snapshot to the volumes' masters. It is not safe for concurrent use.
type round struct {
	Attempt
	s       *Service
	masters map[string]record.ServerID   // by volume name, as found for the last step "check" or "undo"
	froze   map[record.ServerID][]string // the volumes that were to be granted a snapshot or to freeze, by master
}

func (s *Service) newRound(a Attempt) *round {
	return &round{Attempt: a, s: s, masters: map[string]record.ServerID{}}
}

// run sends a step to the masters of some volumes, and returns the volumes' outcomes in the same order.
func (r *round) run(ctx context.Context, do step, wait time.Duration, volumes []string) []Outcome {
	outcomes := make([]Outcome, len(volumes))
	if do == stepCheck || do == stepUndo { // not for freeze and take, which must reach the same server, and quickly
		r.findMasters(ctx, volumes, outcomes)
	}
	led := map[record.ServerID][]string{}
	index := map[string]int{}
	for i, name := range volumes {
		outcomes[i].Volume = name
		index[name] = i
		if outcomes[i].Failure == nil {
			led[r.masters[name]] = append(led[r.masters[name]], name)
		}
	}
	if do == stepGrant || do == stepFreeze {
		r.froze = led
	}
	for _, reply := range r.send(ctx, do, wait, led) {
		for i, o := range outcomesIn(reply, led[reply.From]) {
			o.Volume = led[reply.From][i]
			outcomes[index[o.Volume]] = o
		}
	}
	return outcomes
}

// findMasters updates r.masters, and notes a failure for each volume that it cannot find.
func (r *round) findMasters(ctx context.Context, volumes []string, outcomes []Outcome) {
	for i, name := range volumes {
		master, err := r.s.locate(ctx, name, r.IDs)
		switch {
		case errors.Is(err, server.ErrNotFound):
			outcomes[i].Failure = &failure{Text: fmt.Sprintf("no server that answers has a volume %q", name), Next: "see `blockrepl volume list`", Code: client.CodeNotFound, Cause: client.CauseNotFound}
			if errors.Is(err, lifecycle.ErrUnreachable) {
				outcomes[i].Failure.Cause = client.CauseUnavailable
			}
		case err != nil:
			outcomes[i].Failure = transient(name, err)
		}
		r.masters[name] = master
	}
}

// locate returns a volume's master or, if that is unknown, a server that has the volume. It looks the volume up by
// ids[name] if that is set, and otherwise by name. It stores the id that it finds in ids.
func (s *Service) locate(ctx context.Context, name string, ids map[string]record.VolumeID) (record.ServerID, error) {
	at, err := s.server.Lifecycle().Locate(ctx, name, ids[name])
	if err == nil && !s.server.Scope(ctx).HasVolume(name, at.ID) { // the volume has left the sender's projects since the access check
		return record.ServerID{}, fmt.Errorf("%w: there is no volume %q", server.ErrNotFound, name)
	}
	if !at.ID.IsZero() {
		ids[name] = at.ID
	}
	return cmp.Or(at.Master, at.Source), err
}

// send sends a step to the masters, each with the volumes that it leads.
func (r *round) send(ctx context.Context, do step, wait time.Duration, led map[record.ServerID][]string) relay.Replies[[]Outcome] {
	return relay.AskAll(ctx, slices.Collect(maps.Keys(led)), func(ctx context.Context, master record.ServerID) ([]Outcome, error) {
		q := Step{r.Attempt, led[master]}
		outcomes, err := do.Within(wait).Call(ctx, r.s.server.Relay, master, q)
		if err == nil && !q.answeredBy(do, outcomes) {
			err = fmt.Errorf("server %s sent an invalid answer", master)
		}
		return outcomes, err
	})
}

// outcomesIn returns one outcome per volume from a master's reply. If the request has failed, every volume gets that
// failure.
func outcomesIn(reply relay.Reply[[]Outcome], volumes []string) []Outcome {
	err := reply.Err
	if err == nil {
		return reply.Answer
	}
	outcomes := make([]Outcome, len(volumes))
	for i, name := range volumes {
		f := transient(name, err)
		if e, ok := errors.AsType[*relay.UnreachableError](err); ok {
			f = &failure{Text: fmt.Sprintf("volume %s: %s", name, e.Why), Next: e.Next, Transient: !e.Linked}
		}
		outcomes[i].Failure = f
	}
	return outcomes
}

// end sends the step "end" to the servers that were asked to freeze. A server that misses the step resumes writes and
// finishes by itself.
func (r *round) end(ctx context.Context) { r.send(ctx, stepEnd, endWait, r.froze) }

// undo removes the attempt's snapshots, retrying for the given time. It returns the volumes that may still have one.
func (r *round) undo(ctx context.Context, patience time.Duration) (left []string) {
	left = r.Volumes
	for began, pause := time.Now(), pauseMin; ; pause = backoff.Between(pauseMin, pauseMax).Next(pause) {
		left = failedVolumes(r.run(ctx, stepUndo, stepWait, left))
		if len(left) == 0 || time.Since(began) >= patience || !clock.Sleep(ctx, pause) {
			return left
		}
	}
}

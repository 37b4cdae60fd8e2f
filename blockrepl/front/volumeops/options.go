package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: volume create and volume set. Does: has package option validate and convert the options of a request.
// Goes to: package creation; the roster and the history of a volume.

// newOptions returns the options of the volume that q asks for.
func newOptions(name string, q *client.CreateRequest) (o volume.Options, err error) {
	o = volume.Options{Name: name, Size: q.SizeBytes, Image: q.Image}
	// Leave the image out of the options, because a request may name a file in the data directory.
	given := option.Of(q).Only(option.Except(option.Image))
	if err := given.CheckMembers(); err != nil && (!q.Chosen || q.Copies != 0) {
		return o, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	if q.CloneOf != "" && (o.Template.Source.UnmarshalText([]byte(q.CloneOf)) != nil || !strings.HasSuffix(name, client.PartialSuffix)) {
		return o, fmt.Errorf("%w: clone_of %q: want a uuid, and a volume whose name ends in %s", server.ErrBadRequest, q.CloneOf, client.PartialSuffix)
	}
	if q.DataBytes < 0 {
		return o, fmt.Errorf("%w: data_bytes %d: want 0 or more", server.ErrBadRequest, q.DataBytes)
	}
	o.Template.DataBytes = q.DataBytes
	return o, o.Use(given)
}

// changeOf validates a request to set options, and converts it into an event for the state machine. history is the new
// length of the volume's history, or nil if the length stays the same.
func changeOf(q *client.SetRequest) (change replica.SetOptions, history *time.Duration, err error) {
	given := option.Of(q)
	if err := cmp.Or(given.Check(), roster.CheckText(roster.KeyOrigin, *cmp.Or(q.Origin, new(string)))); err != nil {
		return change, nil, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	s := given.Stored()
	if q.Origin != nil {
		s.Settings = s.Settings.WithText(roster.KeyOrigin, *q.Origin)
	}
	if q.Claim != nil {
		if !roster.ValidClaim(*q.Claim) {
			return change, nil, fmt.Errorf("%w: Kubernetes claim of %d bytes: want at most %d of printable ASCII, without spaces or a final =", server.ErrBadRequest, len(*q.Claim), roster.ClaimMax)
		}
		s.Settings = s.Settings.WithClaim(*q.Claim)
	}
	return replica.SetOptions{OnDegraded: s.OnDegraded, Keep: s.Keep, HealAfter: s.HealAfter, Tags: s.Tags, Apart: s.Apart, Settings: s.Settings}, s.History, nil
}

func (s *service) set(ctx context.Context, v *volume.Volume, q client.SetRequest) (out client.SetReport, err error) {
	change, history, err := changeOf(&q)
	if err != nil {
		return out, err
	}
	if err := s.host.Server.Lifecycle().CheckGroup(ctx, v.UUID(), change.Settings.Group()); err != nil {
		return out, err
	}
	changesRoster := change != replica.SetOptions{}
	if changesRoster || history == nil {
		res, err := v.Command(ctx, func(id uint64) replica.Event {
			change.ID = id
			change.DryRun = q.DryRun
			return change
		})
		if len(res.Why) > 0 && res.Why[0].Why == health.WhyFewVoters {
			return out, fault.Kind{Cause: client.CauseState, Permanent: true}.Wrap(err)
		}
		if err != nil {
			return out, err
		}
	}
	if history != nil && q.DryRun {
		if _, err := v.Confirm(ctx); err != nil { // the history is set by a record, which needs a master that serves
			return out, err
		}
		if err := v.CheckNoRollback(); err != nil {
			return out, err
		}
	} else if history != nil {
		err := setHistory(ctx, v, *history)
		if err != nil && changesRoster {
			return out, fmt.Errorf("%w: the other options are set, but setting the history gave an error: %w", replica.ErrIncomplete, err)
		}
		if err != nil {
			return out, err
		}
		s.host.Server.Emit(client.StateChange{Volume: v.Name(), Kind: client.EventOptions, Args: map[string]string{"history_seconds": fmt.Sprint(*q.HistorySeconds)},
			Text: "changed: " + option.Of(&client.SetRequest{HistorySeconds: q.HistorySeconds}).String()})
	}
	out = client.SetReport{OnDegraded: q.OnDegraded, KeepBytes: q.KeepBytes} // fallback if the status times out
	if status, err := v.StatusSoon(ctx); err == nil {
		// Apply the change to a copy of the roster, because a dry run has changed nothing.
		out = option.Report(new(change.Applied(status.Config.Roster)))
	}
	out.Volume = v.Name()
	out.HistorySeconds = q.HistorySeconds
	if h := v.PointInTime().History(); h != nil && history == nil {
		out.HistorySeconds = &h.WantedSeconds
	}
	changesGroup := q.Group != nil || q.Snapshots != nil && v.State().Roster.Settings.Group() != ""
	if changesGroup && !q.DryRun {
		return out, s.host.Server.Lifecycle().CommitGroup(ctx, v)
	}
	return out, nil
}

// setHistory sets how far back the volume's history reaches. It also clears the initial length that the volume was
// created with.
func setHistory(ctx context.Context, v *volume.Volume, length time.Duration) error {
	if err := v.PointInTime().SetHistory(ctx, length); err != nil {
		return err
	}
	if st := v.State(); st.Roster.Settings.Get(roster.KeyHistory) != "" {
		// Ignore an error, because the initial length counts only on a master that has forgotten the history.
		_ = v.SetSettings(ctx, roster.KeyHistory+"=")
	}
	return nil
}

package populate

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: restore.go. Does: notes in a volume's roster how far its restore has come, and at the end what the
// volume continues. Goes to: the next run of the command, at any member.
//
// A note of progress names its job, and counts only for the job that directly follows that one. So a late note of a
// job that was cut off costs time, but never content.

// noteStep changes settings of a volume, at its master.
var noteStep = step[roster.Settings, relay.None]("note-restore")

const (
	// The pause between two notes of progress is a tenth of the time so far, within these bounds.
	noteEveryMin, noteEveryMax = time.Second, time.Minute
	// noteTimeouts bounds the attempts at a note that must not be lost, in peer timeouts. It outlasts a takeover.
	noteTimeouts = 10
)

func serveNote(ctx context.Context, v *volume.Volume, changes roster.Settings) (relay.None, error) {
	return relay.None{}, v.SetSettings(ctx, changes)
}

// note asks the master of v to change settings in its roster.
func (s *Service) note(ctx context.Context, v *volume.Volume, changes roster.Settings) error {
	st := v.State()
	master := cmp.Or(st.Roster.Master(), s.server.ID())
	_, err := noteStep.On(v.Name(), v.UUID()).Command(ctx, s.server.Relay, master, changes)
	return err
}

// mustNote repeats note until it succeeds.
func (s *Service) mustNote(ctx context.Context, v *volume.Volume, changes roster.Settings) error {
	ctx, cancel := context.WithTimeout(ctx, noteTimeouts*s.server.Host().PeerTimeout)
	defer cancel()
	for {
		err := s.note(ctx, v, changes)
		if err == nil {
			return nil
		}
		if !clock.Sleep(ctx, recordPause) {
			return fmt.Errorf("note the restore in volume %s: %w", v.Name(), err)
		}
	}
}

// resumable reports whether a restore into v can be resumed. Any other restore keeps the volume's start in memory.
func resumable(v *volume.Volume) bool { return strings.HasSuffix(v.Name(), client.PartialSuffix) }

func progressNote(j *Job, plan *archive.Plan) roster.Settings {
	return roster.Settings("").With(roster.KeyRestoring, j.ID+","+plan.Mark())
}

// markOf returns the mark from which j may continue the earlier job, or "".
func (j *Job) markOf(earlier *Job, settings roster.Settings) string {
	id, mark, _ := strings.Cut(settings.Get(roster.KeyRestoring), ",")
	if earlier == nil || earlier.ID != id || earlier.At != j.At || earlier.Seq > j.Seq {
		return ""
	}
	return mark
}

// Restored describes what a restore into v would overwrite.
func Restored(ctx context.Context, v *volume.Volume) (r client.Restored, err error) {
	if _, err := v.ImageSize(); err != nil {
		return r, err
	}
	if err := v.CheckNoStandby(); err != nil {
		return r, err
	}
	table, err := v.CurrentWriters(ctx)
	if err != nil {
		return r, err
	}
	r.Client = writerGenerations(table).client()
	if j := writerGenerations(table).owner(); j != nil && j.Kind == kindRestore {
		r.SourceUUID = j.Source.String()
		r.To = j.At
		r.Number = j.Seq
		r.Done = j.Done && (r.Client != "" || v.State().Roster.Settings.Get(roster.KeyContinues) != "")
	} else if isRestoredFromStagingImages(v, table) {
		restoredFromStagingImages(v.State().Roster.Settings, &r)
	}
	r.Unused = len(table) == 0 && !wire.Prefilled(v.UUID())
	r.Pinned = v.Pinned() != ""
	if !r.Blank() {
		return r, nil
	}
	conn, err := v.ConnectSelf(ctx, volume.InitIdentity)
	if err != nil {
		return r, err
	}
	defer conn.Close()
	r.Unused, err = conn.IsZero(ctx)
	return r, err
}

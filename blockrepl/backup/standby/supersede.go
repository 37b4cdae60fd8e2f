package standby

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a job on every server with an archive. Does: marks the volumes that it leads as superseded if another
// cluster has activated a later generation (rule Y5). Goes to: package volume, which then admits no new writer.

// sparedMax bounds the clients that may reconnect to a superseded volume.
const sparedMax = 32

// successors is the state of the job that looks in this cluster's archive for standbys which other clusters have
// activated.
type successors struct {
	job    *jobs.Job
	key    archive.Key
	digest uint64
	list   []*archive.Description // the activated standbys of other clusters, as of the listing with this digest

	activation string    // the last result of archive.LastActivation
	changed    time.Time // when the field activation last changed
	listed     time.Time // when the successors were last listed
}

const (
	// successorsEvery is the interval at which the archive is listed for activated standbys while none is announced.
	// The listing is needed because an announcement may fail.
	successorsEvery = 30 * time.Second
	// successorsLag is how long after an announced activation every run of the job lists the archive, because the
	// store's listing may lag.
	successorsLag = time.Minute
)

// update reads the list of activated standbys from the archive again, if it may have changed. After a failure the old
// list stays in use; the archiver reports such failures.
func (found *successors) update(ctx context.Context, s *Service, p place) {
	activation, err := archive.LastActivation(ctx, p.store)
	now := time.Now()
	if err == nil && activation != found.activation {
		found.activation = activation
		found.changed = now
	}
	if err == nil && now.Sub(found.changed) >= successorsLag && now.Sub(found.listed) < successorsEvery-discoverEvery/2 {
		return
	}
	found.listed = time.Time{}
	digest, err := inventory.SuccessorsDigest(ctx, p.store)
	if err != nil {
		return
	}
	if digest != found.digest {
		list, err := archive.Successors(ctx, p.store, p.key)
		if metadata := s.server.Directory().Metadata(); err == nil || len(list) > 0 {
			found.list = slices.DeleteFunc(list, func(d *archive.Description) bool { _, own := metadata.Volume(d.Volume); return own })
		}
		if err != nil {
			return
		}
	}
	found.digest = digest
	found.listed = now
}

func (s *Service) findSuccessors(ctx context.Context) error {
	p, err := s.open(&backupmeta.Follow{})
	if err != nil || !slices.ContainsFunc(s.server.Volumes(), func(v *volume.Volume) bool { return v.State().HasCopy && !v.Standby().IsStandby() }) {
		return nil // there is no archive, or no volume that could be superseded
	}
	found := &s.successors
	if !slices.Equal(found.key, p.key) { // read again, because the new key may decrypt other activation notes
		found.key = p.key
		found.digest = 0
		found.listed = time.Time{}
	}
	found.update(ctx, s, p)
	var failures []error
	for _, v := range s.server.Volumes() {
		by := successorOf(v.UUID(), v.Standby(), found.list)
		st := v.State()
		if by != nil && st.Leads && st.Serving {
			failures = append(failures, s.supersede(ctx, v, by))
		} else if state := v.Standby(); by != nil && st.HasCopy && (state == nil || state.Successor == nil) { // look again soon, because a cluster that has just returned is still electing its masters
			found.job.WakeIn(answerWait / 5)
		}
	}
	return errors.Join(failures...)
}

// successorOf returns the volume that supersedes the one with that id and state, or nil. Two standbys that were both
// activated have the same generation, and supersede each other.
func successorOf(id record.VolumeID, state *writers.Standby, list []*archive.Description) (by *writers.Successor) {
	if state.IsStandby() {
		return nil
	}
	family, generation := lineage(id, state)
	if state != nil && state.Successor != nil {
		by = new(*state.Successor)
		generation = state.Successor.Generation
	}
	for _, d := range list {
		if d.Volume != id && d.Family() == family && (d.Generation() > generation || by == nil && d.Generation() == generation) {
			generation = d.Generation()
			by = &writers.Successor{Volume: d.Volume, Cluster: d.Cluster, Generation: generation, Activated: d.Continues.Time.UnixNano()}
		}
	}
	return by
}

// supersede marks v as superseded by an activated standby, so that v admits no new writer. Clients that are connected
// now may continue for as long as they stay.
func (s *Service) supersede(ctx context.Context, v *volume.Volume, by *writers.Successor) error {
	was := v.Standby()
	next := *cmp.Or(was, &writers.Standby{Family: v.UUID()})
	known := next.Successor
	same := known != nil && known.Generation == by.Generation
	// Nothing to update, or the operator has just activated v or made it a standby.
	if same && len(known.Spared) == 0 || successorOf(v.UUID(), was, s.successors.list) == nil {
		return nil
	}
	// Wait for a running command, because the master would refuse that command's record if the standby state changed
	// under it.
	wait, cancel := context.WithTimeout(ctx, answerWait/5)
	defer cancel()
	release, err := s.followerOf(v).lockForCommand(wait)
	if err != nil {
		s.successors.job.WakeIn(answerWait / 5)
		return ctx.Err()
	}
	defer release()
	if now := v.Standby(); now != nil && now.Seq != next.Seq { // a command has changed the state meanwhile
		return nil
	}
	users, err := v.AwaitUsers(ctx, true)
	if err != nil {
		return err
	}
	names := slices.DeleteFunc(users.Names(), func(name string) bool { return known != nil && !slices.Contains(known.Spared, name) })
	by.Spared = names[:min(len(names), sparedMax)]
	if same && slices.Equal(known.Spared, by.Spared) {
		return nil
	}
	next.Phase = writers.Superseded
	next.Successor = by
	if _, err = v.CommitStandby(ctx, next, writers.NoCommand, nil); err == nil && !same {
		v.PostNote(&replica.Note{Text: replica.NoteSuperseded, Args: []any{"cluster", by.Cluster, "successor", by.Volume.String()}, Warn: true})
	}
	return err
}

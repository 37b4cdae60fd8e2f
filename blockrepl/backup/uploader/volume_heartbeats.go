package uploader

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the job that keeps the description current. Does: stores a volume heartbeat (under pulses/) for each
// volume while standbys of release 0.4.0 may follow the archive, because they do not read the server's heartbeat. It
// also does so while the store refuses the server's heartbeat. Goes to: package archive.
//
// A standby only reads, so the servers cannot know its release. Unless Options.OldStandbys says, they assume that such
// standbys exist until oldStandbysFor after the last volume heartbeat of a server of 0.4.0. The first sender stores the
// volume heartbeat, and the other servers take over when it is stale.
//
// At other times an idle volume gets a rare volume heartbeat, because `backup remove` of 0.4.0 deletes the backups of
// another cluster's volume after ten minutes without a volume heartbeat or a record.

const (
	oldStandbysFor = 30 * 24 * time.Hour
	// volumeHeartbeatGap is the least time between two volume heartbeats. volumeHeartbeatWait is how long a server
	// waits for each server ranked before it, before it stores the volume heartbeat itself.
	volumeHeartbeatGap  = 5 * time.Second
	volumeHeartbeatWait = 15 * time.Second
	// rareVolumeHeartbeatEvery is the interval between the heartbeats of an idle volume. Release 0.4.0 lets its backups
	// be removed after ten minutes without one; the two spare minutes are for another server to take over, and for
	// wrong clocks.
	rareVolumeHeartbeatEvery = 8 * time.Minute
)

// volumeHeartbeatState is the state of storing a volume's heartbeats. Only the job that keeps the description current uses it.
type volumeHeartbeatState struct {
	looked             bool      // the volume heartbeat that an earlier server left has been read
	checked            time.Time // when the stored volume heartbeat was last found fresh, or replaced
	time               time.Time // the Time of this server's last volume heartbeat
	others             time.Time // the Time of the last rare volume heartbeat that this server has read
	volumeHeartbeatLag lagTimer
}

// ServesOldStandbys reports whether standbys of release 0.4.0 may follow the server's archive.
func (s *Service) ServesOldStandbys() bool {
	if o := s.Options(); o != nil && o.OldStandbys != nil {
		return *o.OldStandbys
	}
	return s.cluster.Wall().Unix() < s.volumeHeartbeatsUntil.Load()
}

// lookForOldVolumeHeartbeat reads the last stored volume heartbeat, to learn until when standbys of release 0.4.0 may
// need volume heartbeats.
func (a *Archiver) lookForOldVolumeHeartbeat(ctx context.Context) error {
	p, err := a.archive().VolumeHeartbeat(ctx)
	if archive.IsDamage(err) || errors.Is(err, objstore.ErrCold) || errors.Is(err, archive.ErrVersion) {
		return nil
	}
	if err != nil {
		return err
	}
	until := p.Until
	latest := a.host.Wall().Add(oldStandbysFor)
	if until.IsZero() {
		until = p.Time.Add(oldStandbysFor)
	}
	a.host.Service.mu.Lock()
	defer a.host.Service.mu.Unlock()
	known := &a.host.Service.volumeHeartbeatsUntil
	// Capped at latest, because a wrong clock may have dated the heartbeat in the future.
	known.Store(max(known.Load(), min(until.Unix(), latest.Unix())))
	return nil
}

// tendVolumeHeartbeat stores a volume heartbeat in the archive if one is due.
func (a *Archiver) tendVolumeHeartbeat(ctx context.Context, now time.Time, rank int, suspended bool) error {
	w := &a.volumeHeartbeatState
	if !w.looked && a.o.OldStandbys == nil {
		if err := a.lookForOldVolumeHeartbeat(ctx); err != nil {
			return err
		}
		w.looked = true
	}
	if !a.host.Service.ServesOldStandbys() && !a.host.Service.isHeartbeatRefused() {
		// A suspended server may be cut off, and its heartbeat would hide the higher record numbers of the others.
		if a.o.OldStandbys != nil || suspended {
			return nil
		}
		return a.tendRareVolumeHeartbeat(ctx, rank)
	}
	beats := now.Sub(w.checked) > archive.VolumeHeartbeatEvery-describeEvery/2
	if !beats && record.Seq(a.volumeHeartbeatSeq.Load()) >= a.v.State().Committed {
		return nil
	}
	err := a.volumeHeartbeat(ctx, now, rank, beats)
	if err == nil && beats {
		w.checked = now
	}
	return err
}

// tendRareVolumeHeartbeat stores a volume heartbeat if the archive has records of the volume, but neither a recent
// record nor a recent volume heartbeat.
func (a *Archiver) tendRareVolumeHeartbeat(ctx context.Context, rank int) error {
	w := &a.volumeHeartbeatState
	p := a.newVolumeHeartbeat()
	isRecent := func(t time.Time) bool {
		return p.Time.Sub(t).Abs() < rareVolumeHeartbeatEvery+time.Duration(rank)*volumeHeartbeatWait
	}
	end, _ := a.up.End()
	if end.Seq == 0 || isRecent(time.Unix(0, end.Time)) || isRecent(w.time) || isRecent(w.others) {
		return nil
	}
	if rank > 0 {
		last, err := a.archive().VolumeHeartbeatAt(ctx, p.Time)
		if err != nil && !archive.IsDamage(err) {
			return err
		}
		w.others = last.Time
		if isRecent(last.Time) {
			return nil
		}
	}
	return a.putVolumeHeartbeat(ctx, p)
}

func (a *Archiver) newVolumeHeartbeat() archive.VolumeHeartbeat {
	p := archive.VolumeHeartbeat{Time: a.host.Wall().UTC(), Number: a.v.State().Committed, Server: a.host.Self.String()}
	p.Until = time.Unix(max(p.Time.Unix(), a.host.Service.volumeHeartbeatsUntil.Load()), 0).UTC()
	return p
}

// volumeHeartbeat stores a volume heartbeat if that is this server's task, and otherwise reads the record number in the
// last one. A standby reads that number without listing the store, and so knows which record an activation must reach.
// beats is set if the periodic heartbeat is due.
func (a *Archiver) volumeHeartbeat(ctx context.Context, now time.Time, rank int, beats bool) error {
	w := &a.volumeHeartbeatState
	p := a.newVolumeHeartbeat()
	if !beats && p.Time.Sub(w.time).Abs() < volumeHeartbeatGap {
		return nil
	}
	if rank > 0 {
		last, err := a.archive().VolumeHeartbeatAt(ctx, p.Time)
		if err != nil && !archive.IsDamage(err) {
			return err
		}
		a.volumeHeartbeatSeq.Store(uint64(last.Number))
		wait := time.Duration(rank) * volumeHeartbeatWait
		stale := beats && p.Time.Sub(last.Time).Abs() >= archive.VolumeHeartbeatEvery+wait || w.volumeHeartbeatLag.update(last.Number, p.Number, now) >= wait
		if !stale && last.Server != p.Server {
			return nil
		}
	}
	return a.putVolumeHeartbeat(ctx, p)
}

func (a *Archiver) putVolumeHeartbeat(ctx context.Context, p archive.VolumeHeartbeat) error {
	if err := a.archive().PutVolumeHeartbeat(ctx, p, a.volumeHeartbeatState.time); err != nil {
		return err
	}
	a.volumeHeartbeatState.time = p.Time
	a.volumeHeartbeatSeq.Store(uint64(p.Number))
	return nil
}

package archiver

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the description's job. Does: stores a pulse for each volume while standbys of release 0.4.0 may follow the
// archive, because they read no heartbeats, and while the store refuses the heartbeat. Goes to: package archive.
//
// A standby only reads, so the servers cannot know its release. Unless Options.OldStandbys says, they assume that such
// standbys exist until oldStandbysFor after the last pulse of a server of 0.4.0. The pulse is the first sender's task,
// and the others step in when it is stale.
//
// At other times an idle volume gets a rare pulse, because `backup remove` of 0.4.0 deletes the backups of another
// cluster's volume after ten minutes without a pulse or a record.

const (
	oldStandbysFor = 30 * 24 * time.Hour
	// volumeHeartbeatGap is the least time between two pulses, and volumeHeartbeatWait how long a server waits for each one ranked before it.
	volumeHeartbeatGap  = 5 * time.Second
	volumeHeartbeatWait = 15 * time.Second
	// rareVolumeHeartbeatEvery leaves two of those ten minutes for the other servers to step in, and for the clocks' error.
	rareVolumeHeartbeatEvery = 8 * time.Minute
)

// pulsing is owned by the description's job.
type pulsing struct {
	looked   bool      // for the pulse of an earlier server
	checked  time.Time // when the stored pulse was last found fresh, or replaced
	time     time.Time // the Time of this server's last pulse
	others   time.Time // the Time of the last rare pulse that this server has read
	unpulsed lagTimer
}

// ServesOldStandbys reports whether standbys of release 0.4.0 may follow the server's archive.
func (s *Service) ServesOldStandbys() bool {
	if o := s.Options(); o != nil && o.OldStandbys != nil {
		return *o.OldStandbys
	}
	return s.cluster.Wall().Unix() < s.volumeHeartbeatsUntil.Load()
}

// lookForOldVolumeHeartbeat learns from the volume's last pulse for how long pulses are needed.
func (a *Archiver) lookForOldVolumeHeartbeat(ctx context.Context) error {
	p, err := a.archive().VolumeHeartbeat(ctx)
	if archive.IsDamage(err) || errors.Is(err, archive.ErrCold) || errors.Is(err, archive.ErrVersion) {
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
	known.Store(max(known.Load(), min(until.Unix(), latest.Unix()))) // a wrong clock may have dated the pulse
	return nil
}

// tendVolumeHeartbeat stores a pulse if one is due.
func (a *Archiver) tendVolumeHeartbeat(ctx context.Context, now time.Time, rank int, suspended bool) error {
	w := &a.pulsing
	if !w.looked && a.o.OldStandbys == nil {
		if err := a.lookForOldVolumeHeartbeat(ctx); err != nil {
			return err
		}
		w.looked = true
	}
	if !a.host.Service.ServesOldStandbys() && !a.host.Service.isHeartbeatRefused() {
		if a.o.OldStandbys != nil || suspended { // a server that is cut off would hide the later numbers of the others
			return nil
		}
		return a.tendRareVolumeHeartbeat(ctx, rank)
	}
	beats := now.Sub(w.checked) > archive.VolumeHeartbeatEvery-describeEvery/2
	if !beats && record.Seq(a.pulsed.Load()) >= a.v.State().Committed {
		return nil
	}
	err := a.volumeHeartbeat(ctx, now, rank, beats)
	if err == nil && beats {
		w.checked = now
	}
	return err
}

// tendRareVolumeHeartbeat stores a pulse if the archive has records of the volume, but neither a recent one nor a recent pulse.
func (a *Archiver) tendRareVolumeHeartbeat(ctx context.Context, rank int) error {
	w := &a.pulsing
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

// volumeHeartbeat stores one if that is this server's task, and otherwise learns the number of the last. A standby reads the number
// without a listing, and so knows what an activation must reach.
func (a *Archiver) volumeHeartbeat(ctx context.Context, now time.Time, rank int, beats bool) error {
	w := &a.pulsing
	p := a.newVolumeHeartbeat()
	if !beats && p.Time.Sub(w.time).Abs() < volumeHeartbeatGap {
		return nil
	}
	if rank > 0 {
		last, err := a.archive().VolumeHeartbeatAt(ctx, p.Time)
		if err != nil && !archive.IsDamage(err) {
			return err
		}
		a.pulsed.Store(uint64(last.Number))
		wait := time.Duration(rank) * volumeHeartbeatWait
		stale := beats && p.Time.Sub(last.Time).Abs() >= archive.VolumeHeartbeatEvery+wait || w.unpulsed.update(last.Number, p.Number, now) >= wait
		if !stale && last.Server != p.Server {
			return nil
		}
	}
	return a.putVolumeHeartbeat(ctx, p)
}

func (a *Archiver) putVolumeHeartbeat(ctx context.Context, p archive.VolumeHeartbeat) error {
	if err := a.archive().PutVolumeHeartbeat(ctx, p, a.pulsing.time); err != nil {
		return err
	}
	a.pulsing.time = p.Time
	a.pulsed.Store(uint64(p.Number))
	return nil
}

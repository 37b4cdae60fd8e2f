package disks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a disk that was given up, or an image that failed on one. Does: takes the copy out of service and
// closes its image. If the disk returns, the copy is opened again as after a restart, and catches up. Otherwise it gets
// an empty image on another disk, and an ordinary resync. Goes to: the server's volumes.
//
// Package heal replaces the whole member if neither happens.

const (
	// graceMax caps how long a copy waits for its failed disk before it is rebuilt on another. It is half of the time
	// that a master waits for a failed member, so that a rebuild has begun before the master would move the copy to
	// another server.
	graceMax = 150 * time.Second
	// triesMax is how often a copy may fail on a disk that seems to work before it is rebuilt elsewhere.
	triesMax = 3
	// Times in multiples of peer_timeout.
	retryTimeouts = 5  // the longest pause between attempts
	wellTimeouts  = 30 // how long a copy must work before its failures are forgotten
)

// Copy is a volume on this server, as the Rescuer sees it. Its methods may be called after the volume was removed.
type Copy interface {
	ID() record.VolumeID
	Name() string
	Handle() string
	// Health reports whether the copy's image is open and whether it has failed, without blocking. It first fails the
	// volume if the image's disk has been given up as failed or hung.
	Health() Health
	// Close closes the image of a failed copy. The volume stays on the server, without an image.
	Close()
	// Reopen opens the copy's image again after Close. If disk is not "", the copy is marked as distrusted, and gets a
	// new image on that disk.
	Reopen(ctx context.Context, disk string) error
	// ResumeVoting lets a closed copy, which the master has made a witness, vote without its image. It reports whether
	// that was needed; another Copy has then replaced this one.
	ResumeVoting(ctx context.Context) bool
	// Case polls the volume's other members, so that Judge can decide whether the copy may be rebuilt.
	Case(ctx context.Context) leftover.Case
}

// Health is the condition of a copy's image.
type Health struct {
	Failed, Open  bool
	Guarded       bool // the open image has a gate
	AwaitsRescuer bool // only the Rescuer opens the closed image again
	Suspends      bool // under the volume's policy, a copy that fails blocks the writes until the operator excludes it
}

// VolumeNeeds is what a rebuild must know from the volume's master: how long to wait, and the space and tags that the
// new image needs.
type VolumeNeeds struct {
	HealAfter time.Duration // the volume's option heal_after: how long it waits for a failed copy; 0 if healing is off
	Need      placement.Request
}

// Rescuer brings back the copies of disks that have failed.
type Rescuer struct {
	set          *Set
	copies       func() []Copy // lists the server's copies
	reservations *reservation.Ledger
	watchJob     *jobs.Job // the job that finds the failed copies
	lookedAt     time.Time // when that job last ran; only it uses the field

	mu       sync.Mutex                 // guards failures and their fields
	failures map[string]*failureHistory // by handle
}

// failureHistory is the history of a copy that has failed.
type failureHistory struct {
	down, well time.Duration // its total time out of service, and its time in service since the last failure
	tries      int           // attempts to reopen the copy
	obstacle   error         // why the last attempt to rebuild the copy failed
}

// NewRescuer returns a Rescuer. It adds jobs to runner that recover failed copies and delete discarded images.
func NewRescuer(set *Set, b *reservation.Ledger, runner *jobs.Runner, copies func() []Copy) *Rescuer {
	k := &Rescuer{set: set, copies: copies, reservations: b, failures: map[string]*failureHistory{}, lookedAt: time.Now()}
	every := set.o.PeerTimeout / 4
	k.watchJob = runner.Queue(jobs.Kind{Name: "watch copies", Routine: true, Every: every}, jobs.Kind{Name: "recover copy", Gap: every}, k.due)
	set.rescuer.Store(k.watchJob)
	runner.Add(jobs.Kind{Name: "delete images", Routine: true, Every: sweepTimeouts * set.o.PeerTimeout}, func(context.Context) error {
		set.Sweep()
		set.Resurvey()
		return nil
	}).Wake()
	return k
}

// due returns a recovery step for each failed copy. When the state of a copy's disk changes, the step runs without
// waiting out its backoff.
func (k *Rescuer) due() (due []jobs.Due) {
	passed := min(time.Since(k.lookedAt), k.set.o.PeerTimeout/4)
	k.lookedAt = time.Now()
	present := map[string]bool{}
	for _, c := range k.copies() {
		present[c.Handle()] = true
		if k.count(c, passed) {
			due = append(due, jobs.Due{Key: c.Handle(), Volume: c.Name(), Cause: stateOf(k.set.Locate(c.Handle())),
				Step: func(ctx context.Context, j *jobs.Job) error { return k.attempt(ctx, j, c) }})
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.failures, func(handle string, t *failureHistory) bool {
		return !present[handle] || t.well > wellTimeouts*k.set.o.PeerTimeout
	})
	if !k.set.Several() && len(k.failures) == 0 {
		k.watchJob.Pause(retryTimeouts * k.set.o.PeerTimeout)
	}
	return due
}

// count adds the elapsed time to a copy's time in or out of service. It reports whether the copy has failed and needs a
// recovery attempt.
func (k *Rescuer) count(c Copy, passed time.Duration) bool {
	failed := c.Health().Failed
	if failed && k.awaitsJournal(k.set.Of(c.Handle())) {
		passed = 0
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	switch t := k.failures[c.Handle()]; {
	case t == nil && !failed:
	case t == nil:
		k.failures[c.Handle()] = &failureHistory{}
	case !failed:
		t.well += passed
	default:
		t.down += passed
		t.well = 0
	}
	return failed
}

// awaitsJournal reports whether the copies on the named disk wait for the move of their journal.
func (k *Rescuer) awaitsJournal(disk string) bool {
	d, _ := k.set.StoreDisk(disk)
	return d.State == Busy
}

func stateOf(at Location) State {
	switch {
	case at.Lost:
		return Missing
	case at.Err != nil:
		return Failed
	}
	return OK
}

func (k *Rescuer) update(handle string, change func(*failureHistory)) (now failureHistory) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if t := k.failures[handle]; t != nil {
		change(t)
		now = *t
	}
	return now
}

// attempt takes the next step to recover a failed copy: it closes the image, rebuilds the copy on another disk, or
// reopens the image.
func (k *Rescuer) attempt(ctx context.Context, j *jobs.Job, c Copy) error {
	handle := c.Handle()
	retry := backoff.Between(k.set.o.PeerTimeout/4, retryTimeouts*k.set.o.PeerTimeout)
	t := k.update(handle, func(*failureHistory) {})
	at := k.set.Locate(handle)
	linked := k.set.Linked(handle)
	if !linked {
		ready, err := k.prepareUnlisted(ctx, c)
		k.update(handle, func(t *failureHistory) { t.obstacle = err })
		if !ready {
			j.Pause(min(max(t.down/4, k.set.o.PeerTimeout/4), retryTimeouts*k.set.o.PeerTimeout))
			return err
		}
	}
	if c.Health().Open {
		c.Close()
		j.Pause(retry.After(t.tries + 1))
		return at.Err
	}
	if at.Err != nil || t.tries >= triesMax && linked {
		pause, err := k.rebuild(ctx, c, at, t.down)
		if err == nil {
			return nil
		}
		k.update(handle, func(t *failureHistory) { t.obstacle = err })
		if at.Err != nil {
			k.update(handle, func(t *failureHistory) { t.tries = 0 }) // the failures were the disk's, so they do not count against the copy
			j.Pause(pause)
			return fmt.Errorf("%w; %w", at.Err, err)
		}
	}
	err := c.Reopen(ctx, "")
	t = k.update(handle, func(t *failureHistory) { t.tries++ })
	if err != nil {
		j.Pause(retry.After(t.tries + 1))
	}
	return err
}

// prepareUnlisted reports whether a failed copy on an unlisted disk may be closed, or reopened if it is closed. It also
// lets a copy vote that has become a witness. Such a copy is never rebuilt, because the operator has chosen its place.
func (k *Rescuer) prepareUnlisted(ctx context.Context, c Copy) (ready bool, err error) {
	health := c.Health()
	if health.Guarded {
		return true, nil
	}
	facts := c.Case(ctx)
	if health.Open { // an image on the journal's disk stays open while it is a copy, to supply its intact blocks to the peers
		return facts.HolderIsWitness(), nil
	}
	if facts.HolderIsWitness() && c.ResumeVoting(ctx) || !health.AwaitsRescuer {
		return false, nil
	}
	// The probe of a device only reads. So the copy might rejoin, fail at its next fsync, and block the writes again.
	if m := facts.Master(); health.Suspends && m != nil && !slices.Contains(m.InSync, facts.Holder) && !facts.HolderIsWitness() {
		return false, errors.New("the copy was excluded, so it is not tried again: repair the disk, and restart this server")
	}
	// A dead device may still open. A missing image is left to Reopen, which activates it or says what to do.
	if err := k.set.ProbeNow(ctx, c.Handle()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("probe the disk of %s: %w", c.Handle(), err)
	}
	return true, nil
}

// wait returns how much longer a copy waits for its failed disk before it is rebuilt. ends is false if the copy waits
// indefinitely, because heal_after is off.
func wait(down, healAfter time.Duration, givenUp bool) (left time.Duration, ends bool) {
	if givenUp {
		return 0, true
	}
	return max(0, min(healAfter/2, graceMax)-down), healAfter != 0
}

// rebuild gives a failed copy a new image on a working disk, if the copy has waited long enough and that is safe.
// Otherwise it returns how long to pause before the next try, and an error that says why not.
func (k *Rescuer) rebuild(ctx context.Context, c Copy, at Location, down time.Duration) (pause time.Duration, err error) {
	timeout := k.set.o.PeerTimeout
	facts := c.Case(ctx)
	if facts.HolderIsWitness() && c.ResumeVoting(ctx) {
		return timeout, errors.New("the copy has just become a witness")
	}
	if k.awaitsJournal(at.Disk) {
		return timeout, errors.New("the copy waits until its journal has moved")
	}
	needs, err := Judge(facts, at.Lost)
	if err != nil {
		return min(max(down/4, timeout/4), retryTimeouts*timeout), fmt.Errorf("the copy is not rebuilt, since %w", err)
	}
	old, _ := k.set.Get(at.Disk)
	switch left, ends := wait(down, needs.HealAfter, at.Lost || old.Draining); {
	case !ends:
		return 2 * timeout, errors.New("the copy waits for its disk, since heal_after is off")
	case left > 0:
		return min(left, retryTimeouts*timeout), fmt.Errorf("the copy is rebuilt on another disk after %v", min(needs.HealAfter/2, graceMax))
	}
	key := reservation.Key("rebuild", c.ID())
	to, err := k.reservations.Take(key, spaceRequestOf(c.ID(), needs.Need, at))
	if err == nil && k.set.Locate(c.Handle()).Err == nil && at.Err != nil {
		err = fmt.Errorf("disk %s has returned", at.Disk)
	}
	if err == nil {
		err = c.Reopen(ctx, to.Name)
	}
	if err != nil {
		k.reservations.Return(key)
		return 2 * timeout, fmt.Errorf("the copy is not rebuilt here: %w", err)
	}
	k.reservations.Keep(key)
	k.update(c.Handle(), func(t *failureHistory) {
		t.down = 0
		t.tries = 0
		t.obstacle = nil
	})
	return 0, nil
}

// spaceRequestOf returns the space request for a rebuilt image. It prefers the empty disk that has replaced the copy's
// lost one. It excludes Data, and the copy's disk unless that was replaced.
func spaceRequestOf(volume record.VolumeID, q placement.Request, from Location) reservation.SpaceRequest {
	q.Heal = true
	q.NearDisk = from.Disk
	c := reservation.SpaceRequest{Volume: volume, Request: q, Except: []string{Data}}
	if !from.Lost {
		c.Except = append(c.Except, from.Disk)
	}
	return c
}

// Obstacle returns why the copy with that handle has not been rebuilt or reopened, or nil.
func (k *Rescuer) Obstacle(handle string) error {
	return k.update(handle, func(*failureHistory) {}).obstacle
}

// Judge returns an error unless a failed copy may be rebuilt: a master must serve the volume without the copy, and
// leftover.MayGo must agree. If the copy's disk is lost, MayGo is ignored, because the copy has nothing left that the
// volume could lack.
func Judge(c leftover.Case, lost bool) (VolumeNeeds, error) {
	if slices.ContainsFunc(c.Reports, func(m leftover.Report) bool { return m.Role == "master" && slices.Contains(m.InSync, c.Holder) }) {
		return VolumeNeeds{}, errors.New("the master still counts the copy as in sync, and so relies on its data")
	}
	m := c.Master()
	switch hold := leftover.MayGo(c); {
	case m == nil:
		return VolumeNeeds{}, leftover.ErrUnserved
	case !slices.Contains(m.Members, c.Holder):
		return VolumeNeeds{}, errors.New("it was replaced")
	case m.Move != nil && m.Move.From == c.Holder && m.Move.To != "":
		return VolumeNeeds{}, fmt.Errorf("the copy is being replaced by a copy on %s", m.Move.To)
	case hold != nil && !lost:
		return VolumeNeeds{}, hold
	}
	s := VolumeNeeds{HealAfter: healAfter(m), Need: placement.Request{Bytes: m.SizeBytes, SizeBytes: m.SizeBytes}}
	if m.Space != nil {
		s.Need.Bytes = m.Space.UsedBytes
	}
	if p := m.Placement; p != nil {
		s.Need.Tags = p.Tags
	}
	return s, nil
}

func healAfter(master *leftover.Report) time.Duration {
	if master.Placement == nil {
		return 0
	}
	return time.Duration(master.Placement.HealAfterSeconds) * time.Second
}

package bubble

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The actions that wait. In a calm all faults end, the operator follows the advice of `status`, and an audit compares
// the cluster with the ledger.

func init() {
	maps.Copy(kinds, map[string]kind{
		"calm":     {wait: func(t *trial, _ *scene) { t.calm() }},
		"wait":     {wait: func(*trial, *scene) {}},
		"verdict":  {wait: (*trial).awaitHealing},
		"move":     {wait: (*trial).awaitMove},
		"restart":  {wait: (*trial).restartAll, variants: []string{"kill", "stop"}},
		"follow":   {wait: (*trial).drawMaster},
		"expire":   {wait: (*trial).expire},
		"progress": {wait: (*trial).awaitProgress},
		"moment":   {wait: (*trial).noteMoment},
		"advice":   {wait: func(t *trial, _ *scene) { t.obeyOnce() }},
	})
}

func (t *trial) living() []*ledger {
	return locked(t, func() []*ledger {
		return slices.DeleteFunc(slices.Clone(t.ledgers), func(v *ledger) bool { return !v.state.is(present) })
	})
}

// doubts reports whether a volume may or may not exist. The caller holds the mutex.
func (t *trial) doubts() bool {
	return len(t.births) > 0 || slices.ContainsFunc(t.ledgers, func(v *ledger) bool { return !v.state.sure() || !v.name.sure() })
}

func (v *ledger) volumeID() (id record.VolumeID) {
	_ = id.UnmarshalText([]byte(v.uuid)) // a server has printed it
	return id
}

// awake returns the machines that answer.
func (t *trial) awake() []*machine {
	return slices.DeleteFunc(slices.Clone(t.machines), func(m *machine) bool {
		p := m.process()
		return p == nil || p.dead() || p.paused.Load() != nil
	})
}

// leader returns the status of the volume's newest serving master, or a zero status.
func (t *trial) leader(v *ledger) (newest replica.Status) {
	for _, m := range t.awake() {
		p := m.process()
		p.use(func(ctx context.Context) {
			if own := p.srv.VolumeByID(v.volumeID()); own != nil {
				if status, err := own.StatusSoon(ctx); err == nil && status.Serving && newest.Epoch.Less(status.Epoch) {
					newest = status
				}
			}
		})
	}
	return newest
}

// desk returns the server at which the operator looks.
func (t *trial) desk() *machine {
	list := slices.DeleteFunc(t.awake(), func(m *machine) bool { return m == t.retiring })
	if len(list) == 0 {
		return t.machines[0]
	}
	return list[t.calms%len(list)]
}

func (t *trial) poll() (*client.ClusterStatus, bool) { return t.pollAt(t.desk()) }

func (t *trial) pollAt(m *machine) (*client.ClusterStatus, bool) {
	ctx, cancel := context.WithTimeout(t.ctx, commandTimeout)
	defer cancel()
	status, err := m.admin().ClusterStatus(ctx, "")
	return &status, err == nil && status.Incomplete == ""
}

func (t *trial) snapshotsOf(v *client.ClusterVolume) (client.VolumeSnapshots, error) {
	ctx, cancel := context.WithTimeout(t.ctx, commandTimeout)
	defer cancel()
	if !t.has(v.Master) {
		return client.VolumeSnapshots{}, errors.New("it has no master")
	}
	return t.host(v.Master).admin().ByID(v.UUID).Snapshots(ctx, v.Name)
}

func lists(status *client.ClusterStatus, m *machine) bool {
	return slices.ContainsFunc(status.Servers, func(s client.ServerStatus) bool { return s.Server == m.name })
}

func (t *trial) isRetired(status *client.ClusterStatus) bool { return !lists(status, t.lost) }

// insist waits until missing returns "", while the operator follows the advice of `status`.
func (t *trial) insist(missing func(*client.ClusterStatus) string) {
	for began := time.Now(); ; time.Sleep(peerTimeout) {
		status, ok := t.poll()
		open := "there is no status: " + status.Incomplete
		if ok {
			open = missing(status)
		}
		switch {
		case t.hasFailed():
			panic(errGiveUp)
		case open == "":
			return
		case time.Since(began) > fleetSettleMax:
			t.tracef("%s", t.desk().shell(t.ctx, "status --all").stdout)
			t.fatalf("%s, %v after the last fault", open, fleetSettleMax)
		case ok:
			t.obey(status)
		}
	}
}

// lateMax is how long after the end of all faults a command of unknown outcome may still take effect.
const lateMax = 10 * time.Second

func (t *trial) calm() {
	t.vigil()
	t.endFaults()
	t.awaitOrders()
	t.calms++
	t.net.heal()
	t.net.setDelay(time.Millisecond)
	t.with(func() {
		for _, v := range t.ledgers {
			v.rewrites = true
			v.user.episode = "" // awaitUsers waits for one that has begun
		}
	})
	if t.unsure {
		time.Sleep(lateMax)
	}
	t.recoverOrphans()
	t.endCordons()
	t.endSharing()
	t.insist(t.restoring)
	t.insist(t.unsettled)
	t.endDrains()
	for _, v := range t.living() {
		t.scrub(v)
	}
	t.insist(t.audit)
	t.with(func() {
		for _, v := range t.ledgers {
			v.rewrites = false
		}
	})
	t.awaitUsers()
	t.insist(t.auditContents)
	t.begin()
}

// restoring names a restore job that is still running, or returns "". It outlives its command, and may yet make a volume.
func (t *trial) restoring(*client.ClusterStatus) string {
	list, _ := t.desk().admin().Jobs(t.ctx, false) // unsettled waits for a server that does not answer
	if i := slices.IndexFunc(list.Jobs, func(j client.Job) bool { return j.Kind == client.RestoreJobKind }); i >= 0 {
		return fmt.Sprintf("a restore job does not end: %+v", list.Jobs[i])
	}
	return ""
}

// unlinked returns a server of the cluster to which m has no link, or "".
func (t *trial) unlinked(m *machine, status *client.ClusterStatus) string {
	for _, s := range status.Servers {
		if p := m.process(); p != nil && s.Server != m.name && !slices.Contains(p.srv.Linked(), t.host(s.Server).id) {
			return s.Server
		}
	}
	return ""
}

// unsettled returns what keeps the cluster from being at rest, or "".
func (t *trial) unsettled(status *client.ClusterStatus) string {
	if t.retiring != nil && !lists(status, t.retiring) && t.lost == nil {
		for _, v := range status.ClusterVolumes {
			if len(v.Roster) == 1 && v.Roster[0].Server == t.retiring.name {
				t.errorf("the only copy of %s is on the retired server %s", v.Name, t.retiring.name)
			}
		}
		t.lost = t.retiring
		t.lost.crash(100)
	}
	for _, s := range status.Servers {
		if !s.Answers {
			return fmt.Sprintf("server %s does not answer: %s; next: %s", s.Server, s.Reason, s.Next)
		}
		if to := t.unlinked(t.host(s.Server), status); to != "" { // a dial from the time of a fault may still hang
			return fmt.Sprintf("server %s has no link to %s", s.Server, to)
		}
		if i := slices.IndexFunc(s.Disks, func(d client.DiskStatus) bool { return d.State == client.DiskFailed }); i >= 0 {
			return fmt.Sprintf("a disk of %s has failed: %+v", s.Server, s.Disks[i])
		}
	}
	for _, v := range status.ClusterVolumes {
		switch m := v.Move; {
		case exUnfinishedClone.when(isScratch(v.Name)):
			t.typeLine(t.desk(), "volume remove "+v.Name+" --yes --accept-loss", patienceMax)
			return v.Name + " is left"
		case m != nil && m.State == client.MoveBlocked && m.Reason != "" && t.isExcused(&v):
		case v.State != client.StateHealthy || m != nil:
			return fmt.Sprintf("%s is %s: %s; next: %s; move: %+v", v.Name, v.State, v.Reason, v.Next, m)
		}
	}
	return ""
}

// isExcused reports whether a volume may stay as it is, since its status names the obstacle: the disk of a member
// rots or is drained, and no server can take its place.
func (t *trial) isExcused(v *client.ClusterVolume) bool {
	return exBlockedMove.when(v.State == client.StateHealthy) || exRottingDisk.when(slices.ContainsFunc(v.Scrubs, func(s client.ServerScrub) bool { return s.Rotting }))
}

// endDrains checks that each drain has ended or names its obstacle, and takes it back.
func (t *trial) endDrains() {
	t.insist(func(status *client.ClusterStatus) string {
		seen := findings{seen: map[*fact]string{}}
		for _, s := range status.Servers {
			t.seeDrain(&seen, s.Server, s.Draining)
			for _, d := range s.Disks {
				if !s.Draining { // or all its disks are
					t.seeDrain(&seen, s.Server+"/"+d.Name, d.State == client.DiskDraining)
				}
			}
		}
		return seen.wrong
	})
	for _, what := range slices.Sorted(maps.Keys(t.draining)) {
		t.insist(func(*client.ClusterStatus) string {
			if t.host(what) == t.lost {
				return ""
			}
			if _, result := t.typeLine(t.desk(), undrainLine(what), patienceMax); result != done {
				return what + " cannot be undrained"
			}
			return ""
		})
	}
	clear(t.draining)
}

func (t *trial) seeDrain(seen *findings, what string, draining bool) {
	f := t.draining[what]
	if f == nil {
		f = known(absent)
	}
	seen.see("the drain of "+what, f, map[bool]string{true: present, false: absent}[draining])
	if !draining {
		return
	}
	r, err := t.desk().admin().CopyMoves(t.ctx, what)
	if err != nil || slices.ContainsFunc(r.Moves, func(m client.CopyMove) bool { return m.State != client.MoveBlocked || m.Reason == "" }) {
		seen.objectf("the drain of %s has neither ended nor named an obstacle: %+v, %v", what, r, err)
	}
}

// scrub repairs a volume that was harmed. The audit then reads its images.
func (t *trial) scrub(v *ledger) {
	if !locked(t, func() bool { return v.isHarmed() || v.doomed != nil }) {
		return
	}
	t.insist(func(status *client.ClusterStatus) string {
		i := slices.IndexFunc(status.ClusterVolumes, func(o client.ClusterVolume) bool { return o.UUID == v.uuid })
		if i < 0 || locked(t, v.isDoomed) {
			return locked(t, v.id) + " is not listed, or its client cannot write a lost block"
		}
		if a, result := t.typeLine(t.desk(), "volume scrub "+status.ClusterVolumes[i].Name+" --repair", patienceMax); result != done {
			return "the scrub fails: " + a.stderr + a.stdout
		}
		return ""
	})
	t.with(func() { v.harm = harm{} })
}

// awaitUsers waits until each client has written and read once more.
func (t *trial) awaitUsers() {
	rounds := map[*ledger]int{}
	for _, v := range t.living() {
		rounds[v] = locked(t, func() int { return v.user.rounds })
	}
	t.insist(func(*client.ClusterStatus) string {
		for _, v := range t.living() {
			if locked(t, func() bool { return v.user.rounds == rounds[v] }) {
				return "the client of " + locked(t, v.id) + " is stuck"
			}
		}
		return ""
	})
}

// begin starts the next round, in which the oracle of healing watches until a fault strikes that it does not know.
func (t *trial) begin() {
	var watched []*fleetVolume
	for _, v := range t.living() {
		w := &fleetVolume{name: locked(t, func() string { return v.name.now[0] }), copies: v.copies, witnesses: v.witnesses}
		w.ssd.Store(v.ssd)
		r := t.roster(v)
		v.majority = r != nil && r.OnDegraded == roster.Majority
		if v.heals && v.majority {
			watched = append(watched, w)
		}
	}
	for _, m := range t.holders() {
		t.faults[m.i].drained.Store(false)
	}
	t.with(func() {
		t.volumes, t.troubles = watched, nil
		clear(t.squeezed)
	})
	t.quiet, t.unsure, t.wiped, t.since = !t.rots, false, false, 0
	t.strange.Store(false)
	t.judged.Store(t.drives == 0 && t.doors == 0 && t.lost == nil && !t.rots)
	if t.lost == nil {
		t.retiring = nil
	}
}

func (t *trial) awaitHealing(*scene) {
	if !exUnjudgedHealing.when(!t.judged.Load()) {
		t.awaitVerdict()
	}
}

// progressMax is how long the fault of one server may stop a volume that has a majority without it.
const progressMax = time.Minute

// awaitProgress checks that the only fault since the last calm stops no such volume.
func (t *trial) awaitProgress(*scene) {
	active := locked(t, func() []*strike { return slices.Clone(t.active) })
	if t.since != 1 || t.rots || len(active) != 1 || !slices.Contains([]string{"crash", "stop", "fill", "shrink", "freeze", "drive"}, active[0].kind) {
		return
	}
	for _, v := range t.living() {
		before := locked(t, func() int { return v.user.rounds })
		proceeds := func() bool {
			return locked(t, func() bool {
				return v.user.rounds > before+5 || exFrozenHost.when(v.user.habit == local && active[0].kind == "freeze")
			})
		}
		if v.majority && !t.eventually(progressMax, proceeds) {
			t.errorf("one server stops a volume with a majority: %s at %s stops %s", active[0].kind, active[0].m.name, locked(t, v.id))
		}
	}
}

// momentSlack is how far a time may be off.
const momentSlack = 3 * time.Second

// noteMoment notes what a volume holds at a time. The next audit opens that time.
func (t *trial) noteMoment(s *scene) {
	if s.v == nil || !s.v.history {
		return
	}
	around := locked(t, s.v.capture)
	time.Sleep(momentSlack)
	at := time.Now().Format(time.RFC3339)
	time.Sleep(momentSlack)
	t.with(func() { s.v.moments[at], around.ended = around, true })
}

// awaitMove waits for the start of a move, whose target is the newcomer from then on.
func (t *trial) awaitMove(*scene) {
	if name, move := t.nextMove(2*fleetHealAfter, peerTimeout/20); name != "" {
		t.newcomer = t.machineOf(move.To)
	}
}

// restartAll restarts the servers that no fault owns in turn, until healing has ended.
func (t *trial) restartAll(s *scene) {
	list := locked(t, func() []*machine { return slices.DeleteFunc(t.awake(), func(m *machine) bool { return t.busy[m] }) })
	if t.judged.Load() && len(list) > 0 {
		t.vigil()
		t.quiet = false
		t.with(func() { t.troubles = append(t.troubles, s) })
		t.restartInTurn(list, 4*peerTimeout, s.with == "kill")
	}
}

// drawMaster sends a client to a slave, which must become the master, and not early.
func (t *trial) drawMaster(s *scene) {
	if !t.quiet || s.v == nil || s.v.promoted || !s.v.heals {
		return
	}
	r := t.roster(s.v)
	if r == nil || len(r.InSync) < 2 || r.Settings.Follow() == roster.FollowOff {
		return
	}
	slaves := slices.DeleteFunc(roster.IDs(r.InSync), func(id record.ServerID) bool { return id == r.Master() })
	slave, u := t.machineOf(slaves[s.rng.IntN(len(slaves))]), s.v.user
	resume, ok := t.park(s.v)
	if !ok {
		t.fatalf("the client of %s does not detach", locked(t, s.v.id))
	}
	stayed := u.last == slave
	t.with(func() {
		u.pinned = slave
		resume()
	})
	defer t.with(func() { u.pinned = nil })
	began := time.Now()
	t.until(peerTimeout/5, func() string {
		if t.leader(s.v).Self != slave.id {
			return "the master has not followed its writer to " + slave.name
		}
		return ""
	})
	if took := time.Since(began); took < follow.MasterAfter && !stayed && t.calms == 1 {
		t.errorf("the master has followed its writer after only %v", took)
	}
	t.quiet = false
}

// expire lets the seven days of all removed volumes and former copies pass, on the servers that answer.
func (t *trial) expire(*scene) {
	t.awaitOrders()
	if locked(t, t.doubts) {
		return
	}
	// A scrub follows ten minutes after the return of a former copy, and these days are skipped. It matters only if that
	// copy has rotted too: it then shows that the spared copy, which it has replaced, is still needed.
	for _, v := range t.living() {
		if locked(t, func() bool { return v.spared != nil && len(v.rotted) >= v.copies }) {
			t.typeLine(t.desk(), "volume scrub "+locked(t, func() string { return v.name.now[0] })+" --repair", patienceMax)
		}
	}
	t.with(func() {
		for _, v := range t.ledgers {
			v.expired = v.expired || v.state.is(absent)
		}
	})
	for _, m := range t.awake() {
		p := m.process()
		t.running.Go(func() { // a disk may hang
			p.use(func(ctx context.Context) { p.srv.Lifecycle().Expire(ctx, lifecycle.RemovedKept) })
		})
	}
	time.Sleep(peerTimeout)
}

// probeNames asks one server after another what a name opens, as a new client would.
func (t *trial) probeNames() {
	for rng := generator(t.seed, "names"); t.ctx.Err() == nil; sleep(t.ctx, peerTimeout/10) {
		names := t.volumeNames()
		name, m := names[rng.IntN(len(names))], t.machines[rng.IntN(len(t.machines))]
		owner := locked(t, func() *ledger { return t.owner(name) })
		if owner == nil {
			continue
		}
		version := func() int { return owner.name.version + owner.state.version }
		before := locked(t, version)
		t.running.Go(func() {
			id, err := m.process().resolve(name)
			if err == nil && id != owner.volumeID() && locked(t, version) == before {
				t.errorf("the name %s opens %v at %s, but %s has it", name, id, m.name, owner.uuid)
			}
		})
	}
}

// finish ends a trial: nothing may be left over, and the archive must be complete.
func (t *trial) finish() {
	if !t.quiet {
		t.calm()
	}
	for _, v := range t.living() {
		for _, line := range []string{"backup wait " + v.name.now[0], "backup verify " + v.uuid + " --read-data"} {
			if t.bucket == nil {
				break
			}
			t.insist(func(*client.ClusterStatus) string {
				a, _ := t.typeLine(t.desk(), line, patienceMax)
				return map[bool]string{true: "the backup is not complete: " + a.stderr + a.stdout}[a.status != 0]
			})
		}
	}
	t.insist(func(*client.ClusterStatus) string {
		t.expire(nil)
		return strings.Join(t.leftovers(), "; ")
	})
	t.wantNoJobs()
	if t.drives > 0 {
		t.wantNoLeftovers()
	}
	if !exRottingDisk.when(t.rots) {
		t.wantSilence()
	}
}

// wantNoJobs detaches the clients meanwhile, since their writes keep a backup busy, and would hide one that hangs.
func (t *trial) wantNoJobs() {
	for _, v := range t.living() {
		resume, ok := t.park(v)
		if !ok {
			t.fatalf("the client of %s does not detach", locked(t, v.id))
		}
		defer t.with(resume)
	}
	t.insist(func(*client.ClusterStatus) string {
		list, err := t.desk().admin().Jobs(t.ctx, false)
		return map[bool]string{true: fmt.Sprintf("jobs are left over: %+v, %v", list.Jobs, err)}[err != nil || len(list.Jobs) > 0 && !exRottingDisk.when(t.rots)]
	})
}

package election

import (
	"math"
	"net/netip"
	"slices"
	"time"
)

// Comes from: the loop of package gateway, with the master's orders and the results of the host's calls. Does: keeps
// rules G1 to G6 for one share. Goes to: the same loop, which carries out each Step, and sends each Report.

// Call is something that a gateway does on its host.
type Call int

// The calls of a Step. The comments name the method that takes the result.
const (
	NoCall Call = iota
	// These calls may hang, and only one of them runs at a time.
	CallTake    // Taken
	CallExport  // Exported
	CallUpdate  // Updated
	CallRelease // Released
	// CallCancel asks the running call of those four to end. That call still has its result.
	CallCancel
	// These calls do not wait. Their result comes before the next Step.
	CallRenew   // Renewed
	CallSilence // Silenced
	CallCheck   // Checked
	// CallInspect runs beside all other calls.
	CallInspect // Inspected
	// CallFindStranger does so too.
	CallFindStranger // Searched
)

// Step is a call with its arguments.
type Step struct {
	Call      Call
	Lost      bool          // for CallRelease: write nothing more
	Lease     time.Duration // for CallRenew
	Earlier   []Connection  // for CallRenew
	CutOff    bool          // for CallCheck: the host misses its clients, or has none (rule G17)
	Addresses []netip.Addr  // for CallInspect: the addresses to probe
}

// Gateway is the state machine of one gateway for one share. The zero value is an idle gateway. Times are readings of a
// monotonic clock that begins at zero or later.
type Gateway struct {
	phase  Phase
	reason string // why the phase has begun, or ""
	tenure
	confirmed bool // a master has allowed the gateway to answer since its last CallTake
	running   Call // the slow call that has no result yet, or NoCall
	canceled  bool // CallCancel was issued for that call
	deadline  time.Duration

	// reported is the number of the last report. The answers to the reports through staleThrough are ignored (rule G4).
	reported, staleThrough uint64
	news                   bool

	stopping, removed bool
	handsOver         bool // the gateway stops, and the master may not know it yet or has not replaced it yet
	heldAtStop        bool

	handover Handover // outlasts the tenure that it ends

	failures int
	failedAt time.Duration
	failure  string

	clients   clients
	floats    bool     // the share has an address, and not a port
	searching bool     // CallFindStranger has no result yet
	expired   []Expiry // until a master has heard of them
	wakeAt    time.Duration
}

// tenure is the part of a Gateway that ends with a release.
type tenure struct {
	token     uint64 // 0 until the takeover has committed
	lost      bool   // the release must not write
	replaced  bool   // the volume was taken for a share that has been created anew since
	planned   bool   // the release has another cause than a failure
	leaseEnd  time.Duration
	renews    bool // the host does not know leaseEnd yet
	answering bool // Invariant: it is set whenever the host may have the address, unless the lease has long ended.
	watch     addressWatch

	outdated       bool // the share has changed since the last CallTake or CallUpdate
	updateFailures int
	updateFailure  string

	checkAt, renewAt, retryAt, silenceAt time.Duration
}

// Phase returns the gateway's phase, and why that phase has begun.
func (g *Gateway) Phase() (_ Phase, reason string) { return g.phase, g.reason }

// Answering reports whether clients may reach the export.
func (g *Gateway) Answering() bool { return g.answering }

// Removed reports whether Remove was called after the last Change.
func (g *Gateway) Removed() bool { return g.removed }

// Finished reports whether a gateway that stops, or whose share was removed, has nothing left to do.
func (g *Gateway) Finished() bool {
	return g.phase == Idle && (g.removed || g.stopping && !g.handsOver)
}

// News reports whether the master should get a report at once.
func (g *Gateway) News() bool { return g.news }

// WakeAt returns the time by which Next must be called again. It is valid once Next has returned NoCall.
func (g *Gateway) WakeAt() time.Duration { return g.wakeAt }

// Next returns the next thing to do. The caller repeats it after each event, until the result is NoCall.
func (g *Gateway) Next(now time.Duration) Step {
	g.wakeAt = math.MaxInt64
	releasesCleanly := g.planned && !g.lost && g.running != CallUpdate // such a release first answers the running requests
	if g.answering && (g.phase != Exported && !releasesCleanly || g.watch.yielded || g.isDue(now, g.leaseEnd)) {
		if g.isDue(now, g.silenceAt) {
			return Step{Call: CallSilence}
		}
		return Step{} // rule G3
	}
	var step Step
	switch g.phase {
	case Taking:
		step = g.nextWhileTaking(now)
	case Exporting:
		step = g.start(Step{Call: CallExport})
	case Exported:
		step = g.nextWhileExported(now)
	case Releasing:
		step = g.nextWhileReleasing(now)
	}
	if step.Call == NoCall && g.needsSearch(now) {
		g.searching = true
		return Step{Call: CallFindStranger}
	}
	if step.Call == NoCall && !g.clients.inspecting && !g.stopping && !g.removed && g.isDue(now, g.clients.inspectAt) {
		return Step{Call: CallInspect, Addresses: g.clients.beginInspection(now, g.phase.Holds())}
	}
	return step
}

// isDue reports whether the time at has come. Otherwise it sees to it that the gateway wakes by then.
func (g *Gateway) isDue(now, at time.Duration) bool {
	if now < at {
		g.wakeAt = min(g.wakeAt, at)
	}
	return now >= at
}

// start returns a step with a slow call, unless one is running.
func (g *Gateway) start(step Step) Step {
	if g.running != NoCall {
		return Step{}
	}
	g.running = step.Call
	g.canceled = false
	return step
}

func (g *Gateway) nextWhileTaking(now time.Duration) Step {
	if g.running == NoCall {
		g.outdated = false
		g.confirmed = false
		return g.start(Step{Call: CallTake})
	}
	if g.isDue(now, g.deadline) {
		g.fail(now, "the takeover of the volume does not end")
		return g.nextWhileReleasing(now)
	}
	return Step{}
}

func (g *Gateway) nextWhileExported(now time.Duration) Step {
	switch lease := leaseForHost(g.leaseEnd - now); {
	case g.renews && lease > 0 && g.mayRenew(now) && g.isDue(now, g.renewAt):
		// A lease that was rounded down is renewed again when whole seconds are left, so that it lasts until leaseEnd.
		g.renewAt = g.leaseEnd - lease
		g.renews = now < g.renewAt
		g.news = g.news || !g.answering
		g.answering = true
		return Step{Call: CallRenew, Lease: lease, Earlier: g.clients.list}
	case g.isDue(now, g.checkAt):
		g.checkAt = now + ReportEvery
		return Step{Call: CallCheck, CutOff: g.clients.isCutOff() || g.clients.isUnused(now)}
	case g.outdated && g.running == NoCall && g.isDue(now, g.retryAt):
		g.outdated = false
		return g.start(Step{Call: CallUpdate})
	}
	return Step{}
}

// leaseForHost returns the rest of a lease, rounded down to whole seconds if the host would round it up by too much.
func leaseForHost(rest time.Duration) time.Duration {
	return min(rest, (rest + roundingMax).Truncate(time.Second))
}

func (g *Gateway) nextWhileReleasing(now time.Duration) Step {
	g.lost = g.lost || g.isDue(now, g.deadline)
	switch {
	case g.running == NoCall && g.token == 0:
		g.becomeIdle()
	case g.running == NoCall && g.isDue(now, g.retryAt):
		step := g.start(Step{Call: CallRelease, Lost: g.lost})
		g.canceled = g.lost // such a release waits for nothing
		return step
	case g.running != NoCall && !g.canceled && (g.lost || g.running == CallTake || g.running == CallExport):
		g.canceled = true
		return Step{Call: CallCancel}
	}
	return Step{}
}

// enter begins a phase.
func (g *Gateway) enter(phase Phase, reason string) {
	g.phase = phase
	g.reason = reason
	g.staleThrough = g.reported
	g.news = true
}

// giveUp begins to release the volume, or cancels its takeover.
func (g *Gateway) giveUp(now time.Duration, reason string) {
	if g.phase == Idle || g.phase == Releasing {
		return
	}
	g.enter(Releasing, reason)
	g.planned = true
	g.deadline = now + ReleaseTimeout
	g.retryAt = now
}

// fail gives the volume up, and counts a failure (rule G5).
func (g *Gateway) fail(now time.Duration, failure string) {
	if g.phase == Releasing {
		return
	}
	if now-g.failedAt >= failuresKept {
		g.failures = 0
	}
	g.failures++
	g.failedAt = now
	g.failure = Text(failure)
	g.giveUp(now, g.failure)
	g.planned = false
}

func (g *Gateway) becomeIdle() {
	g.enter(Idle, g.reason)
	g.tenure = tenure{}
	g.clients.forgetProbes()
}

func (g *Gateway) isWaiting(now time.Duration) bool {
	return g.failures > 0 && now < g.failedAt+retryAfter.After(g.failures)
}

// Taken takes the result of CallTake. token is a fencing token of the new tenure.
func (g *Gateway) Taken(now time.Duration, token uint64, err error) {
	g.running = NoCall
	if err != nil {
		g.fail(now, "take the volume: "+err.Error())
		return
	}
	g.token = token
	if g.phase == Taking || !g.stopping && !g.removed && !g.replaced { // rule G6
		g.enter(Exporting, "")
		g.lost = false
		g.planned = false
		g.clients.forgetProbes()
	}
}

// Exported takes the result of CallExport.
func (g *Gateway) Exported(now time.Duration, err error) {
	g.running = NoCall
	switch {
	case g.phase != Exporting:
	case err != nil:
		g.fail(now, "export the volume: "+err.Error())
	default: // the confirmations that are under way stay valid, so this is no call of enter
		g.phase = Exported
		g.news = true
		g.clients.beginServing(now)
	}
}

// Updated takes the result of CallUpdate. After a failure the share goes on as it was, because its clients would gain
// nothing from a pause.
func (g *Gateway) Updated(now time.Duration, err error) {
	g.running = NoCall
	if err == nil {
		g.updateFailures = 0
		g.updateFailure = ""
		g.news = true // a command may wait for the change
	} else if g.phase == Exported {
		g.outdated = true
		g.updateFailures++
		g.updateFailure = Text(err.Error())
		g.retryAt = now + retryAfter.After(g.updateFailures)
	}
}

// Released takes the result of CallRelease.
func (g *Gateway) Released(now time.Duration, err error) {
	g.running = NoCall
	if err == nil {
		g.becomeIdle()
		return
	}
	if g.lost {
		g.retryAt = now + retryPause
	}
	g.lost = true
}

// Renewed takes the result of CallRenew.
func (g *Gateway) Renewed(now time.Duration, err error) {
	if err != nil {
		g.fail(now, "answer at the share's address: "+err.Error())
	}
}

// Silenced takes the result of CallSilence. If that keeps failing, the kernel ends the lease.
func (g *Gateway) Silenced(now time.Duration, err error) {
	if err != nil && now < g.leaseEnd+leaseSlack {
		g.silenceAt = now + retryPause
		return
	}
	g.answering = false
	g.news = true
}

// Checked takes the result of CallCheck: the open connections, and an error if the export has stopped working.
func (g *Gateway) Checked(now time.Duration, open []Connection, err error) {
	if err != nil {
		g.fail(now, "the export has failed: "+err.Error())
		return
	}
	g.clients.see(now, open)
}

// Inspected takes the result of CallInspect.
func (g *Gateway) Inspected(found Inspection) {
	if g.clients.endInspection(found, g.phase.Holds()) {
		g.news = true
	}
	if c := &g.clients; g.phase.Holds() && c.isCutOff() {
		g.watch.cutOffUntil = c.inspectedAt + cutOffKept
	}
}

// Lose tells the gateway that another client has the volume.
func (g *Gateway) Lose(now time.Duration, reason string) {
	if g.token != 0 {
		g.giveUp(now, reason)
		g.lost = true
	}
}

// Change tells the gateway that the share has changed. With replaced, a running export cannot follow the change.
func (g *Gateway) Change(now time.Duration, replaced bool) {
	g.outdated = true
	g.removed = false
	g.clients.inspectAt = now
	if g.phase == Exported { // the change may undo one that keeps failing
		g.retryAt = now
	}
	if !replaced {
		return
	}
	g.giveUp(now, "the share was created anew, or its change needs a new export")
	g.replaced = g.phase != Idle
	g.failures = 0
}

// Remove tells the gateway that the share no longer exists.
func (g *Gateway) Remove(now time.Duration) {
	g.removed = true
	g.giveUp(now, "the share was removed")
}

// Stop begins a planned stop.
func (g *Gateway) Stop(now time.Duration) {
	g.stopping = true
	g.handsOver = g.clients.inspected
	g.heldAtStop = g.phase != Idle
	g.staleThrough = g.reported
	g.news = true
	g.giveUp(now, "the gateway stops")
}

// Report returns the report with the given number, without its VolumeID and Since. It returns false until the host has
// been inspected.
func (g *Gateway) Report(now time.Duration, number uint64) (Report, bool) {
	g.reported = number
	g.news = false
	c := &g.clients
	r := Report{
		Phase: g.phase, Token: g.token, Confirmed: g.confirmed, Answering: g.answering, Waiting: g.isWaiting(now), Outdated: g.updateFailure,
		Obstacle: c.obstacle, Own: c.own, Reach: c.reach, Misses: c.misses, Digest: c.digest,
	}
	if g.failures > 0 && now < g.failedAt+distrustFor.After(g.failures) {
		r.Failures = g.failures
		r.Failure = g.failure
	}
	if g.phase.Holds() {
		r.Connections = c.list
		r.Connected = c.connected
	}
	r.Handover = g.handover
	r.Expired = slices.Clone(g.expired)
	if g.watch.lasts() {
		r.Stranger = g.watch.stranger
	}
	return r, c.inspected
}

// Obey takes the answer to the report with the given number, which was sent at sentAt. order is nil if no master has
// answered.
func (g *Gateway) Obey(now time.Duration, number uint64, sentAt time.Duration, order *Order) {
	if number <= g.staleThrough {
		return
	}
	if g.stopping && g.phase == Idle && (order == nil || !order.Moving || !g.heldAtStop) {
		g.handsOver = false
	}
	if order == nil {
		return
	}
	g.staleThrough = number
	g.clients.learn(now, order, g.phase.Holds())
	g.forgetExpiries(number)
	switch {
	case order.Action == Drop:
		g.Lose(now, order.Reason)
	case g.phase == Idle && order.Action == Take && !g.stopping && !g.removed && !g.isWaiting(now):
		g.enter(Taking, "")
		g.deadline = now + takeTimeout
	case g.phase == Taking && order.Action != Take:
		g.fail(now, "the takeover of the volume was too slow")
	case !g.phase.Holds():
	case order.Action == Answer:
		g.confirmed = true
		g.leaseEnd = sentAt + Lease // rule G2
		g.renews = true
		g.renewAt = now
	case order.Action == Yield && order.Failed:
		g.fail(now, order.Reason)
	case order.Action == Yield:
		g.handover = order.Handover
		g.giveUp(now, order.Reason)
	}
}

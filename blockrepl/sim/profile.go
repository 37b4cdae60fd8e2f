package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// Options constrain the schedule that a seed generates.
type Options struct {
	Off       []string      // names of faults that never strike
	Length    time.Duration // how long faults strike; 0: the seed decides
	Restless  bool          // the master changes all the time
	Absent    bool          // the volume is created without a minority of its members
	Quiescing bool          // links report silence, and the volume quiesces between bursts of requests
	Detours   bool          // the servers have links of unequal speed, and slaves pass records on to each other
	Coverage  *Coverage     // counts the faults by server state; may be nil

	// Prompt makes the servers apply committed writes at once instead of gathering them (replica.Config.Linger is 0).
	// The saved seeds were found that way.
	Prompt bool

	// KeepCache makes a resync compare the page cache for sectors whose writeback failed (failSync), because the kernel
	// keeps those pages across a restart of the process. Equal bytes are then not copied and never reach the disk,
	// which is a known gap (seed 1672). By default a resync sees the disk's content.
	KeepCache bool
}

// profile holds the parameters that a seed picks for a whole schedule. Each schedule enables only some
// faults, which makes rare combinations more likely.
type profile struct {
	nodes, clients, sectors int
	policy                  roster.OnDegraded
	shared                  bool
	keep                    int64
	free                    int64
	latency, disk           time.Duration
	checkpoint, copy        time.Duration
	think, fin              time.Duration
	depth                   int
	reads, move             float64
	lose, double, overtake  float64
	first, length, wind     time.Duration
	every                   time.Duration // the mean time between faults
	weight                  [faults]float64
	total                   float64

	// These fields enable optional faults. The function drawHarsh chooses them at random, except witness.
	corrupt, encode float64 // probabilities that a frame gets flipped bits, or is really encoded
	bare            float64 // the probability that a client has no token
	patient         bool    // clients never time out
	careless        bool    // the operator issues commands that lose writes
	init            bool    // images start with content, and the operator creates the volume
	uneven          bool    // each start of a server picks a random peer_timeout
	witness         bool    // the last server is a witness

	sick   time.Duration // mean time between failures of images; 0: none (drawSick)
	full   time.Duration // mean time between disks filling up; 0: none (drawFull)
	swap   time.Duration // mean time between starts with a wrong image; 0: none (drawSwap)
	differ float64       // the probability that a server starts with a different configuration
	linger time.Duration // how long committed writes may gather before they are applied to the image
	blunt  bool          // servers stop gracefully but without handing over

	// These fields control when an unused volume stops its heartbeats. The function drawQuiescing chooses them at
	// random.
	quiesceAfter time.Duration // how long the volume must be unused to quiesce; 0: never, and links have no heartbeat
	silence      time.Duration // how long a peer must be silent before its link reports that
	alarms       float64       // the probability that a link's check reports a live peer as silent
}

func (o *Options) off(f fault) bool { return slices.Contains(o.Off, f.String()) }

func pick[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

func drawProfile(r *rand.Rand, opt Options) profile {
	ms := time.Millisecond
	p := profile{
		nodes: pick(r, 1, 2, 2, 3, 3, 3, 3, 4, 5), clients: 1 + r.IntN(3), sectors: pick(r, 8, 16, 32),
		policy: pick(r, roster.Suspend, roster.Suspend, roster.Suspend, roster.Continue), shared: r.IntN(2) == 0,
		keep: pick[int64](r, 1<<10, 8<<10, 1<<30), free: 1 << 40,
		latency: pick(r, 100*time.Microsecond, ms, 4*ms), disk: pick(r, 200*time.Microsecond, ms, 5*ms),
		checkpoint: pick(r, 5*ms, 50*ms, 300*ms), copy: pick(r, ms, 10*ms, 40*ms),
		think: pick(r, 2*ms, 8*ms, 20*ms), fin: pick(r, ms, 20*ms, 2*peerTimeout),
		depth: 1 + r.IntN(pendingMax), reads: 0.1 + 0.5*r.Float64(), move: pick(r, 0, 0.002, 0.02),
		lose: pick(r, 0, 0.01, 0.1), double: pick(r, 0, 0.02), overtake: pick(r, 0, 0.02, 0.1),
		first:  time.Duration(r.IntN(600)) * ms,
		length: time.Duration(1000+r.IntN(3000)) * ms, wind: 300 * ms,
		every: pick(r, 40*ms, 120*ms, 400*ms),
	}
	if opt.Length > 0 {
		p.length = opt.Length
	}
	base := [faults]float64{fCrash: 4, fPower: 3, fPause: 3, fCut: 3, fIsolate: 2, fOneWay: 2, fSlowDisk: 2, fSickDisk: 0.6,
		fReplace: 0.7, fOldCopy: 0.7, fLoseTail: 0.7, fNoSpace: 0.5, fPromote: 4, fOldDead: 2, fForget: 3, fStop: 2, fResize: 0.7, fUsurp: 2}
	for f := range faults {
		on := r.IntN(2) == 0 || f == fCrash
		for _, name := range opt.Off {
			if name == f.String() {
				on = false
				p.drop(f)
			}
		}
		if on {
			p.weight[f] = base[f]
			p.total += base[f]
		}
	}
	return p
}

// drawHarsh picks the optional faults from a separate random stream, so that schedules without them are
// unaffected.
func (p *profile) drawHarsh(r *rand.Rand, opt Options) {
	p.corrupt, p.encode = pick(r, 0, 0, 0, 0.0005, 0.005), pick(r, 0, 0.002)
	p.bare = pick(r, 0, 0, 0, 0.5)
	p.careless = chance(r, 0.2) && p.nodes > 1
	if p.careless {
		p.drawCareless(r, opt)
	}
	p.init = chance(r, 0.12)
	if chance(r, 0.15) {
		p.weight[fSet] = 3
		p.total += p.weight[fSet]
	}
	p.patient = chance(r, 0.3)
	if chance(r, 0.2) {
		p.weight[fHungDisk] = 3
		p.total += p.weight[fHungDisk]
	}
	p.uneven = chance(r, 0.2)
	if chance(r, 0.2) {
		p.weight[fRot] = 4
		p.total += p.weight[fRot]
	}
	if chance(r, 0.15) {
		p.weight[fTwo] = 3
		p.total += p.weight[fTwo]
	}
	for _, name := range opt.Off {
		switch name {
		case fHungDisk.String():
			p.total -= p.weight[fHungDisk]
			p.weight[fHungDisk] = 0
		case fTwo.String():
			p.total -= p.weight[fTwo]
			p.weight[fTwo] = 0
		case fRot.String():
			p.total -= p.weight[fRot]
			p.weight[fRot] = 0
		case fUneven.String():
			p.uneven = false
		case fCorrupt.String():
			p.corrupt = 0
		case fInit.String():
			p.init = false
		case fBare.String():
			p.bare = 0
		case fSet.String():
			p.total -= p.weight[fSet]
			p.weight[fSet] = 0
		}
	}
}

// suspends reports whether, throughout this schedule, writes wait for every in-sync server until the operator excludes
// it.
func (p *profile) suspends() bool {
	return p.policy == roster.Suspend && p.weight[fSet] == 0 && p.weight[fTwo] == 0
}

// drawMajority may select on_degraded = majority. The operator then never uses --old-master-dead, because an automatic
// takeover may be in progress.
func (p *profile) drawMajority(r *rand.Rand, opt Options) {
	if p.nodes < 3 || p.policy != roster.Suspend || !chance(r, 0.3) || opt.off(fMajority) {
		return
	}
	p.policy = roster.Majority
	for _, f := range []fault{fOldDead, fOldCopy, fLoseTail} {
		p.total -= p.weight[f]
		p.weight[f] = 0
	}
}

// drawParted decides at random whether this schedule has network partitions.
func (p *profile) drawParted(r *rand.Rand, opt Options) {
	if p.nodes > 2 && chance(r, 0.25) && !opt.off(fPartition) {
		p.weight[fPartition] = 4
		p.total += p.weight[fPartition]
	}
}

// drawIsolatedOperator may enable an operator who is cut off together with one server. It never combines that with a
// careless operator, whose excused losses would mask bad advice.
func (p *profile) drawIsolatedOperator(r *rand.Rand, opt Options) {
	if p.nodes > 1 && !p.careless && chance(r, 0.3) && !opt.off(fIsolatedOperator) {
		p.weight[fIsolatedOperator] = 4
		p.total += p.weight[fIsolatedOperator]
	}
}

// drawFlaps may enable long flapping or stalled links, and then makes other faults rarer.
func (p *profile) drawFlaps(r *rand.Rand, opt Options) {
	if p.nodes < 2 || !chance(r, 0.15) {
		return
	}
	for _, f := range []fault{fFlap, fChoke} {
		if !opt.off(f) {
			p.weight[f] = p.total
			p.total += p.weight[f]
		}
	}
	if opt.Length == 0 {
		p.length = 40 * peerTimeout
		p.every = max(p.every, 2*peerTimeout)
	}
}

// drawRestless makes the master change more often than a seed would by itself. It chooses more servers, more frequent
// commands, a careless operator in every other schedule, and masters that continue alone.
func (p *profile) drawRestless(r *rand.Rand, opt Options) {
	p.nodes, p.policy = pick(r, 2, 3, 3, 4, 4, 5, 5), pick(r, roster.Suspend, roster.Continue, roster.Continue)
	p.every = pick(r, 30*time.Millisecond, 60*time.Millisecond)
	for _, f := range []fault{fPromote, fOldDead, fForget, fUsurp, fIsolate, fOneWay} {
		if r.IntN(3) > 0 && !slices.Contains(opt.Off, f.String()) {
			p.total += 4 - p.weight[f]
			p.weight[f] = 4
		}
	}
	if !p.careless && r.IntN(2) == 0 {
		p.careless = true
		p.drawCareless(r, opt)
	}
}

// drawCareless enables the operator's commands that lose writes, and disables the disk faults that lose writes. The two
// are not combined, because the limits on undetected disk loss assume an operator who follows the rules.
func (p *profile) drawCareless(r *rand.Rand, opt Options) {
	for _, f := range []fault{fOldCopy, fLoseTail} {
		p.total -= p.weight[f]
		p.weight[f] = 0
	}
	for _, f := range []fault{fWildLoss, fWildDead, fWildForget, fResolve} {
		if w := 1 + float64(r.IntN(2)); !slices.Contains(opt.Off, f.String()) {
			p.weight[f] = w
			p.total += w
		}
	}
}

func (p *profile) drop(f fault) {
	switch f {
	case fLose:
		p.lose = 0
	case fDouble:
		p.double = 0
	case fOvertake:
		p.overtake = 0
	case fMove:
		p.move = 0
	}
}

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
	Length    time.Duration // of the time of faults; 0: drawn
	Restless  bool          // masterships change hands all the time
	Absent    bool          // the volume is created without a minority of its members
	Quiescing bool          // links report silence, and the volume rests between bursts of requests
	Coverage  *Coverage     // counts fault × state; may be nil

	// Prompt turns replica.Config.Linger off, as it was when the saved seeds were found.
	Prompt bool

	// KeepCache makes a resync compare the page cache for sectors whose writeback failed (failSync), since
	// the kernel keeps them across a process restart. Equal bytes are then not copied and never reach the
	// disk, a known gap (seed 1672). By default a resync sees the disk's content.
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
	every                   time.Duration // between faults
	weight                  [faults]float64
	total                   float64

	// Drawn by drawHarsh.
	corrupt, encode float64 // of frames: bits are flipped, really encoded
	bare            float64 // of clients: without a token
	patient         bool    // clients never time out
	careless        bool    // the operator issues commands that lose writes
	init            bool    // images start with content, and the operator creates the volume
	uneven          bool    // each start draws its server's peer_timeout
	witness         bool    // the last server is a witness

	sick   time.Duration // between failures of images; 0: none (drawSick)
	full   time.Duration // between disks that fill up; 0: none (drawFull)
	swap   time.Duration // between starts on another image; 0: none (drawSwap)
	differ float64       // of starts: the configuration differs from the others'
	linger time.Duration // replica.Config.Linger
	blunt  bool          // servers stop gracefully but without handing over

	// Drawn by drawQuiescing.
	quiesceAfter time.Duration // replica.Config.QuiesceAfter; 0: links have no heartbeat either
	silence      time.Duration // after which a link reports its peer
	alarms       float64       // of a link's looks: it reports a peer that is alive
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

// suspends reports whether the volume never continues without a server that was not
// forgotten.
func (p *profile) suspends() bool {
	return p.policy == roster.Suspend && p.weight[fSet] == 0 && p.weight[fTwo] == 0
}

// drawMajority may select on_degraded = majority. The operator then asserts nothing, since a takeover may be
// in progress.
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

// drawParted may enable partitions.
func (p *profile) drawParted(r *rand.Rand, opt Options) {
	if p.nodes > 2 && chance(r, 0.25) && !opt.off(fPartition) {
		p.weight[fPartition] = 4
		p.total += p.weight[fPartition]
	}
}

// drawIsolatedOperator may enable a stranded operator, but not together with a careless one, whose excused losses
// would mask bad advice.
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

// drawRestless makes masterships change hands more often than a seed would by itself:
// more servers, an operator who never rests, careless in every other schedule, and
// masters that continue alone.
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

// drawCareless enables the commands that lose writes and disables the faults that do. The limits on
// undetected disk loss assume an operator who follows the rules.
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

package bubble

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// trial is a fleet that plays a plan. One goroutine runs the actions; faults end and commands run in others.
type trial struct {
	*fleet
	servers, doors, drives int
	large, balances, certs bool
	fast                   bool
	moreNames              bool
	mib                    int
	bucket                 *archivetest.Bucket // nil: there is no archive
	usesSetting            bool                // the servers have no table [archive]
	archiveEvery           *fact               // the key "every" of the cluster's archive setting; absent without a setting
	root                   string              // the directory of the servers on the host; "": they are in memory
	met                    *meetings

	faulting          sync.WaitGroup
	calming           chan struct{} // closed to end all faults
	typing            []*sync.WaitGroup
	victim            *machine // of the last fault
	typist            *machine // where the last command was typed
	newcomer          *machine // the target of the last move that was awaited
	lost              *machine // it is off for good
	vigil             func()   // ends the watch over the volumes that a lone fault must not disturb
	retiring          *machine // a command may have retired it
	retired           *fact
	sharing           *sharing          // nil: no gateway runs
	split             *split            // nil: no volume has two masters
	skews             atomic.Int64      // starts of a server with a wrong clock
	oldest            map[string]string // the first scheduled snapshot of each volume, by uuid
	stormy            bool              // a fault has ever struck that may start healing
	typedIn, forcedIn int               // the last round with a command, and with --no-majority
	quiet             bool              // nothing has happened since the last calm
	wiped             bool              // a server has lost data since then
	everWiped         bool
	rots              bool                 // the last calm has left a rotting disk that no server can replace
	advice            map[string]time.Time // since when each has stood
	renamed           bool                 // an old name may be kept for clients
	calms             int
	since             int // faults and commands since the last calm
	grown             int // resizes so far

	// fleet.guard guards these, and the ledgers.
	ledgers  []*ledger
	births   []*birth
	orphans  []*orphan        // since the last calm
	projects []*projectLedger // nil without teams
	draining map[string]*fact // by server, or SERVER/DISK
	cordons  map[string]*fact
	revoked  map[string]*fact // by client
	count    uint64
	busy     map[*machine]bool // a fault owns it
	squeezed map[*machine]bool // it has lacked space since the last calm
	active   []*strike
	watching []*watch      // the commands that run, or have ended since the last fault began
	unsure   bool          // the outcome of a command since the last calm is unknown
	troubles []*scene      // the faults since the last calm, except silentFaults
	hurry    chan struct{} // closed while clients write fast
	hurries  int
}

// scene is an action with its parts cast.
type scene struct {
	action
	m   *machine
	v   *ledger // nil if there is no volume
	rng *rand.Rand
}

// strike is a fault that has not ended.
type strike struct {
	kind string
	m    *machine
}

// with runs f under the mutex of the ledgers. f must not wait.
func (t *trial) with(f func()) {
	t.guard.Lock()
	defer t.guard.Unlock()
	f()
}

func locked[T any](t *trial, f func() T) T {
	t.guard.Lock()
	defer t.guard.Unlock()
	return f()
}

// tick returns a new number. The caller holds the mutex.
func (t *trial) tick() uint64 {
	t.count++
	return t.count
}

// sectors is the part of each volume that its client writes.
func (t *trial) sectors() int {
	if t.large {
		return 5 << 19 / sector
	}
	return 8 * blockSectors
}

// hotBlocks are those that the client uses. It writes the last two only once, so that damage there stays unnoticed.
func (t *trial) hotBlocks() int { return t.sectors()/blockSectors - 2 }

func (t *trial) volumeBytes() int { return max(1<<20, t.mib<<20, (t.sectors()+blockSectors)*sector) }

func (t *trial) holders() []*machine { return t.machines[:t.servers] }

// play runs a plan, and fails the test if an oracle objects.
func play(test *testing.T, p *plan, met *meetings) {
	if p.writers {
		playContest(test, p, met)
		return
	}
	t := &trial{servers: p.servers, doors: p.doors, drives: p.drives, large: p.large, balances: p.balance, certs: p.certs, mib: p.mib, met: met, draining: map[string]*fact{}, busy: map[*machine]bool{},
		cordons: map[string]*fact{}, revoked: map[string]*fact{}, oldest: map[string]string{}, squeezed: map[*machine]bool{}}
	t.usesSetting, t.archiveEvery = p.archive && p.setting, known(absent)
	t.fast, t.moreNames = p.fast, p.moreNames
	t.projects = newProjectLedgers(&p.setup)
	dir := test.TempDir()
	if p.files {
		t.root = dir
	}
	dir, release := fixedPath(test, dir)
	defer release()
	commandFlags() // outside the bubble, whose course must not depend on being the first
	if p.archive {
		t.bucket = &archivetest.Bucket{Logf: func(string, ...any) {}, Rand: generator(p.seed, "archive"), Objects: map[string]archivetest.Object{}}
	}
	equip := func(m *machine) {
		m.w.net.congested.Store(p.congested)
		t.equip(m, dir)
	}
	inFleetOf(test, p.seed, p.servers+p.doors, max(1, p.limit), equip, func(f *fleet) {
		t.fleet, f.crowded = f, !p.lone
		t.calming, t.hurry, t.vigil = make(chan struct{}), make(chan struct{}), func() {}
		defer t.awaitOrders()
		defer t.endFaults()
		for _, m := range f.machines[p.servers:] {
			f.faults[m.i].drained.Store(true) // a door takes no copy
		}
		f.running.Go(t.probeNames)
		t.setFirstArchive()
		for _, a := range p.actions {
			if !p.suits(a.do) {
				continue
			}
			t.net.setDelay(p.delay)
			t.perform(a)
			if t.hasFailed() {
				return
			}
		}
		t.finish()
		t.auditStores()
	})
}

// equip prepares a machine before its first start.
func (t *trial) equip(m *machine, dir string) {
	if t.drives > 0 && m.i < t.servers {
		withDrives(t.drives)(m)
		t.shrinkLastDrive(m)
		m.drives.fast = t.fast
	}
	m.w.dir, m.w.serve = dir, t.serve
	t.certify(m)
	m.w.amend = func(p *process, o *server.Options) {
		p.acceptTunnels(o)
		o.Door = p.m.i >= t.servers
		if t.root != "" {
			_, dir := t.storage(p)
			useFiles(o, dir)
		}
		if t.bucket != nil {
			t.giveArchive(p.m, o)
		}
	}
}

func (w *world) hasFailed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.failed) > 0
}

func (t *trial) perform(a action) {
	time.Sleep(a.after)
	k, s := kinds[a.do], &scene{action: a, rng: rand.New(rand.NewPCG(uint64(a.n), 's'))}
	t.with(func() {
		// Most actions need a volume that exists.
		list := slices.DeleteFunc(slices.Clone(t.ledgers), func(v *ledger) bool { return v.state.is(absent) != (a.do == "undelete") })
		if len(list) > 0 {
			s.v = list[(len(list)+a.volume)%len(list)]
		}
	})
	s.m = t.server(s)
	t.tracef("--- %v, at %s", a, s.m.name)
	if t.mustSkip(k, s) {
		t.tracef("skipped")
		return
	}
	if k.wait != nil {
		k.wait(t, s)
		if s.do == "calm" {
			t.auditStores()
		}
		return
	}
	t.vigil()
	if k.fault != nil {
		t.strike(k, s)
	} else {
		t.typeOrder(k, s)
	}
	t.quiet = false
	t.since++
}

// round counts the times between two calms, from 1.
func (t *trial) round() int { return t.calms + 1 }

// mustSkip reports whether an action would ask for more than the promises give. After --no-majority nothing may happen
// until all servers have heard of the change, and the advice about a split brain names either side.
func (t *trial) mustSkip(k kind, s *scene) bool {
	return t.forcedIn == t.round() && (k.wait == nil || s.do == "advice") || s.do == "advice" && (t.split != nil || exAdviceForOrphans.when(t.orphans != nil))
}

// server casts the part that an action names. Any other server stands in for one that nobody plays.
func (t *trial) server(s *scene) *machine {
	all := slices.DeleteFunc(slices.Clone(t.machines), func(m *machine) bool { return m == t.lost })
	m := all[s.rng.IntN(len(all))]
	var cast *machine
	switch {
	case len(s.at) == 1 && t.has(s.at):
		cast = t.host(s.at)
	case s.at == "victim":
		cast = t.victim
	case s.at == "typist":
		cast = t.typist
	case s.at == "newcomer":
		cast = t.newcomer
	case s.at == "retiring":
		cast = t.retiring
	case s.at == "bystander": // it runs, and has had no other part lately
		cast = t.awakeBut(s, func(m *machine) bool { return m == t.victim || m == t.typist || m == t.retiring })
	case s.at == "running":
		cast = t.awakeBut(s, func(*machine) bool { return false })
	case s.at == "idle":
		cast = t.awakeBut(s, (*machine).hasVolumes)
	case s.v == nil:
	case s.at == "spared":
		cast = locked(t, func() *machine { return s.v.spared })
	case s.at == "door": // the server of the volume's client
		cast = locked(t, func() *machine { return s.v.user.at })
	case s.at == "master" || s.at == "slave":
		if r := t.roster(s.v); r != nil {
			ids := slices.DeleteFunc(roster.IDs(r.InSync), func(id record.ServerID) bool { return (id == r.Master()) != (s.at == "master") })
			if len(ids) > 0 {
				cast = t.machineOf(ids[s.n%len(ids)])
			}
		}
	}
	if cast == nil || cast == t.lost {
		return m
	}
	return cast
}

// awakeBut returns a server that answers and is not unfit, or nil.
func (t *trial) awakeBut(s *scene, unfit func(*machine) bool) *machine {
	if list := slices.DeleteFunc(t.awake(), unfit); len(list) > 0 {
		return list[s.n%len(list)]
	}
	return nil
}

func (m *machine) hasVolumes() bool { return len(m.process().srv.Volumes()) > 0 }

// strike begins a fault, and ends it after its time or at the next calm.
func (t *trial) strike(k kind, s *scene) {
	if !k.judged {
		t.judged.Store(false)
		t.strange.Store(true)
	}
	earlier := locked(t, func() []*scene { return t.troubles })
	t.with(func() {
		if !slices.Contains(silentFaults, s.do) {
			t.troubles = append(t.troubles, new(*s)) // a copy, because the fault may change s
		}
		t.watching = slices.DeleteFunc(t.watching, func(w *watch) bool { return w.ended })
	})
	undo := k.fault(t, s)
	if undo == nil {
		t.with(func() { t.troubles = earlier }) // a skipped fault excuses nothing
		t.tracef("skipped")
		return
	}
	t.victim, t.stormy = s.m, t.stormy || !slices.Contains(silentFaults, s.do)
	this, calming := &strike{s.do, s.m}, t.calming
	t.with(func() {
		t.active = append(t.active, this)
		if len(t.typing) == 0 { // the fault has waited for all commands before it struck
			t.watching = nil
		}
		for _, w := range t.watching { // also one that the fault has already ended
			t.met.meet(w, s.do)
		}
	})
	t.met.struck(s.do)
	t.faulting.Go(func() {
		lasts := s.lasts
		if lasts == 0 {
			lasts = forEver
		}
		select {
		case <-time.After(lasts):
		case <-calming:
		}
		t.tracef("--- the end of %s at %s", s.do, s.m.name)
		undo()
		t.with(func() { t.active = slices.DeleteFunc(t.active, func(o *strike) bool { return o == this }) })
	})
}

func (t *trial) endFaults() {
	close(t.calming)
	t.faulting.Wait()
	t.calming = make(chan struct{})
}

// hurryUp makes the clients write fast until it is called with false as often. The caller holds the mutex.
func (t *trial) hurryUp(on bool) {
	if on {
		t.hurries++
	} else {
		t.hurries--
	}
	switch {
	case on && t.hurries == 1:
		close(t.hurry)
	case t.hurries == 0:
		t.hurry = make(chan struct{})
	}
}

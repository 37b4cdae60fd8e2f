package scrub

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// State is the part of a Scrubber that survives a restart.
type State struct {
	Since   time.Time `json:"since"`            // when the copy was first seen
	Checked time.Time `json:"checked,omitzero"` // when its last scrub ended
	// Unchecked means that some blocks lack sums (checksums). Tried means that the last scrub could not give them any.
	// Probed means that the image was once searched completely for missing sums.
	Unchecked bool `json:"unchecked,omitempty"`
	Tried     bool `json:"tried,omitempty"`
	Probed    bool `json:"probed,omitempty"`
	// Doubted means that the image needs a scrub because it is not trusted: it was found changed at a start, or was a
	// former copy, or the last scrub must be repeated (repair.Wear.Scrubbed).
	Doubted bool `json:"doubted,omitempty"`
	// Owed means that a scrub is due because a resync has skipped the blocks that were not listed as changed, and no
	// scrub has compared the copies since.
	Owed bool `json:"owed,omitempty"`
	// OwesBreak means that content has changed without a record, and the log does not say so yet; see declare.go.
	OwesBreak bool `json:"owes_break,omitempty"`
	// Next is the offset below which the current scrub has read everything, and Before is Wear.Blocks at its start.
	Next   int64       `json:"next,omitempty"`
	Before uint64      `json:"before,omitempty"`
	Wear   repair.Wear `json:"wear,omitzero"`
	// SnapshotsNext is the record at which the check of the snapshots' old contents continues, or 0 if none is pending.
	// That check follows each scrub.
	SnapshotsNext record.Seq `json:"past_next,omitempty"`
	// Origin is the server from which a resync last copied blocks without checksums into this image. It goes into this
	// copy's votes (repair.Ballot).
	Origin record.ServerID `json:"origin,omitzero"`

	Lost    repair.Set `json:"lost,omitempty"`    // blocks that are damaged here, and that no copy in sync has intact
	Waiting repair.Set `json:"waiting,omitempty"` // blocks that are damaged here, and for which not all copies in sync have answered yet
	Dispute Dispute    `json:"dispute,omitzero"`
}

// Dispute holds the differences between copies that a scrub could not repair.
type Dispute struct {
	Undecided repair.Set        `json:"undecided,omitempty"` // blocks on which the copies differ without a majority
	Outvoted  repair.Set        `json:"outvoted,omitempty"`  // Rival is wrong, and could not be repaired; only 0.3.0 has stored this
	Rival     record.ServerID   `json:"rival,omitzero"`      // a copy that differs from this one
	Absent    []record.ServerID `json:"absent,omitempty"`    // the copies that did not vote
	Number    record.Seq        `json:"number,omitempty"`
	Time      time.Time         `json:"time,omitzero"`
}

func (d *Dispute) extents() repair.Set { return d.Undecided.With(d.Outvoted...) }

// finding returns the dispute as the status shows it, or nil if there is none.
func (d *Dispute) finding() *client.VerifyFinding {
	all := d.extents()
	if len(all) == 0 {
		return nil
	}
	f := &client.VerifyFinding{Source: d.Rival.String(), Number: uint64(d.Number), Time: d.Time, DifferentBytes: all.Bytes(), Different: listOf(all),
		UndecidedBytes: d.Undecided.Bytes(), SourceDamagedBytes: d.Outvoted.Bytes()}
	for _, id := range d.Absent {
		f.Absent = append(f.Absent, id.String())
	}
	return f
}

func listOf(s repair.Set) []client.DifferentExtent {
	list := make([]client.DifferentExtent, 0, min(len(s), listMax))
	for _, x := range s[:min(len(s), listMax)] {
		list = append(list, client.DifferentExtent{Offset: x.Lo, Length: x.Len()})
	}
	return list
}

// Slots makes the scheduled scrubs of a server's volumes read one at a time.
type Slots struct {
	reading chan struct{} // held through one window of any scrub, and the pause after it
}

// NewSlots returns the Slots for one server.
func NewSlots() *Slots { return &Slots{make(chan struct{}, 1)} }

// Options configures a Scrubber.
type Options struct {
	Self   record.ServerID
	Volume Volume
	Relay  *relay.Relay
	Image  *image.Image // nil on a server without a copy
	Slots  *Slots
	Jobs   *jobs.Runner // started and stopped by the Scrubber
	Gate   *pacer.Gate  // may be nil
	Saved  State
	// Altering, if not nil, is called before a vote changes the content of blocks without a journal record, here or on
	// another copy. If it fails, the local blocks are not overwritten.
	Altering func(record.Extent) error
	// DeclareBreak, if not nil, is called after such a change, until it succeeds.
	DeclareBreak func(ctx context.Context, why string) error
	Logger       *slog.Logger
}

// Scrubber repairs and scrubs one copy of a volume. It is safe for concurrent use. It runs goroutines only while
// there is work, and Stop ends them.
type Scrubber struct {
	self  record.ServerID
	v     Volume
	relay *relay.Relay
	img   *image.Image
	slots *Slots
	gate  *pacer.Gate
	log   *slog.Logger

	altering     func(record.Extent) error           // may be nil
	declareBreak func(context.Context, string) error // may be nil
	declaring    *jobs.Job

	jobs                                                            *jobs.Runner
	ctx                                                             context.Context // ends when jobs stops
	scrubbing, vetting, retrying, saver, probing, checkingSnapshots *jobs.Job

	handlers              map[string]any // a handler for the name of each route
	mends, fetches, steps chan struct{}  // semaphores for readers' repairs, for peers' fetches, and for peers' scrub steps
	saving                chan struct{}  // held while the state is stored

	mu         sync.Mutex // guards the fields below; never held while blocking
	state      State
	dirty      bool  // state has changed since the last save began
	unsaved    bool  // the last save has failed
	resumed    int64 // the offset at which the scrub resumed when the server started; 0 once that scrub ends
	stands     replica.Compared
	background background
	// heard is when this copy last took part in a step of a scrub, or else when the Scrubber was created.
	heard, savedAt, vettedAt time.Time
	rotting                  map[record.ServerID]time.Time // the peers whose disks keep damaging blocks, and when each last said so
	abandonedRepairs         abandonedRepairs
	attempts                 []*mending // the repair attempts that are under way
	alteringNow              int        // the running calls of alter
	alterations              int        // grows with each reason for a break
	accepting                int        // the number of running calls of Accept; their repairs do not count against the disk
}

// New returns the Scrubber of a copy.
func New(o Options) *Scrubber {
	s := &Scrubber{self: o.Self, v: o.Volume, relay: o.Relay, img: o.Image, slots: o.Slots, gate: o.Gate, log: o.Logger, state: o.Saved, resumed: o.Saved.Next, heard: time.Now(),
		mends: make(chan struct{}, mendsMax), fetches: make(chan struct{}, fetchesMax), steps: make(chan struct{}, stepsMax), saving: make(chan struct{}, 1),
		rotting: map[record.ServerID]time.Time{}}
	s.altering = o.Altering
	s.declareBreak = o.DeclareBreak
	s.jobs = o.Jobs
	s.ctx = o.Jobs.Context()
	s.addJobs()
	s.serveRoutes()
	return s
}

// Start starts the background jobs, and looks for blocks without checksums if the volume exists. It then tells the
// state machine how fit this copy is to be the master, according to the saved state.
func (s *Scrubber) Start(exists bool) {
	s.jobs.Start()
	if exists && s.img != nil {
		s.probe()
	}
	p := s.v.Position()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reportFitnessLocked(p)
}

// Stop cancels all work, waits for it, and stores the state.
func (s *Scrubber) Stop() {
	s.jobs.Stop()
	s.mu.Lock()
	s.dirty = s.dirty || s.state.Next > 0 // save the scrub position too, which is safe because a graceful stop has synced the image
	s.mu.Unlock()
	_ = s.save() // save logs its failure
}

// within returns a context that also ends when the Scrubber stops.
func (s *Scrubber) within(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(s.ctx, cancel)
	return ctx, func() { stop(); cancel() }
}

// now returns the current state.
func (s *Scrubber) now() State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

// update changes the state. The next Tick stores it.
func (s *Scrubber) update(change func(*State)) {
	p := s.v.Position()
	s.mu.Lock()
	defer s.mu.Unlock()
	st := &s.state
	disputed := st.Dispute.extents().Bytes()
	change(st)
	if st.Dispute.extents().Bytes() < disputed { // a backup may have read the content that has lost
		s.oweBreakLocked()
	}
	st.Lost, st.Waiting = st.Lost.Coarse(extentsMax), st.Waiting.Coarse(extentsMax)
	st.Dispute.Undecided, st.Dispute.Outvoted = st.Dispute.Undecided.Coarse(extentsMax), st.Dispute.Outvoted.Coarse(extentsMax)
	if len(st.Dispute.Undecided)+len(st.Dispute.Outvoted) == 0 {
		st.Dispute = Dispute{}
	}
	s.dirty = true
	s.reportFitnessLocked(p)
}

// foundIntactLocked reports whether the running scrub has already found the blocks intact since the server started, so that
// the damage is new. Before the start, somebody may have changed the image. The scrub's last window does not count,
// because the position advances before the vote on that window.
func (s *Scrubber) foundIntactLocked(blocks repair.Set) bool {
	return s.resumed <= blocks[0].Lo && blocks[0].Hi <= s.state.Next-windowBytes
}

// reportFitnessLocked tells the state machine when this copy becomes more or less fit to be the master: whether it differs from
// other copies, and whether its disk has lately needed repairs.
func (s *Scrubber) reportFitnessLocked(p Position) {
	next := replica.Compared{Differs: len(s.state.Dispute.Undecided) > 0}
	next.Repaired = p.Consistent && s.state.Wear.Lately(s.v.Wall())
	if next != s.stands {
		s.stands = next
		s.v.Stand(next)
	}
}

// save stores the state if it has changed. If that fails, the next Tick tries again.
func (s *Scrubber) save() error {
	s.saving <- struct{}{}
	defer func() { <-s.saving }()
	s.mu.Lock()
	st := s.state
	dirty := s.dirty || s.unsaved
	failedBefore := s.unsaved
	s.dirty = false
	s.savedAt = time.Now()
	s.mu.Unlock()
	if !dirty {
		return nil
	}
	err := s.v.Save(&st)
	if err != nil && !failedBefore {
		s.log.Warn("the state of scrubbing was not stored; the server keeps trying", "err", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unsaved = err != nil
	return err
}

// Finding returns the differences that scrubs have left unrepaired, or nil.
func (s *Scrubber) Finding() *client.VerifyFinding {
	st := s.now()
	return st.Dispute.finding()
}

// Status describes this copy, or returns nil on a server without one.
func (s *Scrubber) Status() *client.ScrubStatus {
	if s.img == nil {
		return nil
	}
	s.mu.Lock()
	st := s.state
	verifying := s.background.verified
	s.mu.Unlock()
	now := s.v.Wall()
	return &client.ScrubStatus{Checked: st.Checked, DoneBytes: cmp.Or(verifying, st.Next), Unchecked: st.Unchecked,
		RepairedBlocks: st.Wear.Blocks, Repaired: st.Wear.Last, RepairedLately: st.Wear.Lately(now), Rotting: st.Wear.Rotting(now),
		LostBytes: st.Lost.Bytes(), Lost: listOf(st.Lost)}
}

// Doubts returns the bytes of x on which the copies disagree.
func (s *Scrubber) Doubts(x record.Extent) repair.Set { return s.now().Dispute.Undecided.Within(x) }

// Copying records that this copy is taking blocks without checksums from source, so that a scrub must verify them. It
// returns once that is durable, or the first try to save it has failed.
func (s *Scrubber) Copying(source record.ServerID) {
	if st := s.now(); st.Origin != source || st.Tried || !st.Unchecked {
		s.update(func(st *State) {
			st.Origin = source
			st.Unchecked = true
			st.Tried = false
		})
		_ = s.save() // save logs its failure
	}
}

// Carried records blocks as lost that a resync has marked as bad, because its source has lost them too.
func (s *Scrubber) Carried(x record.Extent) {
	s.update(func(st *State) {
		st.Lost = st.Lost.With(x)
		s.background.inherited = false
		s.background.retryAt = time.Time{}
	})
}

// Owe durably schedules a scrub, to check the unchanged blocks that a resync is about to skip. It returns an error if
// skipping is unsafe, because the image lacks checksums or may be damaged.
func (s *Scrubber) Owe() error {
	switch st := s.now(); {
	case st.Unchecked:
		return errors.New("some blocks of the image have no checksum, so only a full scrub can check them")
	case st.Doubted || len(st.Lost)+len(st.Waiting)+len(st.Dispute.extents()) > 0:
		return errors.New("the image may be damaged, or differ from the other copies")
	}
	s.update(func(st *State) {
		st.Owed = true
		st.Next = 0
	})
	return s.save()
}

// Copied records the end of a resync, after which the image equals the master's.
func (s *Scrubber) Copied() {
	was := s.now()
	// Skip the scan after a resync of only the changed blocks, which must not read all checksums.
	lacks := (was.Unchecked || !was.Owed) && s.lacksSums()
	s.update(func(st *State) {
		st.Dispute = Dispute{}
		st.Next = 0
		st.Unchecked = lacks
		st.Tried = false
		if st.Owed {
			s.heard = time.Now() // delay the scrub, so that the copy can catch up first
		}
	})
	_ = s.save() // save logs its failure
}

// Forgot records that the image's checksums were discarded and its content was accepted as it is. No block counts as
// damaged any more, and a scrub must compute new checksums. It does not block.
func (s *Scrubber) Forgot() {
	s.update(func(st *State) {
		st.Unchecked = true
		st.Tried = false
		st.Next = 0
		st.Lost = nil
		st.Waiting = nil
	})
}

// Doubt makes a scrub due: the image was changed while the server was down, or is that of a former copy.
func (s *Scrubber) Doubt() {
	s.update(func(st *State) {
		st.Doubted = true
		st.Next = 0
	})
}

// Inherit imports the differences that a verify of release 0.2.0 has found as undecided blocks, because that release
// held no vote. The next scrub decides them.
func (st *State) Inherit(f *client.VerifyFinding) {
	d := &st.Dispute
	for _, x := range f.Different {
		d.Undecided = d.Undecided.With(record.Extent{Lo: x.Offset, Hi: x.Offset + x.Length})
	}
	d.Rival, _ = record.ParseServerID(f.Source) // a malformed id does no harm, because Rival is only displayed
	d.Number, d.Time = record.Seq(f.Number), f.Time
}

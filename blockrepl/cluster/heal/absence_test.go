package heal

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// stage is server a of a to e, as the master of a volume on a, b and c, with heal_after of an hour. The copy on c is
// out of sync. The test sets the time, the links and the state of c.
type stage struct {
	emptyHost
	namedVolume
	t      *testing.T
	h      *Healer
	dir    string
	now    time.Duration
	pollAt time.Duration
	links  map[record.ServerID]directory.Link
	status replica.Status
	reply  offer // of every server to every request
}

func newStage(t *testing.T) *stage {
	s := &stage{namedVolume: namedVolume{name: "v"}, t: t, dir: t.TempDir(), links: map[record.ServerID]directory.Link{}}
	for _, name := range []string{"b", "c", "d", "e"} {
		s.links[id(name)] = directory.Link{Session: 1}
	}
	s.status.Serving, s.status.Config.Roster = true, factsOf(t, "c behind").Roster
	s.status.Peers = []replica.PeerStatus{{Server: id("b"), Role: roster.Copy, State: health.Live, InSync: true}, {Server: id("c"), Role: roster.Copy, State: health.Down}}
	s.restart()
	return s
}

func (s *stage) View() directory.View {
	view := directory.View{{ID: id("a"), Self: true}}
	for _, id := range slices.SortedFunc(maps.Keys(s.links), record.ServerID.Compare) {
		view = append(view, directory.Seen{ID: id, Link: s.links[id]})
	}
	return view
}
func (s *stage) Volumes() []Volume                                  { return []Volume{stageVolume{s}} }
func (s *stage) State() volume.State                                { return volume.State{Leads: s.status.Serving} }
func (s *stage) StatusSoon(context.Context) (replica.Status, error) { return s.status, nil }
func (s *stage) Entry(record.ServerID) (e directory.Server)         { return e }
func (s *stage) Pinned() string                                     { return "" }
func (s *stage) Rotting() []record.ServerID                         { return nil }
func (s *stage) UnreadableFor() (none record.ServerID)              { return none }
func (s *stage) serve(peer *relay.Relay) {
	loadRoute.Serve(peer, func(context.Context, loadQuery) (offer, error) { return s.reply, nil })
}

// stageVolume is the stage as a Volume, whose Entry differs from that of a Host.
type stageVolume struct{ *stage }

func (stageVolume) Entry() (e datadir.Entry) { return e }

func (s *stage) restart() {
	s.h = healerOn(s, s.dir, &s.now)
}

// run lets time pass in rounds of the given length, without acting on the decisions. It returns the last one.
func (s *stage) run(d, step time.Duration) Decision {
	for end := s.now + d; ; s.now += step {
		s.h.watchLinks()
		volumes := observe(s.t.Context(), s.Volumes())
		s.h.mu.Lock()
		s.h.acting = parallelMax
		s.h.watchAbsencesLocked(s.now, volumes)
		s.h.watchOutagesLocked(s.now)
		s.h.decideLocked(s.now, volumes)
		s.h.mu.Unlock()
		for _, poll := range s.h.duePolls() {
			if s.now >= s.pollAt { // as the job's Gap would have it
				s.pollAt = s.now + s.h.PeerTimeout/2
				_ = poll.Step(s.t.Context(), nil) // the stage always answers
			}
		}
		if s.now >= end {
			break
		}
	}
	if l := s.h.led[s.ID()]; l != nil {
		return l.decision
	}
	return Decision{}
}

// save runs the saver for one turn.
func (s *stage) save() {
	if err := s.h.saveState(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
}

func (s *stage) want(d Decision, action Action, left time.Duration) {
	s.t.Helper()
	if d.Action != action || d.Left != left {
		s.t.Errorf("at %v: got %+v, want action %d with %v left", s.now, d, action, left)
	}
}

func TestAbsenceOutlastsARestart(t *testing.T) {
	s := newStage(t)
	s.run(50*time.Minute, time.Minute)
	s.save()
	s.restart()
	s.want(s.run(time.Minute, time.Minute), Wait, 9*time.Minute)
}

func TestMoveIsListedWithItsCountdownAndThenItsProgress(t *testing.T) {
	s := newStage(t)
	listed := func() (j client.Job) {
		s.h.describeJob(s.h.led[s.ID()], &j)
		return j
	}
	s.run(50*time.Minute, time.Minute)
	if j := listed(); j.State != client.JobWaiting || j.NextTrySeconds != 600 || j.Obstacle == "" || j.Detail != "from c (heal)" {
		t.Errorf("got %+v, want a wait of ten minutes", j)
	}
	s.status.Size, s.status.Config.Roster = 100, factsOf(t, "c behind, c heal d").Roster
	s.status.Peers = append(s.status.Peers, replica.PeerStatus{Server: id("d"), Role: roster.Copy, State: health.Resync})
	s.reply.Resyncs = &Resyncs{Offsets: map[record.VolumeID]int64{s.ID(): 40}, Left: map[record.VolumeID]float64{s.ID(): 7}}
	s.run(time.Second, time.Second)
	if j := listed(); j.State != client.JobRunning || j.TotalBytes == 0 || 100*j.DoneBytes/j.TotalBytes != 40 || j.LeftSeconds != 7 || j.Detail != "from c to d (heal)" {
		t.Errorf("got %+v, want 40 %% of the move to d", j)
	}
}

func TestAbsenceOutlastsAFailover(t *testing.T) {
	s := newStage(t)
	s.status.Serving = false
	s.run(50*time.Minute, time.Minute)
	s.status.Serving = true
	s.want(s.run(0, 0), Wait, 10*time.Minute)
}

func TestOnlyAServerThatHasJustStartedAdoptsAbsences(t *testing.T) {
	for uptime, left := range map[time.Duration]time.Duration{0: 10 * time.Minute, time.Minute: 59 * time.Minute} {
		other, s := newStage(t), newStage(t)
		other.run(50*time.Minute, time.Minute)
		s.run(uptime, time.Minute)
		b := relay.New(relay.Config{Self: id("b"), Carry: func(ctx context.Context, _ record.ServerID, deliver func(context.Context, *relay.Relay)) error {
			deliver(ctx, s.h.Relay)
			return nil
		}})
		if _, err := announceRoute.Call(t.Context(), b, id("a"), announcement{Absences: other.h.absencesLocked(other.now)}); err != nil {
			t.Fatal(err)
		}
		s.want(s.run(0, 0), Wait, left)
	}
}

func TestMomentInSyncEndsAnAbsence(t *testing.T) {
	s := newStage(t)
	s.run(50*time.Minute, time.Minute)
	s.status.Peers[1].Admissions++
	s.want(s.run(0, 0), Wait, time.Hour)
}

// Bug: a restarted server counted all absences from its own start, so they seemed to have begun together.
func TestServerThatDiedLongAgoIsPartOfNoOutageAfterARestart(t *testing.T) {
	s := newStage(t)
	s.links[id("e")] = directory.Link{}
	s.run(20*time.Minute, time.Minute)
	s.save()
	s.restart()
	s.links[id("c")] = directory.Link{}
	s.want(s.run(time.Hour, time.Minute), Start, 0)
}

func TestOnlyALastingOutageGivesStragglersMoreTime(t *testing.T) {
	for away, left := range map[time.Duration]time.Duration{time.Second: 0, time.Minute: 10*time.Minute - time.Second} {
		s := newStage(t)
		s.run(time.Hour, time.Minute)
		s.links[id("c")], s.links[id("d")] = directory.Link{}, directory.Link{}
		s.want(s.run(away, time.Second), Block, 0)
		s.links[id("d")] = directory.Link{Session: 2}
		s.now += time.Second
		s.want(s.run(0, 0), map[bool]Action{true: Start, false: Wait}[left == 0], left)
	}
}

func TestCopyIsSparedWhileItsResyncAdvances(t *testing.T) {
	s := newStage(t)
	s.status.Peers[1].State = health.Resync
	advance := func(rounds int64) (d Decision) {
		for i := range rounds {
			s.reply.Resyncs = &Resyncs{Work: int64(s.now) + i}
			d = s.run(time.Second, time.Second)
		}
		return d
	}
	s.run(5*time.Hour, time.Hour) // it reports no progress
	s.want(advance(10), Block, 0)
	s.want(s.run(time.Minute, time.Second), Wait, 2*time.Minute)
	s.want(s.run(2*time.Minute, time.Second), Start, 0)
	s.want(advance(2), Block, 0)
	for session := range uint64(relapsesMax) {
		s.links[id("c")] = directory.Link{Session: 2 + session}
		advance(2)
	}
	s.want(advance(2), Start, 0)
}

func (s *stage) CommandOnce(context.Context, func(uint64) replica.Event) (r replica.Result, _ error) {
	return r, nil
}

func TestServerThatStalledAMoveComesLast(t *testing.T) {
	s := newStage(t)
	s.status.Config.Roster = factsOf(t, "c behind, c heal d").Roster
	s.status.Peers = append(s.status.Peers, replica.PeerStatus{Server: id("d"), Role: roster.Copy, State: health.Probe})
	s.want(s.run(patienceMax, time.Minute), Cancel, 0)
	s.h.acting = 0
	s.h.round(t.Context())
	v := placement.Volume{Copies: []string{"a", "b", "c"}}
	for seed := range uint64(20) {
		if step, err := v.Replace(s.h.serversLocked(), placement.Leaver{ID: "c"}, rand.New(rand.NewPCG(seed, 0))); err != nil || step.To != "e" {
			t.Fatalf("got %+v, %v; want e", step, err)
		}
	}
}

func TestFirstArbiterWarmsUpFromItsStart(t *testing.T) {
	for first, want := range map[bool]int{true: 1, false: 0} {
		s := slots{lease: 10, warmUp: 2, first: first}
		if got := s.request(2, id("a"), SlotRequest{Wanted: []record.VolumeID{{1}}}, 1); len(got) != want {
			t.Errorf("first %v: %d granted, want %d", first, len(got), want)
		}
	}
}

// The master never sees this witness down, because it restarts between two rounds.
func TestWitnessThatKeepsRestartingAtOnceIsReplaced(t *testing.T) {
	for restarts, want := range map[int]Action{1: Idle, 400: Start} {
		s := newStage(t)
		r := &s.status.Config.Roster
		for i := range r.Members {
			if r.Members[i].ID == id("c") {
				r.Members[i].Role = roster.Witness
			}
		}
		c := &s.status.Peers[1]
		*c = replica.PeerStatus{Server: id("c"), Role: roster.Witness, State: health.Live, For: time.Hour}
		d := s.run(time.Minute, time.Second)
		for life := range 400 {
			if c.For += 10 * time.Second; life < restarts {
				l := s.links[id("c")]
				l.Session++
				s.links[id("c")], c.For = l, 0
			}
			d = s.run(10*time.Second, 5*time.Second)
		}
		if d.Action != want {
			t.Errorf("after %d restarts: %+v, want action %d", restarts, d, want)
		}
	}
}

func (s *stage) MoveWaits() (why, next string) { return "", "" }

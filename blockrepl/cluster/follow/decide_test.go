package follow

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

var a, b, c, d = record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("c"), record.MustServerID("d")

// scene is a healthy volume on a, b and c. a leads, and the writer has just attached at b.
type scene struct {
	facts
	memory  memory
	drained record.ServerID
}

func newScene(settings roster.Settings) *scene {
	s := &scene{facts: facts{name: "vol0", unfit: map[record.ServerID]string{b: "", c: ""}, now: time.Hour, wall: time.Unix(1766750000, 0)}}
	s.draining = func(id record.ServerID) bool { return id == s.drained }
	s.status = replica.Status{Self: a, Serving: true, State: health.Healthy, Epoch: record.Epoch{Server: a}}
	s.status.Config.Settings = settings
	for _, id := range []record.ServerID{a, b, c} {
		s.status.Config.Members = append(s.status.Config.Members, roster.Member{Server: roster.Server{ID: id}, Role: roster.Copy, Votes: true})
		s.status.Config.InSync = append(s.status.Config.InSync, roster.Server{ID: id})
		if id != a {
			s.status.Peers = append(s.status.Peers, replica.PeerStatus{Server: id, Role: roster.Copy, State: health.Live, InSync: true})
		}
	}
	s.attach(b, record.ServerID{})
	return s
}

func (s *scene) attach(member, door record.ServerID) {
	s.newest++
	s.writers = []writer{{gen: s.newest, member: member, door: door}}
}

// run decides once a second, and stores notes. It returns the first other action and the time until then, or the
// last reason for resting.
func (s *scene) run(most time.Duration) (step, string) {
	var next step
	for took := time.Duration(0); took <= most; took += time.Second {
		next = s.memory.decide(&s.facts)
		s.status.Config.Settings = s.status.Config.Settings.Apply(next.changes)
		if next.action > note {
			return next, fmt.Sprintf("%s %s after %v", map[action]string{handOver: "master", fetch: "copy"}[next.action], next.server, took)
		}
		s.now, s.wall = s.now+time.Second, s.wall.Add(time.Second)
	}
	return next, "rest: " + next.why
}

func (s *scene) want(t *testing.T, most time.Duration, want string) step {
	t.Helper()
	next, got := s.run(most)
	if got != want && (!strings.HasSuffix(want, "…") || !strings.HasPrefix(got, strings.TrimSuffix(want, "…"))) {
		t.Fatalf("got %q, want %q", got, want)
	}
	return next
}

func TestMasterGoesOnlyToAFitServerWithTheOnlyWriter(t *testing.T) {
	const moves, stays = "master b after 30s", "rest: b does not become the master: "
	for name, tt := range map[string]struct {
		change func(*scene)
		want   string
	}{
		"at a slave":        {func(*scene) {}, moves},
		"at the master":     {func(s *scene) { s.attach(a, record.ServerID{}) }, "rest: "},
		"no writer":         {func(s *scene) { s.writers = nil }, "rest: "},
		"two writers":       {func(s *scene) { s.writers = append(s.writers, writer{gen: 9, member: c}) }, "rest: "},
		"perhaps two":       {func(s *scene) { s.unanswered = c }, "rest: a writer may be at c, but that server does not answer…"},
		"tunnel":            {func(s *scene) { s.attach(b, d) }, "rest: "},
		"shared, tunnel":    {func(s *scene) { s.attach(b, d); s.status.Config.Shared = true }, moves},
		"async":             {func(s *scene) { s.status.Peers[0].Role, s.status.Peers[0].InSync = roster.Async, false }, stays + "its copy is asynchronous"},
		"on probation":      {func(s *scene) { s.status.Peers[0].InSync = false }, stays + "it is not in sync"},
		"older":             {func(s *scene) { delete(s.unfit, b) }, stays + "that server does not answer…"},
		"damaged":           {func(s *scene) { s.unfit[b] = "damaged" }, stays + "damaged"},
		"draining":          {func(s *scene) { s.drained = b }, stays + "it is being drained"},
		"slow":              {func(s *scene) { s.status.Slow.Server = b }, stays + "it is slow"},
		"newly slow":        {func(s *scene) { s.status.Peers[0].Waits.Mean = 30 * time.Millisecond }, stays + "it is slow"},
		"all are far apart": {func(s *scene) { s.status.Peers[0].Waits.Mean, s.status.Peers[1].Waits.Mean = time.Second, time.Second }, moves},
		"the only slave is far": {func(s *scene) {
			s.status.Peers[1].Role, s.status.Peers[1].InSync = roster.Witness, false
			s.status.Slow.Server, s.status.Peers[0].Waits.Mean = b, 30*time.Millisecond
		}, moves},
		"moving":            {func(s *scene) { s.status.Config.Move.Cause = roster.Heal }, stays + "the volume's members are changing"},
		"suspended":         {func(s *scene) { s.status.State = health.Suspended }, stays + "the volume is suspended"},
		"another resyncs":   {func(s *scene) { s.status.Peers[1].State = health.Resync }, stays + "c is being resynced"},
		"another is silent": {func(s *scene) { s.status.Peers[1].State = health.Down }, stays + "c does not keep up"},
		"another is out": {func(s *scene) {
			s.status.State, s.status.Peers[1].State, s.status.Peers[1].InSync = health.Degraded, health.Down, false
		}, moves},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene("follow=master")
			tt.change(s)
			s.want(t, time.Hour, tt.want)
		})
	}
}

func TestEveryInterruptionRestartsTheWait(t *testing.T) {
	for name, interrupt := range map[string]func(*scene){
		"reconnect":                  func(s *scene) { s.attach(b, record.ServerID{}) },
		"a writer between two looks": func(s *scene) { s.newest++ },
		"out of sync between looks":  func(s *scene) { s.status.Peers[0].Admissions++ },
		"briefly unfit":              func(s *scene) { s.unfit[b] = "full"; s.run(0); s.unfit[b] = "" },
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene("follow=master")
			for range 5 {
				s.want(t, 25*time.Second, "rest: ")
				interrupt(s)
			}
			s.want(t, time.Hour, "master b after 30s")
		})
	}
}

func TestFailedHandoversBackOff(t *testing.T) {
	s := newScene("follow=master")
	for _, after := range strings.Fields("30s 1m0s 2m0s 4m0s 8m0s 16m0s 30m0s 30m0s") {
		next := s.want(t, time.Hour, "master b after "+after)
		s.memory.recordOutcome(&next, s.now, errors.New("refused"))
	}
	s.attach(c, record.ServerID{})
	s.want(t, time.Hour, "master c after 30s")
}

func TestServerThatFailsAsTheMasterIsTriedLessOften(t *testing.T) {
	s := newScene("follow=master")
	for _, after := range strings.Fields("30s 59s 1m59s") {
		next := s.want(t, time.Hour, "master b after "+after)
		s.memory.recordOutcome(&next, s.now, nil)
		all := s.status.Config.InSync
		s.memory.epoch, s.status.Config.InSync = record.Epoch{}, all[:1] // a has taken over again
		s.run(0)
		s.status.Config.InSync = all
	}
}

// A supervisor may restart the server so quickly that it is in sync again before the next look.
func TestServerInACrashLoopIsTriedLessOften(t *testing.T) {
	for _, settings := range []roster.Settings{"follow=master", "follow=master promoted=b,b"} {
		s := newScene(settings)
		for _, after := range strings.Fields("30s 1m0s 2m0s 4m0s") {
			next := s.want(t, time.Hour, "master b after "+after)
			s.memory.recordOutcome(&next, s.now, nil)
			s.memory.epoch = record.Epoch{} // a has taken over again
			s.status.Peers[0].Admissions++
		}
		next := s.want(t, time.Hour, "master b after 8m0s")
		s.memory.recordOutcome(&next, s.now, nil)
		s.memory.epoch = record.Epoch{} // b has handed back, and stayed in sync
		s.want(t, time.Hour, "master b after 30s")
	}
}

func TestPromotionLastsUntilTheWriterMoves(t *testing.T) {
	s := newScene("follow=master promoted=a")
	s.writers = nil
	s.want(t, time.Hour, "rest: ")
	for range 2 { // neither the first writer nor its return is a move
		s.attach(b, record.ServerID{})
		s.want(t, time.Hour, "rest: the operator promoted a; to follow the writer again: blockrepl volume set vol0 follow=master")
		s.attach(c, record.ServerID{})
		s.run(20 * time.Second)
	}
	s.want(t, time.Hour, "master c after 40s")
	if got := s.status.Config.Settings; got != "follow=master" {
		t.Errorf("got the settings %q", got)
	}
}

func TestPromotedServerLeadsAgainUnlessItLeaves(t *testing.T) {
	const settings = "follow=master promoted=c,b"
	newScene(settings).want(t, time.Hour, "master c after 30s")
	s := newScene(settings)
	s.drained = c
	s.want(t, time.Hour, "master b after 31s")
	s = newScene(settings)
	s.status.Config.Members = s.status.Config.Members[:2]
	s.want(t, time.Hour, "master b after 31s")
}

func TestCopyGoesToTheWritersHostOnceADay(t *testing.T) {
	s := newScene("follow=copy")
	s.attach(a, d)
	next := s.want(t, time.Hour, "copy d after 10m0s")
	s.memory.recordOutcome(&next, s.now, nil)
	s.status.Config.Evicted = []record.ServerID{d} // long ago
	s.want(t, time.Hour, "copy d after 1m0s")
	s.memory = memory{} // the copy has come and gone, and another server leads
	s.want(t, 23*time.Hour, "rest: no copy moves to d: a copy has moved to the writer's server and away again…")
	s.want(t, 2*time.Hour, "copy d after …")
}

func TestCopyStaysWithoutCause(t *testing.T) {
	for name, change := range map[string]func(*scene){
		"follow=master":   func(s *scene) { s.status.Config.Settings = "follow=master" },
		"host has a copy": func(s *scene) { s.attach(a, c) },
		"two writers":     func(s *scene) { s.writers = append(s.writers, writer{gen: 9, member: c}) },
		"degraded":        func(s *scene) { s.status.State = health.Degraded },
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene("follow=copy")
			s.attach(a, d)
			change(s)
			s.want(t, time.Hour, "rest: …")
		})
	}
}

func TestNoteOfFetchedCopiesIsBounded(t *testing.T) {
	s, now := roster.Settings("fetched=junk,x@y"), time.Unix(1766750000, 0)
	for i := range 100 {
		s = s.Apply(fetched(s, record.MustServerID(fmt.Sprint("s", i)), now))
	}
	if got := fetchedIn(s, now); len(got) != fetchedMax || got[fetchedMax-1] != "s99@1766750000" || len(s) > roster.SettingsMax/4 {
		t.Errorf("got %q", s)
	}
}

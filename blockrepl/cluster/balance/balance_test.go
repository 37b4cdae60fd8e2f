package balance

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// fake is a cluster of a, b and c with four volumes.
type fake struct {
	mu      sync.Mutex           // guards all fields; the test holds it except in pass
	up      map[string]time.Time // since when; zero: it is away
	state   client.VolumeState
	masters []string
	self    string
	door    bool // the cluster also has a door, which is off and has the lowest id
	moved   int
	err     error
}

func newFake() *fake {
	now := time.Now()
	return &fake{up: map[string]time.Time{"a": now, "b": now, "c": now}, state: client.StateHealthy, masters: []string{"a", "a", "a", "a"}}
}

// pass lets the Keeper work for a while of virtual time.
func (f *fake) pass(d time.Duration) {
	f.mu.Unlock()
	defer f.mu.Lock()
	synctest.Sleep(d)
}

func (f *fake) View() (view directory.View) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.door {
		view = append(view, directory.Seen{ID: record.MustServerID("0"), Door: true})
	}
	for _, id := range []string{"a", "b", "c"} {
		s := directory.Seen{ID: record.MustServerID(id), Self: id == f.self}
		if at := f.up[id]; !at.IsZero() && !s.Self {
			s.Session = uint64(at.UnixNano())
		}
		view = append(view, s)
	}
	return view
}

func name(i int) string { return string(rune('0' + i)) }

func (f *fake) PollStatus(context.Context) (st client.ClusterStatus) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range []string{"a", "b", "c"} {
		st.Servers = append(st.Servers, client.ServerStatus{Server: id, Answers: !f.up[id].IsZero()})
	}
	for i, m := range f.masters {
		v := client.ClusterVolume{Name: name(i), Master: m, State: f.state}
		for _, s := range st.Servers {
			v.Roster = append(v.Roster, client.MemberStatus{Server: s.Server, Role: client.RoleCopy, InSync: s.Answers})
		}
		st.ClusterVolumes = append(st.ClusterVolumes, v)
	}
	if f.door {
		st.Servers = append(st.Servers, client.ServerStatus{Server: "0", Door: true})
	}
	return st
}

func (f *fake) Promote(_ context.Context, server, volume string, q client.PromoteRequest) (client.PromoteReport, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil {
		return client.PromoteReport{}, f.err
	}
	if !q.DryRun {
		f.masters[volume[0]-'0'] = server
		f.moved++
	}
	return client.PromoteReport{Allowed: true, Graceful: true}, nil
}

func (f *fake) leads(server string) (n int) {
	for _, m := range f.masters {
		if m == server {
			n++
		}
	}
	return n
}

const calm = 30 * time.Second

// keep runs a Keeper of a server while f runs.
func keep(t *testing.T, self string, f func(t *testing.T, c *fake, k *Balancer, log *bytes.Buffer)) {
	synctest.Test(t, func(t *testing.T) {
		runner := jobs.New(slog.New(slog.DiscardHandler))
		c, log := newFake(), new(bytes.Buffer)
		c.self = self
		k := New(c, calm, runner, slog.New(slog.NewTextHandler(log, nil)))
		k.Set(true)
		defer runner.Stop()
		c.mu.Lock()
		defer c.mu.Unlock()
		runner.Start()
		f(t, c, k, log)
	})
}

func TestReturnedServerGetsMastersAfterAHealthyPeriod(t *testing.T) {
	keep(t, "a", func(t *testing.T, c *fake, _ *Balancer, _ *bytes.Buffer) {
		c.pass(2 * calm)
		if c.moved != 2 || c.leads("a") != 2 {
			t.Fatalf("after the start: %v", c.masters)
		}
		c.pass(time.Hour)
		// Masters that the operator has moved stay where they are.
		c.masters = []string{"a", "a", "a", "a"}
		c.pass(time.Hour)
		if c.moved != 2 {
			t.Fatalf("what people moved is moved back: %v", c.masters)
		}
		c.up["b"] = time.Time{}
		c.pass(time.Hour)
		c.up["b"], c.state = time.Now(), client.StateCatchingUp
		c.pass(time.Hour)
		if c.moved != 2 {
			t.Fatalf("moved while volumes catch up: %v", c.masters)
		}
		c.state = client.StateHealthy
		c.pass(calm / 2)
		if c.moved != 2 {
			t.Fatalf("moved at once: %v", c.masters)
		}
		c.pass(calm)
		if c.moved != 4 || c.leads("b") != 1 {
			t.Fatalf("after the return: %v", c.masters)
		}
	})
}

func TestFlappingServerRarelyGetsMasters(t *testing.T) {
	keep(t, "a", func(t *testing.T, c *fake, _ *Balancer, _ *bytes.Buffer) {
		for range 100 { // it is away for a moment every five minutes, between two looks
			c.up["b"] = time.Now()
			for i, m := range c.masters {
				if m == "b" {
					c.masters[i] = "a"
				}
			}
			c.pass(5 * time.Minute)
		}
		if c.moved < 2 || c.moved > 12 {
			t.Errorf("moved %d times", c.moved)
		}
	})
}

func TestOnlyTheLowestServerActsAndOnlyWhenEnabled(t *testing.T) {
	keep(t, "c", func(t *testing.T, c *fake, _ *Balancer, _ *bytes.Buffer) { // there is b
		c.pass(time.Hour)
		if c.moved != 0 {
			t.Errorf("moved %v", c.masters)
		}
	})
	keep(t, "a", func(t *testing.T, c *fake, k *Balancer, _ *bytes.Buffer) {
		k.Set(false)
		c.pass(time.Hour)
		if c.moved != 0 {
			t.Errorf("moved %v", c.masters)
		}
	})
}

func TestUnexpectedStateEndsTheMoves(t *testing.T) {
	keep(t, "a", func(t *testing.T, c *fake, _ *Balancer, log *bytes.Buffer) {
		c.err = errors.New("no link")
		c.pass(time.Hour)
		c.err = nil
		c.pass(time.Hour)
		if c.moved != 0 || strings.Count(log.String(), "\n") != 1 {
			t.Errorf("moved %d, log: %s", c.moved, log)
		}
	})
}

// Bug: a door that was off stopped the balancing, and one with the lowest id was expected to do it.
func TestDoorThatIsOffDoesNotStopTheBalancing(t *testing.T) {
	keep(t, "a", func(t *testing.T, c *fake, _ *Balancer, _ *bytes.Buffer) {
		c.door = true
		c.pass(2 * calm)
		if c.leads("a") != 2 {
			t.Errorf("the masters are %v", c.masters)
		}
	})
}

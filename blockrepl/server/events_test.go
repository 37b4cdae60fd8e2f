package server_test

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// awaitEvent waits for server i to emit an event of that kind and subject, and returns it. An empty about
// matches any subject.
func (c *cluster) awaitEvent(i int, kind client.EventKind, about string) (found client.StateChange) {
	c.T.Helper()
	c.Await(i, "the event "+string(kind), func(VolumeStatus) bool {
		list, _ := c.Servers[i].Host().Events.Read(&client.EventQuery{})
		for _, e := range list {
			if e.Kind == kind && (about == "" || e.Args["member"] == about || e.Args["master"] == about) {
				found = e
				return true
			}
		}
		return false
	})
	return found
}

func TestEachServerReportsMasterAndExclusions(t *testing.T) {
	inBubble(t, 3, func(o *Options) { o.Volumes[0].OnDegraded = roster.Majority }, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2)
		for i := range 3 {
			c.AwaitHealthy(i)
			if e := c.awaitEvent(i, client.EventCreated, "a"); e.Heard != (i > 0) || e.Volume != "vol0" || e.Server != c.Servers[i].ID().String() {
				t.Errorf("server %d: %+v", i, e)
			}
		}
		c.Kill(0)
		own, heard := c.awaitEvent(1, client.EventExcluded, "a"), c.awaitEvent(2, client.EventExcluded, "a")
		if own.Heard == heard.Heard || own.Fact != heard.Fact || own.Order != heard.Order {
			t.Errorf("one fact is reported as two:\n%+v\n%+v", own, heard)
		}
		c.Start(0)
		c.awaitEvent(0, client.EventInSync, "a")
		if e := c.awaitEvent(0, client.EventCreated, ""); e.Time.After(own.Time) {
			t.Errorf("the log has lost its beginning: %+v", e)
		}
		// Whichever is asked, all are read.
		log := c.Servers[2].EventLog(t.Context(), &client.EventQuery{Since: own.Time}, false)
		if len(log.Servers) != 3 {
			t.Fatalf("%d servers tell", len(log.Servers))
		}
		for _, s := range log.Servers {
			if s.Error != "" || len(s.Events) == 0 || s.Last != s.Events[len(s.Events)-1].ID {
				t.Errorf("server %s reports %+v", s.Server, s)
			}
		}
	})
}

// Under the suspend policy, a slave's death does not change the roster.
func TestBlockedWritesAreReported(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0)
		c.AwaitHealthy(1)
		c.Kill(2)
		time.Sleep(time.Minute)
		e := c.awaitEvent(0, client.EventWaiting, "")
		if !e.Warn || e.Heard || !strings.HasPrefix(e.Text, "writes wait: ") || !strings.Contains(e.Args["reason"], "c") {
			t.Errorf("reported %+v", e)
		}
		c.Start(2)
		c.AwaitHealthy(0)
		if over := c.awaitEvent(0, client.EventWaitOver, ""); over.ID < e.ID {
			t.Errorf("reported %+v before %+v", over, e)
		}
		c.Kill(0) // no master; b reports it, and c marks its event as second-hand
		time.Sleep(time.Minute)
		if b, c := c.awaitEvent(1, client.EventWaiting, ""), c.awaitEvent(2, client.EventWaiting, ""); b.Heard || !c.Heard || b.Fact != c.Fact {
			t.Errorf("reported\n%+v\n%+v", b, c)
		}
	})
}

func TestFullDiskAndRecoveryAreEachReportedOnce(t *testing.T) {
	inBubble(t, 1, nil, toldFull) // where no look at the true disk comes between
}

func toldFull(t *testing.T, c *cluster) {
	c.Start(0)
	c.AwaitHealthy(0)
	s, v := c.Servers[0], c.Vol(0)
	_, before := s.Host().Events.Read(&client.EventQuery{})
	full, same := t.TempDir(), t.TempDir() // on one file system
	for _, d := range []wire.Disk{{Free: 5, Need: 10, Path: full}, {Free: 4, Need: 10, Path: same}} {
		s.Host().NoteDisk(v, d)
	}
	if st, _ := c.poll(0); !strings.Contains(st.Servers[0].Reason, full+" is full: 4 bytes are free") || !strings.Contains(st.Servers[0].Next, "on a: free some space") {
		t.Errorf("the cluster sees %+v", st.Servers[0])
	}
	s.Host().NoteDisk(v, wire.Disk{Free: 50, Need: 10, Path: "/elsewhere"})
	s.Host().NoteDisk(v, wire.Disk{Free: 50, Need: 10, Path: full})
	list, _ := s.Host().Events.Read(&client.EventQuery{After: map[string]int64{"a": before}})
	text, err := json.Marshal(list)
	if err != nil || len(list) != 2 || list[0].Kind != client.EventDiskFull || list[1].Kind != client.EventDiskRoom || list[1].Args["path"] != full {
		t.Errorf("reported %s, %v", text, err)
	}
	if st, _ := c.poll(0); st.Servers[0].Reason != "" {
		t.Errorf("the cluster sees %+v", st.Servers[0])
	}
}

func TestGracefulStopAndCrashAreBothReported(t *testing.T) {
	c := newCluster(t, 1, nil)
	last := func() client.StateChange {
		list, _ := c.Servers[0].Host().Events.Read(&client.EventQuery{})
		for _, e := range slices.Backward(list) {
			if e.Kind == client.EventStarted {
				return e
			}
		}
		return client.StateChange{}
	}
	c.Start(0)
	if err := c.Servers[0].Stop(context.Background(), false); err != nil {
		t.Fatal(err)
	}
	c.Servers[0] = nil
	c.Start(0)
	if e := last(); e.Warn || e.Text != "the server started" {
		t.Errorf("after a stop: %+v", e)
	}
	c.AwaitHealthy(0)
	c.Kill(0)
	c.Start(0)
	if e := last(); !e.Warn || !strings.Contains(e.Text, "had not stopped") {
		t.Errorf("after a crash: %+v", e)
	}
}

// poll returns a server's view of the cluster: the servers that answer, and the others in brackets.
func (c *cluster) poll(i int) (client.ClusterStatus, string) {
	c.T.Helper()
	st, _ := servertest.Ask[client.ClusterStatus](c.T, c.Servers[i], "GET", "/v1/status?cluster=1&detail=vol0", "")
	var there []string
	for _, s := range st.Servers {
		if s.Answers {
			there = append(there, s.Server)
		} else {
			there = append(there, "("+s.Server+")")
		}
	}
	return st, strings.Join(there, " ")
}

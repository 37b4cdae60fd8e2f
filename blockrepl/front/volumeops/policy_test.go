package volumeops_test

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// changeMember changes a member of a volume, and waits until the copies are in sync.
func changeMember(c *servertest.Cluster, name, id, role, wantNote string) {
	c.T.Helper()
	r, err := c.Operator(0).Member(c.T.Context(), name, client.MemberRequest{Server: id, Role: role})
	if err != nil || !strings.Contains(r.Note, wantNote) {
		c.T.Fatalf("%s as %q: got %q, %v; want %q", id, role, r.Note, err, wantNote)
	}
	time.Sleep(10 * time.Second)
}

func wantPolicy(c *servertest.Cluster, name string, want roster.OnDegraded, which ...int) {
	c.T.Helper()
	for _, i := range which {
		if got := c.Servers[i].Volume(name).State().Roster.OnDegraded; got != want {
			c.T.Errorf("server %d has on_degraded=%v for %s, want %v", i, got, name, want)
		}
	}
}

// Bug: a volume that grew from one copy to three kept suspend, so the failure of any server stopped it.
func TestPolicyThatNobodyChoseFollowsTheMembers(t *testing.T) {
	servertest.InBubble(t, 3, noTable, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.Must(c.Operator(0).Create(t.Context(), "first", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}))
		c.Must(c.Operator(0).Snapshot(t.Context(), "first", client.SnapshotRequest{Name: "gold"}))
		c.Must(c.Operator(0).Clone(t.Context(), "first", client.CloneRequest{At: "gold", To: "clone"}, nil))
		for _, name := range []string{"first", "clone"} {
			changeMember(c, name, "b", client.RoleCopy, "")
			wantPolicy(c, name, roster.Suspend, 0, 1)
			changeMember(c, name, "c", client.RoleCopy, "becomes majority")
			wantPolicy(c, name, roster.Majority, 0, 1, 2)
			changeMember(c, name, "c", client.RoleAsync, "becomes suspend")
			wantPolicy(c, name, roster.Suspend, 0, 1, 2)
			changeMember(c, name, "c", client.RoleCopy, "becomes majority")
		}
		c.Kill(1)
		c.Must(c.Operator(0).Snapshot(t.Context(), "first", client.SnapshotRequest{Name: "without-b"}))
	})
}

func TestChosenPolicyStays(t *testing.T) {
	servertest.InBubble(t, 3, noTable, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.Must(c.Operator(0).Create(t.Context(), "created", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}, OnDegraded: "suspend"}))
		c.Must(c.Operator(0).Create(t.Context(), "set", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}}))
		c.Must(c.Operator(0).Set(t.Context(), "set", client.SetRequest{OnDegraded: "suspend"}))
		for _, name := range []string{"created", "set"} {
			changeMember(c, name, "c", client.RoleWitness, "volume set "+name+" on_degraded=majority")
			wantPolicy(c, name, roster.Suspend, 0, 1)
		}
		c.Must(c.Operator(0).Set(t.Context(), "set", client.SetRequest{OnDegraded: "majority"}))
		if _, err := c.Operator(0).Member(t.Context(), "set", client.MemberRequest{Server: "c"}); err == nil {
			t.Error("the third voter was removed under a chosen majority")
		}
	})
}

// A master of 0.6.0 adds a third voter, and keeps both the policy and the note that nobody chose it.
func TestMasterFitsAPolicyThatLagsBehindTheMembers(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Must(c.Vol(0).Command(t.Context(), func(id uint64) replica.Event {
			return replica.SetOptions{ID: id, Settings: roster.KeyDefaultPolicy + "=suspend"}
		}))
		time.Sleep(10 * time.Second)
		wantPolicy(c, "vol0", roster.Majority, 0, 1, 2)
	})
}

func TestTablesWithoutAPolicyGetTheDefault(t *testing.T) {
	tables := func(o *server.Options) {
		o.Volumes[0].OnDegraded = 0
		o.Unlisted = []volume.Options{{Name: "placed", Size: 1 << 20, Copies: 3}}
	}
	servertest.InBubble(t, 3, tables, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		time.Sleep(time.Minute)
		wantPolicy(c, "vol0", roster.Majority, 0, 1, 2)
		wantPolicy(c, "placed", roster.Majority, 0, 1, 2)
	})
}

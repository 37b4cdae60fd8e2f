package admin_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// addOverview returns a server's view of the cluster: the servers that answer, and the others in brackets.
func addOverview(c *servertest.Cluster, i int) (client.ClusterStatus, string) {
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

func TestEveryServerShowsTheSameCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewMemCluster(t, 3, servertest.Patient)
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		cl := c.Connect(1, "db1") // at a slave
		cl.Write(0, make([]byte, 4096))
		c.Await(0, "has applied who holds the volume", func(st client.VolumeStatus) bool { return st.Holder == "db1" })
		for i := range c.Servers {
			st, there := addOverview(c, i)
			if there != "a b c" || st.Server != c.Addrs[i].ID.String() || len(st.Volumes) != 1 || len(st.ClusterVolumes) != 1 {
				t.Fatalf("server %d: %s, %+v", i, there, st)
			}
			v := st.ClusterVolumes[0]
			if v.State != client.StateHealthy || v.Master != "a" || v.Server != "a" || v.Holder != "db1" || v.Clients() != 1 || v.Served[1].Writes != 1 || v.Served[1].WrittenBytes != 4096 {
				t.Errorf("server %d says %+v", i, v)
			}
			if v.Detail == nil || v.Detail.Role != "master" || len(v.Detail.Peers) != 2 || v.Detail.Peers[0].Durable == 0 {
				t.Errorf("server %d gives as the master's knowledge %+v", i, v.Detail)
			}
			if s := st.Servers[2]; s.Version != "test" || s.FreeBytes == 0 || len(s.Links) != 2 || !s.Links[0].Up || s.Volumes != 1 || st.Servers[0].Leads != 1 {
				t.Errorf("server %d says of the servers %+v", i, st.Servers)
			}
		}
		c.Kill(2)
		c.Await(0, "c is away", func(st client.VolumeStatus) bool { return st.State == client.StateSuspended })
		for i := range 2 {
			began := time.Now()
			st, there := addOverview(c, i)
			if v := st.ClusterVolumes[0]; there != "a b (c)" || v.State != client.StateSuspended || !strings.Contains(v.Reason, "waiting for c") || st.Servers[2].Next == "" {
				t.Errorf("server %d without c: %s, %+v", i, there, v)
			}
			if took := time.Since(began); took > servertest.Timeout/2 { // it is not waited for
				t.Errorf("server %d answers after %v", i, took)
			}
		}
	})
}

// apart is a network in which one address cannot be reached.
type apart struct {
	peer.Net
	from string
}

func (n apart) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr == n.from {
		return nil, errors.New("no route to host")
	}
	return n.Net.Dial(ctx, addr)
}

// An unreachable server is queried through a third one, and the missing link is reported.
func TestServerIsAskedThroughAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewMemCluster(t, 3, nil)
		c.Volume.Servers = c.Volume.Servers[:2]
		c.Change = func(o *server.Options) {
			o.PeerTimeout = 12 * time.Second
			switch o.ID.String() {
			case "a":
				o.Net = apart{o.Net, c.Addrs[2].Addr}
			case "c":
				o.Net, o.Volumes, o.Unlisted = apart{o.Net, c.Addrs[0].Addr}, nil, o.Volumes
			}
		}
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1)
		for _, i := range []int{0, 2} {
			for deadline := time.Now().Add(servertest.Timeout); ; time.Sleep(100 * time.Millisecond) {
				st, there := addOverview(c, i)
				if there == "a b c" && strings.HasPrefix(st.Servers[0].Reason, "no link to c") && st.ClusterVolumes[0].State == client.StateHealthy {
					break
				}
				if time.Now().After(deadline) {
					t.Fatalf("server %d says %s, %+v", i, there, st)
				}
			}
		}
	})
}

package provision_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/share/provision"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// withVolumes runs f in a cluster of three servers with the volumes v0, v1 and v2, each of which another server leads.
func withVolumes(t *testing.T, f func(t *testing.T, c *servertest.Cluster, g *servertest.Gateways)) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		for i, servers := range []string{"a,b,c", "b,c,a", "c,a,b"} {
			c.Must(c.Operator(i).Create(t.Context(), fmt.Sprint("v", i), client.CreateRequest{SizeBytes: 16 << 20, Servers: strings.Split(servers, ",")}))
		}
		f(t, c, c.FakeGateways())
	})
}

var (
	atAddress = client.CreateShareRequest{ShareSpec: client.ShareSpec{Kind: client.ShareNFS, Address: netip.MustParsePrefix("10.0.0.200/24"),
		Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}}}
	atAnyPort = client.CreateShareRequest{ShareSpec: client.ShareSpec{Kind: client.ShareNFS, Port: client.AnySharePort}}
)

// race sends the request for all three volumes at once, and returns how many have succeeded.
func race(c *servertest.Cluster, q client.CreateShareRequest) (created int) {
	var all sync.WaitGroup
	errs := make([]error, 3)
	for i := range errs {
		all.Go(func() { _, errs[i] = c.Operator(i).CreateShare(c.T.Context(), fmt.Sprint("v", i), q) })
	}
	all.Wait()
	for _, err := range errs {
		if err == nil {
			created++
		} else if !client.IsRefusal(err) || !strings.Contains(err.Error(), "is in use by share") {
			c.T.Errorf("got %v, want a refusal that names the other share", err)
		}
	}
	time.Sleep(10 * time.Second) // virtual time, in which the directory spreads
	for _, s := range c.Servers {
		if got := len(sharemeta.Entries(s.Directory().Metadata())); got != created {
			c.T.Errorf("server %s has %d shares, and %d commands have succeeded", s.ID(), got, created)
		}
	}
	return created
}

func TestOneOfThreeRacingCreationsGetsTheAddress(t *testing.T) {
	withVolumes(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		if created := race(c, atAddress); created != 1 {
			t.Errorf("%d shares were created, want 1", created)
		}
	})
}

func TestAddressIsUniqueWithoutTheLock(t *testing.T) {
	withVolumes(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		defer c.Servers[0].Directory().Lock(t.Context(), provision.CreationLock)()
		if created := race(c, atAddress); created > 1 {
			t.Errorf("%d shares have one address", created)
		}
	})
}

func TestClusterHandsOutFreePorts(t *testing.T) {
	withVolumes(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		ctx := t.Context()
		a := c.Operator(0)
		if created := race(c, atAnyPort); created != 3 {
			t.Fatalf("%d shares were created, want 3", created)
		}
		ports := map[int]bool{}
		for _, s := range sharemeta.AllServable(c.Servers[1].Directory().Metadata()) {
			ports[s.Port] = s.Port >= client.SharePortFirst && s.Port <= client.SharePortLast
		}
		again, err := a.CreateShare(ctx, "v1", atAnyPort)
		if err != nil || !again.Already || len(ports) != 3 || !ports[again.Port] {
			t.Errorf("the ports are %v, and a repeated creation gives %+v, %v", ports, again, err)
		}
		c.Must(a.SetShare(ctx, "v1", client.SetShareRequest{Allow: &atAddress.Allow}))
		if closed, err := a.SetShare(ctx, "v1", client.SetShareRequest{Allow: new([]netip.Prefix)}); err != nil || closed.Already || len(closed.Allow) > 0 {
			t.Errorf("closing the share gives %+v, %v", closed, err)
		}
	})
}

func TestShareSurvivesARestartAndNeedsAMajority(t *testing.T) {
	withVolumes(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		ctx := t.Context()
		created, err := c.Operator(2).CreateShare(ctx, "v0", atAddress)
		c.Must(nil, err)
		c.KillAll()
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		if got, err := c.Operator(1).Share(ctx, "v0"); err != nil || !got.Share.Equal(&created.Share) {
			t.Errorf("after the restart: %+v, %v; want %+v", got.Share, err, created.Share)
		}
		c.Kill(1)
		c.Kill(2)
		time.Sleep(time.Minute)
		if _, err := c.Operator(0).DeleteShare(ctx, "v0", client.RemoveShareRequest{}); !client.IsRefusal(err) {
			t.Errorf("a removal without a majority: %v", err)
		}
		if _, err := c.Operator(0).DeleteShare(ctx, "v0", client.RemoveShareRequest{NoMajority: true}); client.IsRefusal(err) || c.Servers[0].Shares().Has(c.Servers[0].Volume("v0").UUID()) {
			t.Errorf("a forced removal: %v", err)
		}
	})
}

func TestOperatorManagesOnlySharesWithAPortOfTheCluster(t *testing.T) {
	withVolumes(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		root := t.Context()
		a := c.Operator(2)
		c.Must(a.CreateProject(root, "shop", client.ProjectRequest{Patterns: []string{"v0", "v1"}}))
		ann := access.With(root, access.Identity{Kind: access.Certificate, Name: "ann", Role: access.Operator, Projects: []string{"shop"}})
		wantLack := func(_ client.ShareReport, err error) {
			t.Helper()
			if e, ok := errors.AsType[*client.CommandError](err); !ok || e.LacksRight != string(access.ManageShares) {
				t.Errorf("got %v, want that the right manage-shares is lacking", err)
			}
		}
		atPort := atAnyPort
		atPort.Port = 10250
		wantLack(a.CreateShare(ann, "v0", atAddress))
		wantLack(a.CreateShare(ann, "v0", atPort))
		c.Must(a.CreateShare(root, "v0", atAddress))
		wantLack(a.SetShare(ann, "v0", client.SetShareRequest{RootSquash: new(true)}))
		wantLack(a.MoveShare(ann, "v0", client.MoveShareRequest{}))
		wantLack(a.DeleteShare(ann, "v0", client.RemoveShareRequest{}))

		foreign, err := a.CreateShare(root, "v2", atAnyPort)
		c.Must(nil, err)
		atPort.Port = foreign.Port
		if _, err := a.CreateShare(ann, "v1", atPort); err == nil || !strings.Contains(err.Error(), "in use by another share") {
			t.Errorf("the port of a foreign share: %v", err)
		}
		c.Must(a.CreateShare(ann, "v1", atAnyPort))
		list, err := a.Shares(ann)
		c.Must(nil, err)
		status, err := a.ClusterStatus(ann, "")
		if err != nil || len(list.Shares) != 2 || len(status.Shares) != 2 {
			t.Errorf("the operator sees %+v and %+v, %v; want v0 and v1", list.Shares, status.Shares, err)
		}
		c.Must(a.DeleteShare(ann, "v1", client.RemoveShareRequest{}))
	})
}

// withdrawing runs a function when the gateways are to withdraw a share.
type withdrawing struct {
	*servertest.Gateways
	do func()
}

func (g withdrawing) AwaitWithdrawal(context.Context, record.VolumeID) error {
	g.do()
	return nil
}

// Bug: the code was "refused", although a gateway had formatted the volume.
func TestFailedCreationThatLeavesAFileSystemIsIncomplete(t *testing.T) {
	withVolumes(t, func(t *testing.T, c *servertest.Cluster, g *servertest.Gateways) {
		want := func(when string, outcome client.Outcome) {
			t.Helper()
			_, err := c.Operator(0).CreateShare(t.Context(), "v0", atAddress)
			if client.OutcomeOf(err) != outcome || !strings.Contains(err.Error(), "no gateway served it") {
				t.Errorf("%s: got %v, want the outcome %s", when, err, outcome)
			}
		}
		g.Fail("nfsd does not start")
		want("the volume stays blank", client.OutcomeRefused)
		c.Servers[0].Shares().Gateways = withdrawing{g, sync.OnceFunc(func() {
			conn := c.ConnectTo(0, "v0")
			conn.Write(0, []byte("XFSB"))
			conn.Leave()
			conn.Close()
		})}
		want("the volume gets a file system", client.OutcomeIncomplete)
		time.Sleep(time.Minute) // virtual time, in which the writer's attachment ends
		want("the volume had a file system", client.OutcomeRefused)
	})
}

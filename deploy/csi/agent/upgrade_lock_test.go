package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
	"github.com/blockrepl/blockrepl/deploy/csi/settle"
)

func TestServersThatAreToldTogetherStopOneByOne(t *testing.T) {
	c := newCluster(t)
	a, b, third := c.startThree()
	c.change(func() { c.rolling = true })
	b.stops <- syscall.SIGTERM
	third.stops <- syscall.SIGTERM
	first, second := b, third
	select {
	case <-b.ended:
	case <-third.ended:
		first, second = third, b
	}
	first.ended = nil
	second.awaitLog("volume data is")
	a.checkContent()
	first.start()
	second.awaitEnd()
}

func TestNodeThatTheChartNoLongerSelectsMovesItsCopiesAway(t *testing.T) {
	c := newCluster(t)
	a, _, third := c.startThree()
	c.change(func() { c.selects = map[string]string{"pool": "db"} })
	third.stops <- syscall.SIGTERM
	third.awaitLog("its copies move away first")
	c.machine("d", 4).start()
	third.awaitEnd()
	a.awaitVolume(client.StateHealthy, "a", "b", "d")
	a.awaitServers("a", "b", "c*?", "d")
}

func TestUpgradeWaitsBeyondTheEndOfItsToken(t *testing.T) {
	c := newCluster(t)
	a, _, third := c.startThree()
	third.stop()
	a.awaitVolume(client.StateDegraded, "a", "b", "c")
	c.change(func() { c.rolling = true })
	a.stops <- syscall.SIGTERM
	a.awaitLog("the upgrade waits")
	claims := base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"exp":%d}`, time.Now().Unix()))
	check(t, os.WriteFile(c.api.TokenFile, []byte("x."+claims+".x"), 0o600))
	c.change(func() { c.expired = true })
	a.awaitLog("type `kill")
	a.checkContent()
	third.start()
	a.awaitEnd()
}

func TestUpgradeLockPassesOnceItsServerIsDownOrHasKeptRunning(t *testing.T) {
	var d departure
	s, now := statusOf(client.StateHealthy, "a+ b+ c+?"), time.Now()
	for _, c := range []struct {
		lockHolder string
		after      time.Duration
		may        bool
	}{{"", 0, true}, {"a", 0, true}, {"c", 0, true}, {"b", 0, false}, {"b", time.Second, false}, {"b", time.Minute, true}} {
		if err := d.checkLockHolder(c.lockHolder, s, now.Add(c.after), time.Minute); (err == nil) != c.may {
			t.Errorf("%+v: %v", c, err)
		}
	}
	s.ClusterVolumes[0].Roster[2].Votes = true
	if mayStop(s) == nil {
		t.Error("a may stop right after c")
	}
}

// statusWithShare returns server a's status in a healthy cluster with one share. The gateway on server took that share at the time since.
func statusWithShare(server string, since time.Time) *client.ClusterStatus {
	s := statusOf(client.StateHealthy, "a+ b+ c+")
	s.Shares = []client.ShareStatus{{State: client.ShareServed, Gateway: "g", Since: since, Gateways: []client.ShareGateway{{Name: "g", Server: server}}}}
	s.Shares[0].Port = 20500
	return s
}

func TestServerThatHasJustTakenAShareDoesNotGetTheUpgradeLock(t *testing.T) {
	c := newCluster(t)
	for server, may := range map[string]bool{"a": false, "b": true} {
		admin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			json.NewEncoder(w).Encode(statusWithShare(server, time.Now()))
		}))
		t.Cleanup(admin.Close)
		a := &agent{options: options{poll: pollEvery}, api: c.api, admin: client.New(client.Addr(admin.Listener.Addr().String()))}
		if err := a.takeUpgradeLock(t.Context(), new(departure)); (err == nil) != may {
			t.Errorf("server a with a new share at server %s: got %v, want the lock: %t", server, err, may)
		}
	}
}

func TestSharesThatKeepArrivingHoldUpAServerOnlyBriefly(t *testing.T) {
	var d departure
	began := time.Now()
	for _, c := range []struct {
		after  time.Duration
		server string // has just taken a share
		volume client.VolumeState
		may    bool
	}{
		{0, "a", client.StateHealthy, false},
		{settle.WaitMax - time.Second, "a", client.StateHealthy, false},
		{settle.WaitMax, "a", client.StateHealthy, true},
		// Once the shares have settled, or a volume has held up the server, the shares get their full time again.
		{time.Hour, "b", client.StateHealthy, true},
		{2 * time.Hour, "a", client.StateHealthy, false},
		{3 * time.Hour, "a", client.StateDegraded, false},
		{4 * time.Hour, "a", client.StateHealthy, false},
	} {
		now := began.Add(c.after)
		s := statusWithShare(c.server, now)
		s.ClusterVolumes[0].State = c.volume
		if err := d.checkCluster(s, now); (err == nil) != c.may {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestClockGivesOneServerTheUpgradeLockAtATime(t *testing.T) {
	s := statusOf(client.StateHealthy, "a+ b+ c+")
	var got []string
	for second := range int64(9) {
		for _, s.Server = range []string{"a", "b", "c"} {
			if inSlot(s, time.Unix(second, 0), 3*time.Second) {
				got = append(got, fmt.Sprint(s.Server, second))
			}
		}
	}
	if want := []string{"a0", "b3", "c6"}; !slices.Equal(got, want) {
		t.Errorf("got the turns %v, want %v", got, want)
	}
}

func TestServerFollowsTheAddressAndTheCordonOfItsNode(t *testing.T) {
	c := newCluster(t)
	a, _, third := c.startThree()
	cordoned := func(want bool) {
		t.Helper()
		c.change(func() { c.nodes["c"].Spec.Unschedulable = want })
		await(t, fmt.Sprint("the cordon is ", want), func() error {
			if s, err := a.status(t.Context()); len(s.Servers) != 3 || s.Servers[2].Cordoned != want {
				return fmt.Errorf("the servers are %+v (%v)", s.Servers, err)
			}
			return nil
		})
	}
	cordoned(true)
	cordoned(false)

	moved := c.subnet + "9"
	c.change(func() {
		c.nodes["c"].Status.Addresses = []kubeapi.NodeAddress{
			{Type: "Hostname", Address: "c"}, {Type: "InternalIP", Address: "fd00::1"}, {Type: "InternalIP", Address: moved},
		}
	})
	third.awaitLog("peers=" + moved)
	a.awaitVolume(client.StateHealthy, "a", "b", "c")
	if got, want := c.registry()["c"].Addr, fmt.Sprint(moved, ":", c.port); got != want {
		t.Errorf("the registry has %s, want %s", got, want)
	}
}

func TestStorageNetworkChoosesAnAddressAndKeepsIt(t *testing.T) {
	ip := netip.MustParseAddr
	own, network := []netip.Addr{ip("10.0.0.1"), ip("10.9.0.1"), ip("10.9.0.2")}, netip.MustParsePrefix("10.9.0.0/24")
	for was, want := range map[string]string{"10.0.0.1": "10.9.0.1", "10.9.0.2": "10.9.0.2", "10.9.0.3": "10.9.0.1"} {
		if got, err := addressIn(network, own, ip(was)); got != ip(want) || err != nil {
			t.Errorf("after %s: got %v, %v, want %s", was, got, err, want)
		}
	}
	if _, err := addressIn(network, own[:1], netip.Addr{}); err == nil {
		t.Error("a node outside the network has an address")
	}
}

func TestServerWithARemovedVolumeLeavesOnlyIfAMajorityStays(t *testing.T) {
	for members, leaves := range map[string]bool{"b+ c+ d+ e+?": true, "b+ c+ d+ e+? f+?": false} {
		s := statusOf(client.StateHealthy, members)
		s.Servers = append(s.Servers, client.ServerStatus{Server: "a", Answers: true, Draining: true, Removed: 1})
		if err := hasLeft(s); (err == nil) != leaves {
			t.Errorf("%s: %v", members, err)
		}
	}
}

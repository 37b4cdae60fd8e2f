package settle

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestRestartWaitsOnlyForSharesThatItCouldDisturb(t *testing.T) {
	now := time.Now()
	gateways := []client.ShareGateway{{Name: "own"}, {Name: "other"}}
	share := func(state client.ShareState, gateway string, age time.Duration) client.ShareStatus {
		s := client.ShareStatus{State: state, Gateway: gateway, Since: now.Add(-age), Gateways: gateways}
		s.Port = 20500
		return s
	}
	withAddress := share(client.ShareServed, "own", 0)
	withAddress.Port = 0
	withoutMaster := share(client.ShareUnserved, "", 0)
	withoutMaster.Gateways = nil
	hopeless := withoutMaster
	hopeless.Gateways = []client.ShareGateway{{Name: "own", Obstacle: "no nfsd"}}
	stopped := withoutMaster
	stopped.State = client.ShareStopped
	for _, c := range []struct {
		name  string
		share client.ShareStatus
		waits bool
	}{
		{"just taken", share(client.ShareServed, "own", Time-time.Millisecond), true},
		{"taken long enough ago", share(client.ShareServed, "own", Time), false},
		{"just taken by another node", share(client.ShareServed, "other", 0), false},
		{"moving", share(client.ShareMoving, "other", time.Hour), true},
		{"without a master", withoutMaster, true},
		{"that is unserved until its takeover ends", share(client.ShareUnserved, "", 0), true},
		{"that no gateway can serve", hopeless, false},
		{"stopped", stopped, false},
		{"with an address", withAddress, false},
	} {
		shares := []client.ShareStatus{share(client.ShareServed, "own", time.Hour), c.share}
		err := Check(shares, func(g client.ShareGateway) bool { return g.Name == "own" }, now)
		if (err != nil) != c.waits {
			t.Errorf("a share %s: got %v, want a wait: %t", c.name, err, c.waits)
		}
	}
}

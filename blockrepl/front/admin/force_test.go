package admin_test

import (
	"encoding/json"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// The path and the body are those that a server of 0.7.0 forwards.
func TestServerOfThePreviousReleaseCanForwardARepair(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		body := json.RawMessage(`{"server":"b","force":true,"dry_run":true}`)
		c.Must(relay.Post[map[string]any](servertest.AsRoot(t.Context()), c.Servers[1].Relay, c.Servers[0].ID(), "/v1/volumes/vol0/forget?passed=b", body))
	})
}

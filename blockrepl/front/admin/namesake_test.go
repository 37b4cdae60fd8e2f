package admin_test

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// Server c lacks the volume and b does not lead it, so the command is forwarded twice.
func TestCommandWithAUUIDReachesNoNamesake(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		first, err := c.Operator(0).Create(t.Context(), "db", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a", "b"}})
		c.Must(nil, err)
		c.PutDay("db", "monday", "x")
		c.PutDay("db", "friday", "y")
		c.PassName("db", "a", "b", "c")
		c.PutDay("db", "sunday", "x")
		c.PutDay("db", "easter", "y")
		bound := c.Operator(2)
		bound.UUID = first.UUID
		c.Must(bound.Rollback(t.Context(), "db", client.RollbackRequest{To: "x", IgnoreSpace: true, Disconnect: true}))
		c.WantDay(0, "moved", "monday")
		c.Must(bound.Remove(t.Context(), "db", client.RemoveRequest{Disconnect: true, NoMajority: true}))
		for _, bound.UUID = range []string{first.UUID, "malformed"} {
			if _, err := bound.Remove(t.Context(), "db", client.RemoveRequest{Disconnect: true, NoMajority: true}); err == nil {
				t.Errorf("uuid %s: a removal fell back to the name", bound.UUID)
			}
		}
		c.WantDay(0, "db", "easter")
		c.Must(c.Operator(0).Presence(t.Context(), "db", "")) // an empty uuid is none
	})
}

package server_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Bug: the attachment table held up to 4096 identities of 256 bytes as JSON, where "<" takes six bytes, but a
// journal value is limited to 1 MiB. With valid NBD names (up to 128 printable characters) any writer could
// fail the volume on all servers, permanently, because the attachments were redone at each start.
func TestClientMapOfManyLongIdentitiesFitsTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		c.Start(0)
		for i := range 1500 {
			cl := c.ConnectAs(0, volume.ClientInfo{Identity: fmt.Sprintf("%04d", i) + strings.Repeat("<", 124), Takeover: true})
			if err := cl.Change(volume.OpWrite, 0, make([]byte, 512), 0); err != nil {
				t.Logf("identity %d: %v", i, err)
				break
			}
			if err := cl.Close(); err != nil {
				t.Fatal(err)
			}
		}
		checkpoint := func() VolumeStatus {
			c.Await(0, "applied", func(s VolumeStatus) bool { return s.Applied == s.Last || s.State == StateFailed })
			if err := c.Vol(0).Checkpointer.Sync(); err != nil {
				t.Fatal(err)
			}
			c.Await(0, "checkpoint", func(s VolumeStatus) bool { return s.Checkpoint == s.Last || s.State == StateFailed })
			return c.Status(0) // the round that stores it has ended
		}
		if st := checkpoint(); st.State != StateHealthy {
			t.Errorf("the volume is %s: %s", st.State, st.Reason)
		}
		c.Kill(0)
		c.Start(0)
		c.Await(0, "an end of the start", func(s VolumeStatus) bool { return s.State == StateHealthy || s.State == StateFailed })
		if st := checkpoint(); st.State != StateHealthy {
			t.Errorf("after a restart the volume is %s: %s", st.State, st.Reason)
		}
	})
}

package jobs_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestJobThatHangsDoesNotHoldUpAStop(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		s, repaired := c.Servers[0], make(chan struct{})
		s.Host().Jobs.Add(jobs.Kind{Name: "save"}, func(context.Context) error {
			<-repaired
			return nil
		}).Wake()
		c.Servers[0] = nil
		began := time.Now()
		if err := s.Stop(t.Context(), false); err == nil || !strings.Contains(err.Error(), `"save"`) || time.Since(began) > 15*time.Second {
			t.Errorf("after %v: got %v, want an error that names the job", time.Since(began), err)
		}
		close(repaired)
		time.Sleep(time.Second) // virtual time, in which the server closes its files
		c.Start(0)
		c.AwaitHealthy(0)
	})
}

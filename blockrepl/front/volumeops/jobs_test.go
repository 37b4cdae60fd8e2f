package volumeops_test

import (
	"context"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// resultOf reads a job at server a, once it must have ended.
func resultOf(c *servertest.Cluster, job client.VolumeJob) (client.VolumeJob, error) {
	time.Sleep(time.Minute)
	return c.Operator(0).VolumeJob(c.T.Context(), job.ID)
}

func TestCloneJobOutlivesItsRequest(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		c.PutDay("db", "monday", "first")
		c.Before("draft", func() { time.Sleep(3 * time.Second) })
		ctx, cancel := context.WithCancel(t.Context())
		job, err := a.StartClone(ctx, "db", client.CloneRequest{At: "first", To: "copy", Servers: []string{"a", "b", "c"}})
		cancel()
		if err != nil || job.Done || job.Work == nil {
			t.Fatalf("got %+v, %v; want a running job", job, err)
		}
		if got, err := resultOf(c, job); err != nil || !got.Done || got.Clone.Volume != "copy" {
			t.Fatalf("got %+v, %v; want the clone", got, err)
		}
		c.WantDay(0, "copy", "monday")

		wantUnknown := func(_ client.VolumeJob, err error) {
			t.Helper()
			if client.OutcomeOf(err) != client.OutcomeUnknown {
				t.Errorf("got %v, want an unknown outcome", err)
			}
		}
		otherTeam := access.With(t.Context(), access.Identity{Kind: access.Certificate, Name: "ann", Role: access.Operator, Projects: []string{"shop"}})
		wantUnknown(a.VolumeJob(otherTeam, job.ID))
		c.Kill(3)
		wantUnknown(resultOf(c, job))
		c.Start(3)
		wantUnknown(resultOf(c, job))
	})
}

func TestJobThatFailsLaterIsAnError(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		c.PutDay("db", "monday", "first")
		c.Before("clone", func() { time.Sleep(3 * time.Second) })
		job, err := a.StartClone(t.Context(), "db", client.CloneRequest{At: "first", To: c.Volume.Name})
		c.Must(job, err)
		c.WantCause(client.CauseExists)(resultOf(c, job))
	})
}

func TestRollbackIsAJob(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, a *client.Client, _ client.VolumeResource) {
		c.PutDay("db", "monday", "first")
		c.PutDay("db", "tuesday", "second")
		c.WantCause(client.CauseInvalid)(a.StartRollback(t.Context(), "db", client.RollbackRequest{To: "none"}))
		job, err := a.StartRollback(t.Context(), "db", client.RollbackRequest{To: "first", Disconnect: true})
		c.Must(job, err)
		if got, err := resultOf(c, job); err != nil || !got.Done || got.Rollback.Undo == "" {
			t.Errorf("got %+v, %v; want a rollback that can be undone", got, err)
		}
		c.WantDay(0, "db", "monday")
	})
}

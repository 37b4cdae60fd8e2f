package jobs_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func listAt(c *servertest.Cluster, i int, all bool) client.JobList {
	c.T.Helper()
	list, err := c.Operator(i).Jobs(c.T.Context(), all)
	if err != nil {
		c.T.Fatal(err)
	}
	return list
}

func TestAnyServerListsTheObstaclesOfAllAndNamesTheMissing(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	archived := func(o *server.Options) { o.Archive = &uploader.Options{Store: store, Every: 2 * time.Second} }
	servertest.InBubble(t, 3, archived, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		conn := c.Connect(0, "writer")
		conn.Write(0, servertest.Noise(servertest.Seeded(t), 4096))
		c.AwaitArchive(1)
		if list := listAt(c, 0, false); len(list.Jobs)+len(list.Unlisted) > 0 {
			t.Errorf("a healthy cluster lists %+v", list)
		}
		if list := listAt(c, 0, true); !slices.ContainsFunc(list.Jobs, func(j client.Job) bool { return j.Server == "c" && j.Routine && j.NextTrySeconds > 0 }) {
			t.Errorf("the routines of c are missing from %+v", list)
		}

		store.Away.Store(true)
		conn.Write(0, make([]byte, 512))
		c.Kill(2)
		time.Sleep(10 * time.Second) // virtual time, but less than the master waits for a sender that fails
		list := listAt(c, 0, false)
		stuck := func(j client.Job) bool {
			return j.Server == "b" && j.Kind == "backup" && j.Volume == c.Volume.Name && j.Obstacle != "" && j.Failures > 0 && j.NextTrySeconds > 0
		}
		if !slices.ContainsFunc(list.Jobs, stuck) || len(list.Unlisted) != 1 || list.Unlisted["c"] == "" {
			t.Errorf("got %+v, want the backup of b with its obstacle, and c unlisted", list)
		}
	})
}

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

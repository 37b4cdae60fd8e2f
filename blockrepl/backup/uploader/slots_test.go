package uploader

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
)

func TestTeamsTakeTurnsAtFullBackups(t *testing.T) {
	var q slotQueue
	ci, shop := new(jobs.Job), new(jobs.Job)
	if !q.take(new(jobs.Job), "ci", 1) || q.take(ci, "ci", 1) || q.take(shop, "shop", 1) {
		t.Fatal("one slot does not admit one volume")
	}
	q.release()
	if q.take(ci, "ci", 1) || !q.take(shop, "shop", 1) {
		t.Error("ci gets a second turn while shop waits")
	}
}

func TestUploadDoesNotWaitBehindAllVolumesOfAnotherTeam(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewService(nil)
		upload := func(team string) {
			release, _ := s.acquire(t.Context(), team)
			time.Sleep(time.Second)
			release()
		}
		var ci sync.WaitGroup
		for range 100 {
			ci.Go(func() { upload("ci") })
		}
		synctest.Wait()
		began := time.Now()
		if upload("shop"); time.Since(began) > 2*time.Second {
			t.Errorf("an upload of a second takes %v", time.Since(began))
		}
		ci.Wait()
	})
}

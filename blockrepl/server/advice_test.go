package server_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// refusal sends a command to server i, and returns the body of its refusal.
func (l *lab) refusal(i int, path, body string) string {
	l.T.Helper()
	rec := httptest.NewRecorder()
	servertest.APIOf(l.Servers[i]).ServeHTTP(rec, httptest.NewRequestWithContext(l.T.Context(), "POST", path, strings.NewReader(body)))
	if rec.Code == http.StatusOK {
		l.T.Errorf("%s %s succeeded: %s", path, body, rec.Body)
	}
	return rec.Body.String()
}

// Bug: a drained server was called empty, although it had the only copy of a removed volume.
func TestLastCopyOfARemovedVolumeKeepsItsServer(t *testing.T) {
	withLab(t, 3, 2, true, func(t *testing.T, l *lab) {
		call[client.RemoveReport](l, 0, "DELETE", "/v1/volumes/vol0?disconnect&no_majority&accept_loss", "")
		call[client.MoveReport](l, 0, "POST", "/v1/drain", `{"server":"a"}`)
		l.Stop(1, true)
		time.Sleep(5 * time.Second)
		list := call[client.VolumeList](l, 2, "GET", "/v1/volumes", "")
		if len(list.RemovedOn("a")) != 1 || len(list.RemovedOn("c")) != 0 {
			t.Errorf("a keeps %+v, and the witness %+v", list.RemovedOn("a"), list.RemovedOn("c"))
		}
		st := call[client.ClusterStatus](l, 2, "GET", "/v1/status?cluster", "")
		if a, b := st.Servers[0], st.Servers[1]; a.Removed != 1 || !strings.HasSuffix(b.Next, "blockrepl server retire b") {
			t.Errorf("a keeps %d removed volumes; the advice for b is %q", a.Removed, b.Next)
		}
		l.Start(1)
		time.Sleep(5 * time.Second)
		uuid := l.Servers[1].Lifecycle().Removed()[0].UUID
		l.Servers[1].Lifecycle().Expire(t.Context(), 8*24*time.Hour)
		if said := l.refusal(2, "/v1/retire", `{"server":"a"}`); !strings.Contains(said, "last reachable copy of the removed volume vol0~"+uuid.String()[:8]) {
			t.Errorf("retire: %s", said)
		}
	})
}

// Bug: restore called a former copy "back", although it could never lead.
func TestFormerCopyIsNotRestored(t *testing.T) {
	withLab(t, 2, 1, false, func(t *testing.T, l *lab) {
		time.Sleep(5 * time.Second)
		call[client.MoveReport](l, 0, "POST", "/v1/drain", `{"server":"a"}`)
		time.Sleep(time.Minute)
		l.Kill(1)
		time.Sleep(5 * time.Second)
		if list := call[client.VolumeList](l, 0, "GET", "/v1/volumes", ""); len(list.Removed) != 1 || !list.Removed[0].Copy {
			t.Errorf("the list has %+v, want a former copy", list.Removed)
		}
		if said := l.refusal(0, "/v1/volumes/vol0/restore", ""); !strings.Contains(said, "outdated former copy") || !strings.Contains(said, "vol0.img") {
			t.Errorf("restore: %s", said)
		}
	})
}

func TestRestoreSaysWhenClientsMustWait(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		call[client.RemoveReport](l, 0, "DELETE", "/v1/volumes/vol0?disconnect&no_majority&accept_loss", "")
		l.Kill(0)
		l.Kill(1)
		time.Sleep(5 * time.Second)
		said := l.refusal(2, "/v1/volumes/vol0/restore", `{"no_majority":true}`)
		if !strings.Contains(said, client.CodeIncomplete) || !strings.Contains(said, "blockrepl status vol0") || l.Servers[2].Volume("vol0") == nil {
			t.Errorf("one of three servers restores: %s", said)
		}
	})
}

// Bug: the calls of peers waited for the same slots as the commands that they forward.
func TestServerThatIsBusyWithCommandsStillAnswersItsPeers(t *testing.T) {
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		var asked sync.WaitGroup
		release := make(chan struct{})
		defer asked.Wait()
		defer close(release)
		l.Servers[1].SetHandler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-release }))
		for range 100 {
			asked.Go(func() {
				_, _, _ = l.Servers[0].Forward(t.Context(), record.MustServerID("b"), "GET", "/v1/status", nil)
			})
		}
		synctest.Wait()
		if _, body, _ := l.Servers[0].Forward(t.Context(), record.MustServerID("b"), "GET", "/v1/status", nil); !strings.Contains(string(body), "commands of other servers") {
			t.Errorf("one more command: %s", body)
		}
		if said := l.Servers[0].EventLog(t.Context(), &client.EventQuery{}, false).Servers[1].Error; said != "" {
			t.Errorf("events: %q", said)
		}
		if b := call[client.ClusterStatus](l, 0, "GET", "/v1/status?cluster", "").Servers[1]; !b.Answers {
			t.Errorf("status: %q, next %q", b.Reason, b.Next)
		}
	})
}

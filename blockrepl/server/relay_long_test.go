package server_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// longDoor is a server's door of commands that last.
type longDoor struct {
	lasts    time.Duration
	canceled chan struct{}
}

func (d *longDoor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	select {
	case <-time.After(d.lasts):
		_, _ = w.Write([]byte(r.Method + " " + r.URL.RequestURI()))
	case <-r.Context().Done():
		close(d.canceled)
	}
}

// TestServerRelaysHoursLongCalls: it ends when it is done, when nobody waits for it, and not with the
// link or a time.
func TestServerRelaysHoursLongCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, servertest.Patient)
		c.startLinked(0, 1)
		c.AwaitHealthy(0, 1)
		a, b := c.Servers[0], c.Servers[1]
		door := &longDoor{lasts: 3 * time.Hour, canceled: make(chan struct{})}
		b.SetHandler(door)
		go func() { // ends with the bubble's clock
			time.Sleep(time.Hour)
			a.Host().Links.To(record.MustServerID("b")).Close("the network broke")
		}()
		began := time.Now()
		status, body, err := a.Forward(t.Context(), record.MustServerID("b"), http.MethodPost, "/v1/x?passed=a", nil)
		if took := time.Since(began); err != nil || status != http.StatusOK || string(body) != "POST /v1/x?passed=a" || took < door.lasts {
			t.Errorf("after %v: %d %q, %v", took, status, body, err)
		}
		for _, patience := range []time.Duration{time.Second, time.Hour} {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			if _, _, err := a.Forward(ctx, record.MustServerID("b"), http.MethodGet, "/v1/x", nil); err == nil {
				t.Errorf("an answer came within %v", patience)
			}
			cancel()
			began := time.Now()
			<-door.canceled
			if took := time.Since(began); took > time.Second {
				t.Errorf("after %v the command continued for %v more", patience, took)
			}
			door.canceled = make(chan struct{})
		}
		// The asking server is gone, and dismisses nothing.
		go func() { _, _, _ = a.Forward(t.Context(), record.MustServerID("b"), http.MethodGet, "/v1/x", nil) }()
		time.Sleep(time.Hour)
		c.Kill(0)
		began = time.Now()
		<-door.canceled
		if took := time.Since(began); took > 2*time.Minute {
			t.Errorf("the command continued for %v after the end of the server that asked", took)
		}
	})
}

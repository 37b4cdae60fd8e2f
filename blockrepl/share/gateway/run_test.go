package gateway

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// stuckHost is a host whose first clean-up fails after a minute. It is also that host's server, which does not answer.
type stuckHost struct {
	Host
	cleanUps, requests atomic.Int64
}

func (h *stuckHost) CleanUp(ctx context.Context) error {
	if h.cleanUps.Add(1) > 1 {
		return nil
	}
	clock.Sleep(ctx, time.Minute)
	return errors.New("the kernel has not let go")
}

func (h *stuckHost) RoundTrip(*http.Request) (*http.Response, error) {
	h.requests.Add(1)
	return nil, errors.New("no server")
}

func TestGatewayReportsWhileItsCleanUpHangsAndRepeatsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := &stuckHost{}
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() {
			ended <- Run(ctx, Options{Host: host, Client: client.NewWithTransport(client.DefaultAddr, host)})
		}()
		time.Sleep(cleanUpWait + time.Second)
		if host.requests.Load() == 0 {
			t.Error("the gateway does not report")
		}
		time.Sleep(2 * time.Minute)
		if got := host.cleanUps.Load(); got != 2 {
			t.Errorf("got %d clean-ups, want 2", got)
		}
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

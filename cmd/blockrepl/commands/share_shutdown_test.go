package commands

import (
	"context"
	"log/slog"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

func TestGatewayOutlastsLocalClientsOnlyAtAShutdown(t *testing.T) {
	for _, tt := range []struct {
		shutdown           bool
		connectedFor, want time.Duration
	}{{false, time.Hour, 0}, {true, 0, 0}, {true, 3 * time.Second, 3 * time.Second}, {true, time.Hour, localClientsWait}} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ctx, signal := context.WithCancel(t.Context())
			later, stop := outlastLocalClients(ctx, slog.New(slog.DiscardHandler),
				func() bool { return time.Since(began) < tt.connectedFor }, func(context.Context) bool { return tt.shutdown })
			defer stop()
			signal()
			<-later.Done()
			if got := time.Since(began); got != tt.want {
				t.Errorf("%+v: the gateway stops after %v", tt, got)
			}
		})
	}
}

func TestGatewaysUnitAllowsForItsWholeStop(t *testing.T) {
	seconds := regexp.MustCompile(`TimeoutStopSec=(\d+)`).FindStringSubmatch(readDoc(t, "deploy/systemd/blockrepl-shares.service"))[1]
	if limit, _ := time.ParseDuration(seconds + "s"); limit <= localClientsWait+gateway.StopTimeout {
		t.Errorf("systemd would kill the gateway after %v", limit)
	}
}

package main

import (
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// failingAPI is an API server that answers with an error from some time on.
type failingAPI struct {
	from time.Time
	code int
}

func (f failingAPI) RoundTrip(*http.Request) (*http.Response, error) {
	if time.Now().Before(f.from) {
		f.code = http.StatusOK
	}
	return &http.Response{StatusCode: f.code, Body: io.NopCloser(strings.NewReader(`{"addressType": "IPv4"}`))}, nil
}

type workingHolding struct {
	gateway.Holding
	clients int
}

func (workingHolding) Check() error { return nil }
func (h workingHolding) Connections() ([]gateway.Connection, error) {
	return make([]gateway.Connection, h.clients), nil
}

// Bug: a node that could not reach the API server kept the share, which counted as served while all pods waited.
func TestGatewayGivesUpAShareWhoseServiceLeadsElsewhere(t *testing.T) {
	for _, c := range []struct {
		name          string
		after         time.Duration
		code, clients int
		fails         bool
	}{
		{"the API server is away", 0, http.StatusServiceUnavailable, 0, true},
		{"the Service leads here already", 0, http.StatusServiceUnavailable, 1, false},
		{"the API server fails after the takeover", time.Second, http.StatusServiceUnavailable, 0, false},
		{"the Service does not exist yet", 0, http.StatusNotFound, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			api := &kubeapi.Client{TokenFile: os.DevNull, HTTP: &http.Client{Transport: failingAPI{time.Now().Add(c.after), c.code}}}
			g := &nodeGateway{api: api, log: slog.New(slog.DiscardHandler), addresses: []netip.Addr{netip.MustParseAddr("127.0.0.2")}}
			var share gateway.Share
			share.Serial = strings.Repeat("0f", 16)
			h := gatewayHolding{workingHolding{clients: c.clients}, g.startEndpoint(share)}
			defer h.endpoint.stop()
			h.endpoint.setLease(time.Now().Add(time.Hour))
			time.Sleep(endpointPatience - time.Second)
			check(t, h.Check())
			time.Sleep(endpointEvery + endpointPatience)
			if err := h.Check(); (err != nil) != c.fails {
				t.Errorf("%s: got %v", c.name, err)
			}
		})
	}
}

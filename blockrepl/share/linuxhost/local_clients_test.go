package linuxhost

import (
	"net/netip"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

type entranceWithClient struct {
	entrance
	client string
}

func (e entranceWithClient) Connections() ([]gateway.Connection, error) {
	return []gateway.Connection{{Client: netip.MustParseAddrPort(e.client)}}, nil
}

func TestOnlyAConnectionFromThisHostIsALocalClient(t *testing.T) {
	for client, want := range map[string]bool{"127.0.0.1:700": true, "203.0.113.77:700": false} {
		h := &Host{holdings: map[string]*holding{"not exported": {}, "served": {entrance: entranceWithClient{client: client}}}}
		if got := h.HasLocalClients(); got != want {
			t.Errorf("%s: got %v, want %v", client, got, want)
		}
	}
}

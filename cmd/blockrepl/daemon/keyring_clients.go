package daemon

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/cert"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: each export that is opened over TLS. Does: remembers which keys the server had then. Goes to: the
// status, which names the clients that a change of the CA has left behind.

// tlsClients holds the connected clients. The zero value is ready.
type tlsClients struct {
	mu  sync.Mutex
	met map[*nbd.Client]*cert.Keys // bounded by limits.connections
}

// track remembers a client until ctx ends.
func (t *tlsClients) track(ctx context.Context, c *nbd.Client, met *cert.Keys) {
	if !c.TLS || met == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.met == nil {
		t.met = map[*nbd.Client]*cert.Keys{}
	}
	t.met[c] = met
	context.AfterFunc(ctx, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.met, c)
	})
}

// leftBehind names the clients that may fail to reconnect to a server with the keys now.
func (t *tlsClients) leftBehind(now *cert.Keys) (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for c, met := range t.met {
		if now.LeftBehind(met, c.TLSCert) {
			names = append(names, cmp.Or(c.TLSName, c.Addr))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

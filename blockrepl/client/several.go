package client

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// connectWait is how long one of several servers has to accept a connection, before the next one is tried.
const connectWait = 5 * time.Second

// FirstOf returns a Client that connects to the first of several servers of one cluster that accepts a connection. It
// stays with that server for as long as it can connect. It never repeats a request that it has sent. Errors name the
// first server.
//
// Each of the clients must come from New or NewRemote, or have an *http.Transport with a DialContext.
func FirstOf(first *Client, others ...*Client) *Client {
	if len(others) == 0 {
		return first
	}
	all := append([]*Client{first}, others...)
	var current atomic.Int64
	dial := func(ctx context.Context, network, host string) (net.Conn, error) {
		failures := make([]error, len(all))
		start := int(current.Load())
		for i := range all {
			at := (start + i) % len(all)
			soon, cancel := context.WithTimeout(ctx, connectWait)
			conn, err := all[at].http.Transport.(*http.Transport).DialContext(soon, network, host)
			cancel()
			if err == nil {
				current.Store(int64(at))
				return conn, nil
			}
			failures[at] = err
		}
		return nil, cmp.Or(ctx.Err(), failures[0])
	}
	return &Client{addr: first.addr, remote: first.remote, http: &http.Client{Transport: &http.Transport{DialContext: dial}}}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// adminDefault lists the admin addresses that the driver tries by default: the socket that `blockrepl setup`
// configures, and then the address of a server whose configuration sets none.
const adminDefault = "unix:/run/blockrepl/admin.sock," + string(client.DefaultAddr)

// parseAddrs reads addresses that are separated by commas.
func parseAddrs(text string) (addrs []client.Addr, err error) {
	for word := range strings.SplitSeq(text, ",") {
		word = strings.TrimSpace(word) // not parse.List, because a socket's path may contain spaces
		addrs, err = append(addrs, client.Addr(word)), errors.Join(err, client.Addr(word).Check())
	}
	return addrs, err
}

// newAdmin returns an admin client that dials the first of addrs that accepts a connection. Once an address has
// accepted one, the addresses after it are never tried again, because a server of another cluster might answer there
// while the host's server is down, and would report all volumes as deleted.
func newAdmin(addrs []client.Addr) *client.Client {
	accepted := make([]atomic.Bool, len(addrs))
	dial := func(ctx context.Context, _, _ string) (c net.Conn, err error) {
		for i, addr := range addrs {
			if c, err = new(net.Dialer).DialContext(ctx, addr.Network(), addr.Target()); err == nil {
				accepted[i].Store(true)
			}
			if accepted[i].Load() {
				break
			}
		}
		return c, err
	}
	var names []string
	for _, addr := range addrs {
		names = append(names, string(addr))
	}
	return client.NewWithTransport(client.Addr(strings.Join(names, " or ")), &http.Transport{DialContext: dial})
}

// ping returns an error unless the host's server answers.
func (c cluster) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pingWait)
	defer cancel()
	body, err := c.admin.Get(ctx, "/healthz")
	if err != nil {
		return fmt.Errorf("the server on this node does not answer (%w); read the log of this node's pod blockrepl-server or, "+
			"if the server is from a package, start it there: systemctl start blockrepl", err)
	}
	return body.Close()
}

// probes returns the HTTP server for kubelet's liveness and readiness probes. The Helm chart points the probes of the
// controller's sidecars at /readyz, so that the sidecars give up their leadership while the host's server is down.
func (c cluster) probes(log *slog.Logger) *http.Server {
	var down atomic.Bool
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		switch err := c.ping(r.Context()); {
		case err != nil:
			if !down.Swap(true) {
				log.Warn("not ready", "err", err)
			}
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		case down.Swap(false):
			log.Info("ready again")
		}
	})
	return &http.Server{Handler: mux, ReadHeaderTimeout: pingWait, IdleTimeout: pingWait}
}

package linuxhost

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

const (
	relayClientsMax  = 1024      // connections to one share; one more is reset
	relayBufferBytes = 128 << 10 // for each direction of a connection
	relayDialWait    = 5 * time.Second
	acceptPause      = 100 * time.Millisecond // after an error, such as a lack of descriptors
	// relaySilenceMax is how long connections outlast the lease. An NFS client waits for ever on a connection that works,
	// and only a new connection leads it to the next gateway.
	relaySilenceMax = time.Second
	refusalLogEvery = time.Minute
)

// relay is the entrance of a share that has a port in place of an address. It listens in the host's network, and passes
// the connections of allowed clients on to the share's server. Without a lease it passes no byte on, and soon resets
// the connections. It copies the bytes itself, because a splice in the kernel could not be stopped when the lease ends.
//
// The share's server sees only the relay, so it cannot tell whether a client's port is a privileged one.
type relay struct {
	listener *net.TCPListener
	server   export.Listener
	log      *slog.Logger
	ctx      context.Context // ends with DestroyConnections
	cancel   context.CancelFunc
	running  sync.WaitGroup

	mu            sync.Mutex
	until         time.Time     // the end of the lease
	renewed       chan struct{} // closed and replaced by Renew
	guests        guests
	clients       map[netip.AddrPort]*relayClient
	refusalLogged time.Time
}

// relayClient is one connection to a relay.
type relayClient struct {
	reset    context.CancelFunc
	admitted bool   // by its address, or as a node
	node     string // the name that it has proved, or ""
	evicted  bool   // it was reset to make room for another connection
}

// startRelay listens at an address and port. An invalid address means all addresses.
func startRelay(at netip.AddrPort, server export.Listener, g guests, silenceMax time.Duration, log *slog.Logger) (*relay, error) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: at.Addr().AsSlice(), Port: int(at.Port())})
	if err != nil {
		return nil, fmt.Errorf("open the share's port %d: %w", at.Port(), err)
	}
	r := &relay{listener: listener, server: server, log: log, guests: g, until: time.Now(), renewed: make(chan struct{}), clients: map[netip.AddrPort]*relayClient{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.running.Go(r.runAccept)
	r.running.Go(func() { r.runExpiry(silenceMax) })
	return r, nil
}

// runExpiry resets the connections while the lease has been over for silenceMax.
func (r *relay) runExpiry(silenceMax time.Duration) {
	for clock.Sleep(r.ctx, silenceMax/2) {
		r.mu.Lock()
		if time.Since(r.until) >= silenceMax {
			for _, c := range r.clients {
				c.reset()
			}
		}
		r.mu.Unlock()
	}
}

func (r *relay) runAccept() {
	for {
		conn, err := r.listener.AcceptTCP()
		if err != nil {
			if !clock.Sleep(r.ctx, acceptPause) {
				return
			}
			continue
		}
		peer := conn.RemoteAddr().(*net.TCPAddr).AddrPort()
		peer = netip.AddrPortFrom(peer.Addr().Unmap().WithZone(""), peer.Port())
		ctx, admitted := r.admit(peer)
		if !admitted {
			reset(conn)
			continue
		}
		r.running.Go(func() {
			defer r.dismiss(peer)
			if first, err := r.identify(ctx, peer, conn); err == nil {
				r.serve(ctx, conn, first)
			}
		})
	}
}

// admit registers a client unless it must be refused. The context ends when its connection must be reset.
func (r *relay) admit(peer netip.AddrPort) (context.Context, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	evicted := len(r.clients) >= relayClientsMax && r.evictUnprovenLocked()
	reason := ""
	switch {
	case !r.guests.hasAddress(peer.Addr()) && r.guests.key == "":
		reason = "its address is not allowed"
	case len(r.clients) >= relayClientsMax && !evicted:
		reason = "the share has too many connections"
	case r.clients[peer] != nil: // an NFS client uses its port again; it retries once the earlier connection has gone
		r.clients[peer].reset()
		return nil, false
	default:
		ctx, cancel := context.WithCancel(r.ctx)
		r.clients[peer] = &relayClient{reset: cancel, admitted: r.guests.hasAddress(peer.Addr())}
		return ctx, true
	}
	r.logRefusalLocked(peer, reason)
	return nil, false
}

// evictUnprovenLocked resets one connection that has not proved a node's name yet, and reports whether there was one.
// Otherwise any pod could keep the nodes out, by opening connections and sending nothing.
func (r *relay) evictUnprovenLocked() bool {
	for _, c := range r.clients {
		if !c.admitted && !c.evicted {
			c.evicted = true
			c.reset()
			return true
		}
	}
	return false
}

func (r *relay) logRefusalLocked(peer netip.AddrPort, reason string) {
	if time.Since(r.refusalLogged) >= refusalLogEvery {
		r.refusalLogged = time.Now()
		r.log.Warn("client refused", "client", peer, "reason", reason)
	}
}

// identify returns nil if the client's address is allowed, or once the client has proved that it is an allowed node. first
// is what identify has read of the client's first call. After an error the connection is closed.
func (r *relay) identify(ctx context.Context, peer netip.AddrPort, conn *net.TCPConn) (first []byte, err error) {
	r.mu.Lock()
	c := r.clients[peer]
	admitted := c.admitted
	key := r.guests.key
	r.mu.Unlock()
	if admitted {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, proofWait)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { reset(conn) })
	defer stop()
	node, first, err := readProof(conn, key)

	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err != nil:
		conn.Close() // without a reset, so that a refusal arrives
	case !slices.Contains(r.guests.nodes, node):
		// The node gets no refusal, which its programs would see as an error, because this gateway's list may be outdated.
		reset(conn)
		err = fmt.Errorf("node %s is not allowed", node)
	default:
		c.admitted = true
		c.node = node
		return first, nil
	}
	if !errors.Is(err, io.EOF) { // a probe of the port sends nothing
		r.logRefusalLocked(peer, err.Error())
	}
	return nil, err
}

func (r *relay) dismiss(peer netip.AddrPort) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.clients[peer].reset()
	delete(r.clients, peer)
}

// serve copies in both directions until the server has closed the connection, either side fails, or ctx ends.
// first is what was read from the client already.
func (r *relay) serve(ctx context.Context, client *net.TCPConn, first []byte) {
	server, err := r.dialServer(ctx)
	if err != nil {
		reset(client)
		return
	}
	defer server.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	abort := func() {
		reset(client)
		reset(server)
	}
	stop := context.AfterFunc(ctx, abort)
	var requests sync.WaitGroup
	requests.Go(func() {
		if r.pass(ctx, server, io.MultiReader(bytes.NewReader(first), client)) != nil || server.CloseWrite() != nil {
			cancel()
		}
	})
	if r.pass(ctx, client, server) == nil && stop() {
		client.Close() // without a reset, so that the last replies arrive
		server.Close()
	}
	cancel()
	requests.Wait()
}

func (r *relay) dialServer(ctx context.Context) (*net.TCPConn, error) {
	if err := r.awaitLease(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, relayDialWait)
	defer cancel()
	return address.Dial(ctx, r.server.Namespace, r.server.Address)
}

// pass copies until the end of from, for which it returns nil. That end waits for a lease too.
func (r *relay) pass(ctx context.Context, to io.Writer, from io.Reader) error {
	buffer := make([]byte, relayBufferBytes)
	for {
		n, readErr := from.Read(buffer)
		if err := r.awaitLease(ctx); err != nil {
			return err
		}
		if errors.Is(readErr, io.EOF) {
			return nil
		} else if readErr != nil {
			return readErr
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			return err
		}
	}
}

func (r *relay) awaitLease(ctx context.Context) error {
	for ctx.Err() == nil {
		r.mu.Lock()
		leased := time.Now().Before(r.until)
		renewed := r.renewed
		r.mu.Unlock()
		if leased {
			return nil
		}
		select {
		case <-renewed:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// reset ends a connection, and discards what it has not sent.
func reset(conn *net.TCPConn) {
	_ = conn.SetLinger(0) // it fails only if the connection is closed already
	conn.Close()
}

// setGuests resets the connections of the clients that are not among the new guests.
func (r *relay) setGuests(g guests) {
	r.mu.Lock()
	defer r.mu.Unlock()
	keyChanged := g.key != r.guests.key
	r.guests = g
	for peer, c := range r.clients {
		mayBeNode := !keyChanged && (!c.admitted || slices.Contains(g.nodes, c.node))
		if !g.hasAddress(peer.Addr()) && !mayBeNode {
			c.reset()
		}
	}
}

// Renew ignores the earlier connections, because they led to another host's address.
func (r *relay) Renew(lease time.Duration, _ []gateway.Connection) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.until = time.Now().Add(lease)
	close(r.renewed)
	r.renewed = make(chan struct{})
	return nil
}

func (r *relay) Silence() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); r.until.After(now) {
		r.until = now
	}
	return nil
}

func (r *relay) Connections() ([]gateway.Connection, error) {
	port := uint16(r.listener.Addr().(*net.TCPAddr).Port)
	r.mu.Lock()
	defer r.mu.Unlock()
	var connections []gateway.Connection
	for peer, c := range r.clients {
		if c.admitted {
			connections = append(connections, gateway.Connection{Client: peer, Port: port})
		}
	}
	slices.SortFunc(connections, func(a, b gateway.Connection) int { return a.Client.Compare(b.Client) })
	return connections, nil
}

// DestroyConnections closes the port, and resets the connections. Here the clients should notice, because only a new
// connection leads them to the next gateway.
func (r *relay) DestroyConnections() error {
	r.cancel()
	r.listener.Close()
	r.running.Wait()
	return nil
}

func (r *relay) Close() error { return r.DestroyConnections() }

// Package trust enforces rule N7 of package core/directory on one server: a revoked certificate, and that of a retired
// or replaced server, opens nothing, and what it has opened is closed.
//
// Whoever accepts a certificate calls [Guard.Check], or [Guard.Admit] if it can wait, and then [Guard.Track] for as
// long as the connection lasts. Both look at the certificate of the established connection, so a resumed TLS session
// is treated like a new one.
//
//	guard.go     the check, and the open connections
//	announce.go  publishes which certificate a server uses
//	clocks.go    compares the servers' clocks, and provides the cluster's time
//	issued.go    agrees on the time of a revocation
//	door.go      limited doors
//	vouch.go     asks other peers about a peer's certificate
//	holders.go   the list of who has which certificate
//	revoke.go    the commands: revoke, list, and the replacement of a server
package trust

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/serial"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// startWait is how long after its start a server holds a certificate's request while it waits for a majority.
	startWait = 5 * time.Second
	startPoll = 20 * time.Millisecond
)

// Directory is the part of the cluster's directory that a Guard uses.
type Directory interface {
	Metadata() *directory.Metadata
	Watch(wake func())
	Merged() bool
	Informed() bool
	Voters() []record.ServerID
	Put(...directory.Entry) error
	Commit(ctx context.Context, force bool, entries ...directory.Entry) error
	Refresh(ctx context.Context, keys []directory.Key, names ...string) error
	CatchUp(ctx context.Context, force bool) error
}

// Options configures a Guard.
type Options struct {
	ClockOptions // New overwrites these with the options of Clocks
	Clocks       *Clocks
	Incarnation  record.Incarnation
	Directory    Directory
	Logger       *slog.Logger
	PeerTimeout  time.Duration
	// FirstUse is told when a holder uses a certificate that the cluster has not listed yet. It must not block.
	FirstUse func(c client.IssuedCertificate, from string)
}

// Guard decides which certificates a server accepts. It is safe for concurrent use.
type Guard struct {
	opt     Options
	began   time.Duration
	job     *jobs.Job
	swept   uint64      // Metadata.TrustChanges at the last sweep; owned by job
	pending atomic.Bool // this server's certificate may need to be announced

	announcing sync.Mutex // keeps announcements in order

	verify    atomic.Pointer[func(*x509.Certificate) error] // see VerifyWith
	listing   sync.Mutex                                    // makes concurrent first uses of a certificate count as one, and guards listFails
	listFails bool                                          // the last first use could not be listed, and the log says so

	mu   sync.Mutex           // guards the fields below; no callbacks under it
	open map[*connection]bool // bounded by the limits of links, tunnels, clients and commands
	own  *own                 // this server's certificate; nil once it is announced

	verdicts map[record.ServerID]verdict // what other peers said about each peer's certificate; see Vouch
}

type connection struct {
	directory.Certificate
	abort func(error)
}

// New returns a Guard. The Guard closes no connection and announces no certificate until the job runner starts.
func New(o Options) *Guard {
	o.ClockOptions = o.Clocks.opt
	g := &Guard{opt: o, began: o.Clock(), open: map[*connection]bool{}, verdicts: map[record.ServerID]verdict{}}
	g.job = o.Jobs.Add(jobs.Kind{Name: "enforce revocations", Routine: true}, g.enforce)
	refusesRoute.Serve(o.Relay, func(_ context.Context, c directory.Certificate) (bool, error) {
		return refusal(o.Directory.Metadata(), c) != nil, nil
	})
	g.job.Wake()
	o.Directory.Watch(g.job.Wake)
	return g
}

// RefusedError means that the cluster no longer accepts a certificate.
type RefusedError struct {
	Role, Name string
	Why        string   // such as "is revoked"
	former     bool     // the holder was retired or replaced; a new certificate would displace its successor
	limited    bool     // the holder is a limited door, which must not get a server's certificate
	projects   []string // the projects to which the certificate is limited
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("the certificate of %s %s %s", e.Role, e.Name, e.Why)
}

// Next returns advice on how the holder of the refused certificate can get access again.
func (e *RefusedError) Next() string {
	if e.limited && len(e.projects) > 0 {
		return "to let the door (proxy) back in, invite it again with --project"
	}
	if e.limited {
		return "to let the door (proxy) back in, invite it again with --volumes"
	}
	if e.former {
		return fmt.Sprintf("that machine has left the cluster: stop it; to use it again, type `blockrepl server invite` with a new id in place of %s", e.Name)
	}
	if e.Role == client.HolderServer {
		return fmt.Sprintf("to let the server back in, make a new certificate with `%v`, install it and reload; or invite a new machine as %s", finding.Run("cert create", "--for-server", e.Name+"=HOST"), e.Name)
	}
	return fmt.Sprintf("make a new one with `%s`", client.Holder{Role: e.Role, Name: e.Name}.CreateCommand(e.projects))
}

// describe returns the role, name, serial number and time of issue of a certificate. A certificate that names no holder
// counts as a client's, under the name that NBD uses: its common name, or else its first DNS name.
func describe(c *x509.Certificate) directory.Certificate {
	h := client.HolderOf(c)
	if h.Role == doorRole {
		h.Role = directory.ServerRole
	} else if h.Role == "" {
		h.Role = client.HolderClient
		h.Name = c.Subject.CommonName
		if h.Name == "" && len(c.DNSNames) > 0 {
			h.Name = c.DNSNames[0]
		}
	}
	return directory.Certificate{Role: h.Role, Name: h.Name, Serial: c.SerialNumber.Text(16), Issued: serial.Issued(c).UTC()}
}

// refusal returns a *RefusedError if the directory t refuses the certificate c, and otherwise nil.
func refusal(t *directory.Metadata, c directory.Certificate) error {
	why := "is revoked"
	former := true
	switch r := t.Revokes(c); {
	case t.Retires(c):
		why = "is void, because the server is retired"
	case r == nil:
		return nil
	case r.Replaced:
		why = "is void, because another machine has replaced the server"
	default:
		former = false
	}
	return &RefusedError{Role: c.Role, Name: c.Name, Why: why, former: former}
}

// Check returns a *RefusedError if this server's copy of the directory refuses c. A nil certificate passes.
func (g *Guard) Check(c *x509.Certificate) error {
	if c == nil {
		return nil
	}
	err := refusal(g.opt.Directory.Metadata(), describe(c))
	if e, refused := errors.AsType[*RefusedError](err); refused {
		e.limited = client.HolderOf(c).Role == doorRole
		e.projects = client.ProjectsOf(c)
	}
	return err
}

// ProjectsOf is like client.ProjectsOf, but a project that was removed does not stand for a later one of its name.
// A nil certificate, such as that of a server that asks to join, has no projects.
func (g *Guard) ProjectsOf(c *x509.Certificate) []string {
	if c == nil {
		return nil
	}
	return g.opt.Directory.Metadata().CertifiedProjects(client.ProjectsOf(c), serial.Issued(c))
}

// ErrUninformed means that a server cannot know whether a certificate was revoked while the server was down.
var ErrUninformed = finding.Errorf("this server has reached no majority of the servers since it started, so it cannot know which certificates are revoked; "+
	"start the other servers; or, for each that is gone for good, type on this server's host: %v", finding.Run("server retire", "ID", "--no-majority"))

// Admit is like Check, but a server that may have missed a revocation first asks a majority. Without one it returns
// ErrUninformed, except for a server's certificate, whose renewal may be what the majority waits for.
func (g *Guard) Admit(ctx context.Context, c *x509.Certificate) error {
	if c == nil || g.opt.Directory.Informed() {
		return g.Check(c)
	}
	keys := append(describe(c).Keys(), describe(c).IssuanceKey()) // the last one, so that a use does not look like the first
	unsure := func() bool { return g.Check(c) == nil && g.opt.Directory.Refresh(ctx, keys) != nil }
	for unsure() {
		if g.opt.Clock() < g.began+startWait && clock.Sleep(ctx, startPoll) {
			continue
		}
		if err := g.Check(c); err != nil || client.HolderOf(c).Role == client.HolderServer {
			return err
		}
		return ErrUninformed
	}
	return g.Check(c)
}

// Confirm is like Check, but first asks a majority for revocations. It fails if too few answer, unless force is set.
func (g *Guard) Confirm(ctx context.Context, c *x509.Certificate, force bool) error {
	unsure := g.opt.Directory.Refresh(ctx, describe(c).Keys())
	if err := g.Check(c); err != nil || force {
		return err
	}
	return unsure
}

// Track watches an open connection that uses the certificate c. It calls abort once when c becomes refused, which may
// be at once. Calling done ends the watch. abort must not block.
func (g *Guard) Track(c *x509.Certificate, abort func(error)) (done func()) {
	if c == nil {
		return func() {}
	}
	conn := &connection{describe(c), abort}
	g.mu.Lock()
	err := refusal(g.opt.Directory.Metadata(), conn.Certificate) // under the lock, or a sweep could miss conn
	if err == nil {
		g.open[conn] = true
	}
	g.mu.Unlock()
	if err != nil {
		abort(err)
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.open, conn)
	}
}

// sweep closes the open connections whose certificates the directory now refuses.
func (g *Guard) sweep() {
	refused := map[*connection]error{}
	g.mu.Lock()
	t := g.opt.Directory.Metadata()
	for conn := range g.open {
		if err := refusal(t, conn.Certificate); err != nil {
			refused[conn] = err
			delete(g.open, conn)
		}
	}
	g.mu.Unlock()
	for conn, err := range refused {
		conn.abort(err)
	}
}

// enforce closes the connections that the directory now refuses, and announces this server's certificate.
func (g *Guard) enforce(context.Context) error {
	if n := g.opt.Directory.Metadata().TrustChanges(); n != g.swept {
		g.swept = n
		g.sweep()
	}
	if g.opt.Directory.Merged() && g.pending.Swap(false) { // before the merge, the directory may lack the credential to replace
		g.announce()
	}
	return nil
}

package limited

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a limited door's (proxy's) connection to the peer address, after TLS has verified that the cluster's CA
// signed the certificate. Does: answers about the volumes that the certificate allows. Goes to: the door, or tunnel.go.

const (
	// questionsMax bounds the questions of one door that a server works on at a time. Further questions wait.
	questionsMax = 4
	// missedMax is how many of its periodic hellos a door may miss before the server no longer lists the door.
	missedMax = 4
)

// Server is the server on which a Host runs.
type Server interface {
	// Admits returns an error if a certificate that TLS has verified is no longer accepted, as after its revocation.
	Admits(c *x509.Certificate) error
	// Await is like Admits, but a server that has just started first asks its peers for their revocations, and fails
	// if too few answer.
	Await(ctx context.Context, c *x509.Certificate) error
	Distrusted() Distrusted
	// NoteUse lists the certificate, as DER, that a client has shown to a door. It verifies the certificate, because the
	// door is not trusted.
	NoteUse(der []byte, at record.ServerID) error
	// IsCutOff reports whether this server lacks links to a majority of the cluster. It does not block.
	IsCutOff() bool
	// ProjectOf returns the project to which a volume of that name belongs now, or "". It does not block.
	ProjectOf(name string) string
	// ProjectsOf returns the projects that a certificate opens now. It does not block.
	ProjectsOf(c *x509.Certificate) []string
	// Projects returns the cluster's projects. It does not block.
	Projects() []directory.Project
	// TeamOf returns the project against whose share a connection to that volume counts, or "". It does not block.
	TeamOf(name string) string
	// MoveDoor records the address at which a door accepts the renewal of its certificate, and reports whether the
	// address is new. It does not block.
	MoveDoor(id record.ServerID, addr client.Addr) bool
	// Servers returns the cluster's servers, this one included.
	Servers() Addresses
	// Names returns the names that a volume has in this server's copy and in the cluster's directory. It does not
	// block.
	Names(id record.VolumeID) []string
	// AgreedName fetches the projects and a volume's name from a majority of the cluster, and returns that name. It
	// returns "" if too few servers answer, or if a rename may still be reverted.
	AgreedName(ctx context.Context, id record.VolumeID) string
	// Find asks the cluster for a volume, by id unless that is zero, and also returns its present name.
	Find(ctx context.Context, name string, id record.VolumeID) (string, door.Layout, error)
	Gone(ctx context.Context, name string, id record.VolumeID) bool
	Exports(ctx context.Context) []string
	PollStatus(ctx context.Context, detail string) client.ClusterStatus
	// Serve serves a door's tunnel from this server's copies of volumes. It wraps its door.Backend with restrict.
	Serve(ctx context.Context, conn net.Conn, from record.ServerID, restrict func(door.Backend) door.Backend)
}

// Host serves limited doors. It is safe for concurrent use.
type Host struct {
	Server   Server
	Cluster  string
	ConnsMax int // bounds the connections of one door; further ones are closed
	Logger   *slog.Logger

	mu    sync.Mutex // never held while blocking
	doors map[record.ServerID]*doorState
}

// doorState is the state of one limited door that has connected since this server started. There is at most one
// for each certificate that the CA has signed.
type doorState struct {
	slots    chan struct{} // a semaphore with one token per question in progress
	restarts *restarts
	teams    fair.Pool // the tunnels that have opened a volume or a backup

	// Host.mu guards conns and the fields after it.
	conns   int
	cert    *x509.Certificate // the certificate of the door's last hello; nil before the first
	hello   question
	helloAt time.Time
	moved   time.Time // when the door's address last changed
}

// Serve serves a connection of cert.DoorProtocol until it or ctx ends, and closes it.
func (h *Host) Serve(ctx context.Context, t *tls.Conn) {
	conn := abruptConn{t}
	leaf := t.ConnectionState().PeerCertificates[0]
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	holder := client.HolderOf(leaf)
	limit, limited := cert.LimitOf(leaf)
	id, err := record.ParseServerID(holder.Name)
	if err != nil || !limited || holder.Cluster != h.Cluster {
		return
	}
	v := h.enter(id)
	if v == nil {
		return
	}
	defer h.leave(v)
	var q question
	if conn.SetDeadline(time.Now().Add(askWait)) != nil || receive(conn, &q, questionMax) != nil {
		return
	}
	// A server that may have missed revocations answers nothing. If the door is refused, tunnel and answer explain that.
	if h.Server.Await(ctx, leaf) != nil && h.Server.Admits(leaf) == nil {
		return
	}
	g := &guard{server: h.Server, door: id, cert: leaf, limit: limit, restarts: v.restarts, teams: &v.teams, connsMax: h.ConnsMax}
	// A door that is too old still gets the answer to its hello, because that tells it whom to refuse.
	if err := h.checkRelease(id, v); err != nil && q.Ask != askServers {
		if q.Ask != askTunnel {
			_ = send(conn, answer{Refused: err.Error()}) // if this fails, the door asks another server
		}
		return
	}
	if q.Ask == askTunnel {
		h.tunnel(ctx, conn, g)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	if clock.Take(ctx, v.slots) != nil {
		return
	}
	defer func() { <-v.slots }()
	a := h.answer(ctx, g, &q)
	if q.Ask == askServers && a.Refused == "" {
		h.onHello(v, leaf, &q)
		h.follow(id, v, q.Addr)
	}
	_ = send(conn, a) // if this fails, the door asks another server
}

// checkRelease refuses a door whose last hello named a release that is too old.
func (h *Host) checkRelease(id record.ServerID, v *doorState) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !wire.IsTooOld(v.hello.Version) {
		return nil
	}
	return fmt.Errorf("door %s (blockrepl %s) is too old for these servers: upgrade it to %s or later", id, v.hello.Version, wire.PreviousRelease)
}

// enter counts a new connection of a door, and returns the door's state. It returns nil if the door already has
// ConnsMax connections.
func (h *Host) enter(id record.ServerID) *doorState {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.doors == nil {
		h.doors = map[record.ServerID]*doorState{}
	}
	v := h.doors[id]
	if v == nil {
		v = &doorState{slots: make(chan struct{}, questionsMax), restarts: newRestarts()}
		h.doors[id] = v
	}
	if v.conns >= h.ConnsMax {
		return nil
	}
	v.conns++
	return v
}

func (h *Host) leave(v *doorState) {
	h.mu.Lock()
	defer h.mu.Unlock()
	v.conns--
}

func (h *Host) answer(ctx context.Context, g *guard, q *question) (a answer) {
	if err := h.Server.Admits(g.cert); err != nil {
		return answer{Refused: err.Error(), Certain: true} // a revocation is never taken back
	}
	if (q.Volume != "" || q.Ask == askGone) && !g.allows(q.Volume) {
		return answer{Refused: g.refusal().Error()}
	}
	switch q.Ask {
	case askServers:
		a.Servers = h.Server.Servers()
		a.Distrusted = h.Server.Distrusted()
		a.CutOff = h.Server.IsCutOff()
	case askLocate:
		return h.locate(ctx, g, q)
	case askGone:
		a.Gone = h.Server.Gone(ctx, q.Volume, q.ID)
	case askExports:
		a.Exports = slices.DeleteFunc(h.Server.Exports(ctx), func(name string) bool { return !g.allows(name) })
	case askUsed:
		if err := h.Server.NoteUse(q.Certificate, g.door); err != nil {
			a.Refused = err.Error()
		}
	case askStatus:
		if len(g.limit.Projects) > 0 { // the servers then keep other projects' names out of their advice
			ctx = access.With(ctx, g.identity())
		}
		a.Status = visible(h.Server.PollStatus(ctx, q.Volume), g.allows)
	default:
		a.Failed = "the server's version does not know this question from a door (proxy); upgrade the server"
	}
	return a
}

func (h *Host) locate(ctx context.Context, g *guard, q *question) answer {
	name, layout, err := h.Server.Find(ctx, q.Volume, q.ID)
	switch {
	case err != nil:
		return answer{Failed: err.Error()}
	case !g.allows(name):
		agreed := h.Server.AgreedName(ctx, layout.ID)
		return answer{Refused: g.refusal().Error(), Certain: agreed != "" && !g.allows(agreed)}
	}
	a := answer{Layout: layout, Current: layout.Current, Servers: Addresses{}}
	all := h.Server.Servers()
	for _, id := range layout.Copies {
		a.Servers[id] = all[id]
	}
	return a
}

func (h *Host) onHello(v *doorState, c *x509.Certificate, q *question) {
	// Shorten the untrusted version string and strip it to printable ASCII, because the operator's terminal will show
	// it.
	q.Version = strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII || !unicode.IsGraphic(r) {
			return -1
		}
		return r
	}, q.Version[:min(len(q.Version), 32)])
	h.mu.Lock()
	defer h.mu.Unlock()
	v.cert = c
	v.hello = *q
	v.helloAt = time.Now()
}

// plainAddr matches an address that is safe to store, and to show on the operator's terminal.
var plainAddr = regexp.MustCompile(`^[\w.:%\[\]-]{1,260}$`)

// follow records the address that a door has announced in its hello. It accepts at most one change per helloEvery,
// because each new address is sent to all servers.
func (h *Host) follow(id record.ServerID, v *doorState, addr client.Addr) {
	if !plainAddr.MatchString(string(addr)) || addr.Check() != nil || !addr.Reachable() {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(v.moved) >= helloEvery && h.Server.MoveDoor(id, addr) {
		v.moved = time.Now()
	}
}

// Doors returns the status of the limited doors that have recently sent a hello, sorted by id.
func (h *Host) Doors() (list []client.ServerStatus) {
	servers := h.Server.Servers()
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, v := range h.doors {
		since := time.Since(v.helloAt)
		if v.cert == nil || since > missedMax*helloInterval(len(servers)) || servers[id] != nil || h.Server.Admits(v.cert) != nil {
			continue
		}
		limit, _ := cert.LimitOf(v.cert)
		c := client.CertificateStatus{Name: id.String(), Uses: []string{"peers"}, Begins: v.cert.NotBefore, Ends: v.cert.NotAfter}
		c.State = c.StateAt(time.Now())
		list = append(list, doorStatus(id.String(), v.hello.Version, v.hello.UpSeconds+int64(since.Seconds()), limit, c))
	}
	slices.SortFunc(list, func(a, b client.ServerStatus) int { return cmp.Compare(a.Server, b.Server) })
	return list
}

// guard holds the identity of the limited door (proxy) at the other end of one connection, and the volumes that its
// certificate allows.
type guard struct {
	server   Server
	door     record.ServerID
	cert     *x509.Certificate
	limit    cert.Limit
	restarts *restarts
	teams    *fair.Pool
	connsMax int
}

// refusal returns the error for a volume that the door may not open. The error does not name that volume, because a
// door that asked by id must not learn the name.
func (g *guard) refusal() error {
	return fmt.Errorf("door %s may open only %s", g.door, g.limit)
}

// identity returns the identity with which the door of a project opens volumes.
func (g *guard) identity() access.Identity {
	return access.Identity{Kind: access.Certificate, Name: g.door.String(), Role: access.Operator, Projects: g.server.ProjectsOf(g.cert)}
}

// allows reports whether the door may open a volume of that name. It looks the name's project up each time, so that the
// door follows a change of the project's patterns, and its removal.
func (g *guard) allows(name string) bool {
	if len(g.limit.Projects) == 0 {
		return g.limit.Patterns.Allows(name)
	}
	return client.ValidName(name) && access.Decide(g.identity(), access.Attach, access.Volume{Name: name, Project: g.server.ProjectOf(name)}) == nil
}

func (g *guard) checkName(name string) error {
	if !g.allows(name) {
		return g.refusal()
	}
	return nil
}

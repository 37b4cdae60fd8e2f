package limited

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: the clients of a limited door (proxy). Does: asks any server that answers, and keeps the list of
// servers current. Goes to: host.go on that server.

const (
	dialWait = 5 * time.Second
	// stagger is how long the door waits for one server's answer before it also asks the next server.
	stagger = 500 * time.Millisecond
	// inconclusiveMax is how many inconclusive answers the door collects before it stops asking further servers. One answer
	// is not enough, because a server that is cut off from the others finds no volume.
	inconclusiveMax = 3
	// serversFile is the file in the data directory that holds the learned addresses of the servers as JSON, because
	// all configured servers may be replaced in time. It is only a cache.
	serversFile = "door-servers.json"
)

// Options configures a Cluster.
type Options struct {
	Self    record.ServerID
	Addr    func() client.Addr // returns the address by which the servers reach this door
	Limit   func() cert.Limit
	TLS     func() *tls.Config            // returns the TLS configuration with which the door dials a server
	Seeds   func() Addresses              // the configured servers
	Revoke  func(directory.Revocation)    // stores a revocation at this door
	Check   func(*x509.Certificate) error // refuses a revoked certificate
	Data    string                        // the data directory
	Version string
}

// Cluster is the cluster as a limited door reaches it. It is safe for concurrent use.
type Cluster struct {
	o        Options
	started  time.Time
	helloJob *jobs.Job
	saved    []byte // the content of serversFile; only helloJob uses it

	mu      sync.Mutex // never held while blocking
	learned Addresses
	current bool            // the last hello was answered, so a configured server that is not in learned has left the cluster
	last    record.ServerID // the server that gave the last final answer; it is asked first
	// unfit holds the servers that did not answer the last hello, or said that they are cut off. They are asked last.
	unfit   map[record.ServerID]bool
	uses    map[string]bool // whether a server has been told of a client's certificate, by its DER
	usesJob *jobs.Job       // nil until Start, which may come after the first client
}

// NewCluster returns a Cluster that starts no goroutine.
func NewCluster(o Options) *Cluster {
	c := &Cluster{o: o, started: time.Now(), learned: Addresses{}, uses: map[string]bool{}}
	if text, err := os.ReadFile(filepath.Join(o.Data, serversFile)); err == nil && (json.Unmarshal(text, &c.learned) != nil || c.learned == nil) {
		c.learned = Addresses{}
	}
	return c
}

// servers returns the learned servers and the configured ones.
func (c *Cluster) servers() Addresses {
	all := c.o.Seeds()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current {
		maps.DeleteFunc(all, func(id record.ServerID, _ []string) bool { return c.learned[id] == nil })
	}
	for id, addrs := range c.learned {
		all[id] = slices.Compact(slices.Concat(addrs, all[id]))
	}
	maps.DeleteFunc(all, func(id record.ServerID, addrs []string) bool { return id == c.o.Self || len(addrs) == 0 })
	return all
}

// Start adds the job that regularly sends a hello to all servers. The servers list this door as long as its hellos
// arrive, and the door learns of new servers from their answers. A second job reports the clients' certificates.
func (c *Cluster) Start(runner *jobs.Runner) {
	c.helloJob = runner.Add(jobs.Kind{Name: "greet servers", Routine: true, Warn: "no server answers this door"}, c.learn)
	c.helloJob.Wake()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.usesJob = runner.Add(jobs.Kind{Name: "report certificates", Routine: true}, c.reportUses)
	c.usesJob.Wake()
}

func (c *Cluster) learn(ctx context.Context) error {
	named, err := c.sendHello(ctx)
	c.mu.Lock()
	c.current = err == nil
	if c.current {
		c.learned = maps.Clone(named)
	}
	c.mu.Unlock()
	c.helloJob.Pause(helloInterval(len(c.servers())))
	text, _ := json.Marshal(named) // cannot fail: the map holds only ids and strings
	if err == nil && !slices.Equal(text, c.saved) && atomicfile.Write(atomicfile.Host{}, filepath.Join(c.o.Data, serversFile), text) == nil {
		c.saved = text // after a failed write, the next hello tries again
	}
	return err
}

// sendHello sends a hello to every known server, stores the revocations in the answers, and returns the addresses of
// all servers that the answers name, except retired ones.
func (c *Cluster) sendHello(ctx context.Context) (Addresses, error) {
	ctx, cancel := context.WithTimeout(ctx, dialWait)
	defer cancel()
	q := &question{Ask: askServers, Addr: c.o.Addr(), Version: c.o.Version, UpSeconds: int64(time.Since(c.started).Seconds())}
	servers := c.servers()
	replies := make(chan reply, len(servers))
	for id := range servers {
		go func() { replies <- c.askOne(ctx, id, q) }() // ends with ctx, and is awaited below
	}
	named := Addresses{}
	failed := []reply{}
	unfit := map[record.ServerID]bool{}
	var retired []record.ServerID
	for range servers {
		r := <-replies
		if r.err != nil || r.Refused != "" {
			failed = append(failed, r)
		}
		unfit[r.from] = r.err != nil || r.CutOff
		retired = append(retired, r.Retired...)
		for _, revoked := range r.Revoked {
			c.o.Revoke(revoked)
		}
		for id, addrs := range r.Servers {
			named[id] = slices.Compact(slices.Sorted(slices.Values(append(named[id], addrs...))))
		}
	}
	c.mu.Lock()
	c.unfit = unfit
	c.mu.Unlock()
	for _, id := range retired { // a retired server may still run, and name itself in its answer
		delete(named, id)
	}
	if len(named) == 0 {
		return nil, c.unreached(failed)
	}
	return named, nil
}

// CheckTunnel implements door.Peers. It only checks that the server's address is known, because a limited door has no
// links that would show whether the server runs.
func (c *Cluster) CheckTunnel(to record.ServerID) error {
	if c.servers()[to] == nil {
		return errors.New("its address is unknown")
	}
	return nil
}

// Silent implements door.Peers. It returns a nil channel, because a limited door has no links with heartbeats; only a
// stalled request shows that a server is silent.
func (c *Cluster) Silent(record.ServerID) <-chan struct{} { return nil }

// DialTunnel implements door.Peers.
func (c *Cluster) DialTunnel(ctx context.Context, to record.ServerID) (net.Conn, error) {
	return c.dial(ctx, to, &question{Ask: askTunnel})
}

// dial connects to a server and sends q.
func (c *Cluster) dial(ctx context.Context, to record.ServerID, q *question) (net.Conn, error) {
	conn, err := c.connect(ctx, to, c.o.TLS())
	if err != nil {
		return nil, err
	}
	if err := send(conn, q); err != nil { // does not block, because q fits into the socket's buffer
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// connect opens a TLS connection to a server, for the protocol that conf names.
func (c *Cluster) connect(ctx context.Context, to record.ServerID, conf *tls.Config) (net.Conn, error) {
	err := errors.New("its address is unknown")
	addrs := c.servers()[to]
	for _, addr := range addrs {
		dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: dialWait / time.Duration(len(addrs))}, Config: conf}
		var opened net.Conn
		if opened, err = dialer.DialContext(ctx, "tcp", addr); err != nil {
			continue
		}
		conn := abruptConn{opened.(*tls.Conn)}
		switch s := conn.ConnectionState(); {
		case client.HolderOf(s.PeerCertificates[0]).Name != to.String():
			err = fmt.Errorf("another server answers at %s", addr)
		case s.NegotiatedProtocol != conf.NextProtos[0]:
			err = errors.New("the server does not offer the protocol of limited doors (proxies for some volumes only)")
		default:
			if err = c.o.Check(s.PeerCertificates[0]); err == nil {
				return conn, nil
			}
		}
		conn.Close()
	}
	return nil, err
}

type reply struct {
	answer
	from record.ServerID
	err  error
}

func (c *Cluster) askOne(ctx context.Context, to record.ServerID, q *question) reply {
	r := reply{from: to}
	conn, err := c.dial(ctx, to, q)
	r.err = err
	if err == nil {
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		r.err = receive(conn, &r.answer, answerMax)
	}
	if r.err != nil && ctx.Err() != nil {
		r.err = errors.New("no answer")
	}
	return r
}

// ask sends q to one server after another, and returns the first answer that final accepts or that is a refusal. If
// there is none among inconclusiveMax answers, it returns the first of them, preferring one that is not a failure.
func (c *Cluster) ask(ctx context.Context, q *question, final func(*answer) bool) (answer, error) {
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	untried := c.AskOrder()
	replies := make(chan reply, len(untried))
	var best *answer
	var failed []reply
	for waiting, inconclusive := 0, 0; inconclusive < inconclusiveMax && waiting+len(untried) > 0; {
		var next <-chan time.Time
		if len(untried) > 0 {
			id := untried[0]
			untried = untried[1:]
			waiting++
			next = time.After(stagger)
			all.Go(func() { replies <- c.askOne(ctx, id, q) })
		} else if best != nil {
			next = time.After(stagger)
		}
		select {
		case <-next:
			if len(untried) == 0 && best != nil { // stop waiting for the remaining servers, which hang
				return *best, nil
			}
		case r := <-replies:
			waiting--
			if r.err != nil {
				failed = append(failed, r)
				continue
			}
			if r.Refused != "" || r.Failed == "" && final(&r.answer) {
				c.mu.Lock()
				c.last = r.from
				c.mu.Unlock()
				return r.answer, nil
			}
			inconclusive++
			if best == nil || best.Failed != "" {
				best = &r.answer
			}
		}
	}
	if best == nil {
		return answer{}, c.unreached(failed)
	}
	return *best, nil
}

// AskOrder returns the servers in the order in which to ask them, beginning with the one that answered last. Unfit
// servers come at the end.
func (c *Cluster) AskOrder() []record.ServerID {
	ids := slices.Collect(maps.Keys(c.servers())) // the map's random order spreads the doors over the servers
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.Index(ids, c.last); i > 0 {
		ids[0], ids[i] = ids[i], ids[0]
	}
	fit := slices.DeleteFunc(slices.Clone(ids), func(id record.ServerID) bool { return c.unfit[id] })
	return append(fit, slices.DeleteFunc(ids, func(id record.ServerID) bool { return !c.unfit[id] })...)
}

func (c *Cluster) unreached(failed []reply) error {
	const shown = 3
	var texts []string
	for _, r := range failed {
		if r.err != nil {
			r.Refused = r.err.Error()
		}
		texts = append(texts, fmt.Sprintf("server %s: %s", r.from, r.Refused))
	}
	slices.Sort(texts)
	return fmt.Errorf("door %s reaches no server (%s)", c.o.Self, strings.Join(texts[:min(shown, len(texts))], "; "))
}

// Locate finds a volume, by id unless that is zero. Its errors are those of nbd.Exports.
func (c *Cluster) Locate(ctx context.Context, name string, id record.VolumeID) (door.Layout, error) {
	a, err := c.ask(ctx, &question{Ask: askLocate, Volume: name, ID: id}, func(a *answer) bool { return a.Current })
	switch {
	case err != nil:
		return door.Layout{}, fmt.Errorf("%w: %w", nbd.ErrUnknownExport, err)
	case a.Certain:
		return door.Layout{}, fmt.Errorf("%w: %s", door.ErrRightLost, a.Refused)
	case a.Refused != "":
		return door.Layout{}, fmt.Errorf("%w: %s", nbd.ErrNotPermitted, a.Refused)
	case a.Failed != "":
		return door.Layout{}, fmt.Errorf("%w: %s", nbd.ErrUnknownExport, a.Failed)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.Copy(c.learned, a.Servers)
	a.Layout.Current = a.Current
	return a.Layout, nil
}

// Gone reports whether a volume has ceased to exist.
func (c *Cluster) Gone(ctx context.Context, name string, id record.VolumeID) bool {
	// Without an answer, the volume does not count as gone.
	a, _ := c.ask(ctx, &question{Ask: askGone, Volume: name, ID: id}, func(a *answer) bool { return a.Gone })
	return a.Gone
}

// ClusterExports returns the volumes that this door may open.
func (c *Cluster) ClusterExports(ctx context.Context) []string {
	a, _ := c.ask(ctx, &question{Ask: askExports}, func(a *answer) bool { return len(a.Exports) > 0 }) // after an error the list is empty
	return a.Exports
}

// Status returns the status of this door's volumes and their servers. own is the status of the door itself; detail may
// name a volume.
func (c *Cluster) Status(ctx context.Context, own client.Status, detail string) (*client.ClusterStatus, error) {
	a, err := c.ask(ctx, &question{Ask: askStatus, Volume: detail}, func(a *answer) bool {
		return a.Status != nil && len(a.Status.ClusterVolumes) > 0 && !slices.ContainsFunc(a.Status.Servers, func(s client.ServerStatus) bool { return !s.Runs() })
	})
	switch {
	case err != nil:
		return nil, err
	case a.Status == nil:
		return nil, errors.New(a.Refused + a.Failed)
	}
	a.Status.Status = own
	a.Status.Servers = append(a.Status.Servers, c.OwnStatus(own.Certificates))
	a.Status.Findings = concern.Of(a.Status)
	return a.Status, nil
}

// OwnStatus returns the door's own line in the cluster's status.
func (c *Cluster) OwnStatus(certs []client.CertificateStatus) client.ServerStatus {
	return doorStatus(c.o.Self.String(), c.o.Version, int64(time.Since(c.started).Seconds()), c.o.Limit(), certs...)
}

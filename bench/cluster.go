package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// cluster is a set of blockrepl servers on loopback. The first one starts as the master.
type cluster []*server

type server struct {
	b                *bench
	id               string
	dir, config      string
	nbd, peer, admin string // ports
	cpus             string // "": all
	relay            string // if set, the delayed address for links to and from the far server
	api              *client.Client
	proc             *process // nil before the first start
}

// clusterOptions override the defaults where they are not zero.
type clusterOptions struct {
	sizeBytes, keepBytes int64
	volumes              int // named vol0, vol1, …
	onDegraded           string
	door                 *server // holds nothing, and listens on a unix socket
	pki                  string  // the directory of `blockrepl cert`, for TLS between servers
	far                  *server // is reached through relays, and is no member at first
}

// newCluster assigns directories and ports to n servers without starting them.
func (b *bench) newCluster(n int) (c cluster) {
	for p := range slices.Chunk(freePorts(3*n), 3) {
		c = append(c, &server{b: b, id: string(rune('a' + len(c))), dir: subdir(b.dir), config: subdir(b.tmp) + "/blockrepl.toml",
			nbd: p[0], peer: p[1], admin: p[2], api: client.New(client.Addr(loopback(p[2])))})
	}
	return c
}

// up configures and starts all servers, and waits until the members are healthy.
func (c cluster) up(o clusterOptions) {
	for _, s := range c {
		check(os.WriteFile(s.config, []byte(c.toml(s, o)), 0o644))
		s.start()
	}
	for _, s := range c {
		if s != o.far && s != o.door {
			s.await("healthy", healthy)
		}
	}
}

func (c cluster) toml(s *server, o clusterOptions) string {
	var b strings.Builder
	nbd := loopback(s.nbd)
	if s == o.door {
		nbd = "unix:" + s.socket()
	}
	fmt.Fprintf(&b, "cluster = \"bench\"\nid = %q\ndata = %q\nnbd = [%q]\npeers = %q\nadmin = %q\npprof = true\n",
		s.id, s.dir, nbd, loopback(s.peer), loopback(s.admin))
	if o.pki != "" {
		dir := o.pki + "/server-" + s.id
		fmt.Fprintf(&b, "[peer_tls]\ncert = %q\nkey = %q\nca = %q\n", dir+"/server-cert.pem", dir+"/server-key.pem", dir+"/ca-cert.pem")
	}
	var members []string
	for _, m := range c {
		addr := loopback(m.peer)
		if (m == o.far) != (s == o.far) {
			addr = m.relay
		}
		fmt.Fprintf(&b, "[[server]]\nid = %q\naddr = %q\n", m.id, addr)
		if m != o.far && m != o.door {
			members = append(members, fmt.Sprintf("%q", m.id))
		}
	}
	for i := range max(1, o.volumes) {
		fmt.Fprintf(&b, "[[volume]]\nname = \"vol%d\"\nsize = \"%d\"\nservers = [%s]\non_degraded = %q\nkeep = \"%d\"\n",
			i, cmp.Or(o.sizeBytes, s.b.sizeMiB<<20), strings.Join(members, ", "), cmp.Or(o.onDegraded, "suspend"), cmp.Or(o.keepBytes, 1<<30))
		if s == o.far {
			fmt.Fprintf(&b, "async = [%q]\n", s.id)
		}
	}
	return b.String()
}

// remove stops the servers and deletes their data. SIGINT stops a master without a handover.
func (c cluster) remove() {
	var wg sync.WaitGroup
	for _, s := range c {
		wg.Go(func() {
			if s.proc != nil {
				s.proc.stop(os.Interrupt)
			}
			os.RemoveAll(s.dir)
		})
	}
	wg.Wait()
}

// settle waits until every server has applied all its records.
func (c cluster) settle() {
	for _, s := range c {
		s.await("idle", func(v client.VolumeStatus) bool { return v.Applied == v.Last })
	}
}

func (s *server) start() {
	s.proc = s.b.spawn(s.id, on(s.cpus, s.b.binary, "serve", "--config", s.config)...)
}

func (s *server) socket() string { return s.config + ".sock" }

func (s *server) uri() string { return "nbd://" + loopback(s.nbd) + "/vol0" }

func (s *server) volumes() []client.VolumeStatus {
	ctx, cancel := context.WithTimeout(s.b.ctx, waitMax)
	defer cancel()
	list := must(s.api.Status(ctx)).Volumes
	if len(list) == 0 {
		check(errors.New("no volume is open"))
	}
	return list
}

// command sends a command for vol0 through a method of client.Client.
func command[Q, R any](b *bench, method func(context.Context, string, Q) (R, error), q Q) {
	ctx, cancel := context.WithTimeout(b.ctx, waitMax)
	defer cancel()
	must(method(ctx, "vol0", q))
}

// get fetches a page from the admin address. A profile takes as long as a load.
func (s *server) get(path string) []byte {
	ctx, cancel := context.WithTimeout(s.b.ctx, waitMax+time.Duration(s.b.seconds)*time.Second)
	defer cancel()
	body := must(s.api.Get(ctx, path))
	defer body.Close()
	return must(io.ReadAll(body))
}

// await waits until all volumes of the server satisfy ok.
func (s *server) await(what string, ok func(client.VolumeStatus) bool) {
	s.b.retry(s.proc, func() {
		for _, v := range s.volumes() {
			if !ok(v) {
				check(fmt.Errorf("not %s: %s is %s as %s: %s", what, v.Name, v.State, v.Role, v.Reason))
			}
		}
	})
}

// awaitPeer waits until the server's view of another one satisfies ok.
func (s *server) awaitPeer(other *server, what string, ok func(client.PeerStatus) bool) {
	s.await(what+" "+other.id, func(v client.VolumeStatus) bool {
		return slices.ContainsFunc(v.Peers, func(p client.PeerStatus) bool { return p.Server == other.id && ok(p) })
	})
}

func healthy(v client.VolumeStatus) bool { return v.State == client.StateHealthy }

var (
	readBlock  = nbdtest.Request{Cmd: 0, Length: 4096}
	writeBlock = nbdtest.Request{Cmd: 1, Length: 4096, Data: make([]byte, 4096)}
)

// probe reconnects until the server has answered one request. client.Open would add its back-off to
// the measured time.
func (s *server) probe(export string, r nbdtest.Request) {
	s.b.retry(s.proc, func() {
		conn := must(net.DialTimeout("tcp", loopback(s.nbd), time.Second))
		defer conn.Close()
		check(conn.SetDeadline(time.Now().Add(waitMax)))
		c := must(nbdtest.NewClient(conn, nbdtest.FixedNewstyle))
		check(c.Go(export))
		if reply := must(c.Do(r)); reply.Errno != 0 {
			check(fmt.Errorf("request to %s: errno %d", export, reply.Errno))
		}
	})
}

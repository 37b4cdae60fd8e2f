package main

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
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
	id, dir, config  string
	nbd, peer, admin string // addresses
	api              *client.Client
	proc             *process // nil before the first start
	killed           bool

	// A scenario may set the fields below before it calls cluster.configure.
	keys      string            // more lines for the top of the configuration
	remoteNBD string            // a second NBD address, for clients on other hosts
	routes    map[string]string // by server id, addresses to dial in place of those servers' own
	wrapper   []string          // a command prefix that runs the server, such as taskset
	program   string            // the binary to run; "" means that of the flag -binary
	guest     bool              // the server starts as a member of no volume
	async     bool              // the server may become an asynchronous copy
}

// volume is a volume of the configuration. Zero values have defaults.
type volume struct {
	name, onDegraded     string
	sizeBytes, keepBytes int64
}

func volumeName(i int) string { return fmt.Sprint("vol", i) }

func (b *bench) newServer(id, nbd, peer, admin string) *server {
	return &server{b: b, id: id, dir: subdir(b.dir), config: subdir(b.tmp) + "/blockrepl.toml",
		nbd: nbd, peer: peer, admin: admin, api: client.New(client.Addr(admin)), routes: map[string]string{}}
}

// newCluster returns n servers named a, b, c and so on, without starting them.
func (b *bench) newCluster(n int) (c cluster) {
	for addrs := range slices.Chunk(freeAddrs(3*n), 3) {
		c = append(c, b.newServer(string(rune('a'+len(c))), addrs[0], addrs[1], addrs[2]))
	}
	return c
}

func (c cluster) configure(volumes ...volume) {
	for _, s := range c {
		var t strings.Builder
		nbd := strconv.Quote(s.nbd)
		if s.remoteNBD != "" {
			nbd += ", " + strconv.Quote(s.remoteNBD)
		}
		fmt.Fprintf(&t, "cluster = \"bench\"\nid = %q\ndata = %q\nnbd = [%s]\npeers = %q\nadmin = %q\npprof = true\n%s\n",
			s.id, s.dir, nbd, s.peer, s.admin, s.keys)
		members := ""
		for _, m := range c {
			fmt.Fprintf(&t, "[[server]]\nid = %q\naddr = %q\n", m.id, cmp.Or(s.routes[m.id], m.peer))
			if !m.guest {
				members += fmt.Sprintf("%q,", m.id)
			}
		}
		for _, v := range volumes {
			fmt.Fprintf(&t, "[[volume]]\nname = %q\nsize = \"%d\"\nservers = [%s]\non_degraded = %q\nkeep = \"%d\"\n",
				cmp.Or(v.name, "vol0"), cmp.Or(v.sizeBytes, sizeBytes()), members, cmp.Or(v.onDegraded, "suspend"), cmp.Or(v.keepBytes, 1<<30))
			if s.async {
				fmt.Fprintf(&t, "async = [%q]\n", s.id)
			}
		}
		check(os.WriteFile(s.config, []byte(t.String()), 0o644))
	}
}

// useTLS gives each server a certificate, so that the servers connect to each other with TLS.
func (c cluster) useTLS() {
	pki := subdir(c[0].b.tmp) + "/pki"
	for _, s := range c {
		host, _, _ := strings.Cut(s.peer, ":")
		s.b.exec(*binary, "cert", "create", "--dir", pki, "--cluster", "bench", "--for-server", s.id+"="+host)
		dir := pki + "/server-" + s.id
		s.keys += fmt.Sprintf("\npeer_tls = {cert = %q, key = %q, ca = %q}", dir+"/server-cert.pem", dir+"/server-key.pem", dir+"/ca-cert.pem")
	}
}

// up configures and starts all servers, and waits until the members are healthy.
func (c cluster) up(volumes ...volume) {
	c.configure(volumes...)
	c.start()
	for _, s := range c {
		if !s.guest {
			s.await("healthy", healthy)
		}
	}
}

func (c cluster) start() {
	for _, s := range c {
		s.proc = s.b.spawn(s.id, slices.Concat(s.wrapper, []string{cmp.Or(s.program, *binary), "serve", "--config", s.config})...)
		s.killed = false
	}
}

// kill kills all servers at the same moment, and then waits for their exit.
func (c cluster) kill() {
	for _, s := range c {
		s.killed = true
		if s.proc != nil {
			_ = s.proc.Kill() // fails only if the process has already exited
			defer s.proc.kill()
		}
	}
}

// remove kills the servers and deletes their data.
func (c cluster) remove() {
	c.kill()
	for _, s := range c {
		os.RemoveAll(s.dir)
	}
}

// settle waits until every server has applied all its records.
func (c cluster) settle() {
	for _, s := range c {
		s.await("idle", func(v client.VolumeStatus) bool { return v.Applied == v.Last })
	}
}

func (s *server) uri() string { return "nbd://" + s.nbd + "/vol0" }

// profile returns what the server answers below /debug/pprof.
func (s *server) profile(query string) []byte {
	body := must(s.api.Get(s.b.requestContext(), "/debug/pprof/"+query))
	defer body.Close()
	return must(io.ReadAll(body))
}

// startProfiles takes a CPU profile of each server for the length of a load, if -profile is set. Profiling costs a
// few percent, so the figures of such a run are not comparable.
func (b *bench) startProfiles(name string, c cluster) (wait func()) {
	save := func(s *server) {
		profile := s.profile(fmt.Sprint("profile?seconds=", min(max(1, int(*seconds)), 60)))
		check(os.MkdirAll(*profileDir, 0o755))
		check(os.WriteFile(fmt.Sprintf("%s/%s-%s.pprof", *profileDir, name, s.id), profile, 0o644))
	}
	var all sync.WaitGroup
	for _, s := range c {
		if *profileDir != "" {
			all.Go(func() { b.problem(catch(func() { save(s) })) })
		}
	}
	return all.Wait
}

// await waits until the server has volumes and all of them satisfy ok.
func (s *server) await(what string, ok func(client.VolumeStatus) bool) {
	s.b.retry(s.proc, func() {
		volumes := must(s.api.Status(s.b.requestContext())).Volumes
		if len(volumes) == 0 {
			failf("no volume is open")
		}
		for _, v := range volumes {
			if !ok(v) {
				failf("not %s: %s is %s as %s: %s", what, v.Name, v.State, v.Role, v.Reason)
			}
		}
	})
}

// awaitPeer waits until the status that s reports for the server other satisfies ok, in every volume.
func (s *server) awaitPeer(other *server, what string, ok func(client.PeerStatus) bool) {
	s.await(what+" "+other.id, func(v client.VolumeStatus) bool {
		return slices.ContainsFunc(v.Peers, func(p client.PeerStatus) bool { return p.Server == other.id && ok(p) })
	})
}

func healthy(v client.VolumeStatus) bool { return v.State == client.StateHealthy }

const blockSize = 4096

// conn is a plain NBD connection. The benchmark avoids client.Open, because its reconnects would hide a broken
// connection and add their back-off to the measured times.
type conn struct {
	*nbdtest.Client
	export string
}

func (s *server) open(export string) conn {
	network := "tcp"
	addr, local := strings.CutPrefix(s.nbd, "unix:")
	if local {
		network = "unix"
	}
	socket := must(net.DialTimeout(network, addr, waitMax))
	check(socket.SetDeadline(time.Now().Add(waitMax)))
	c := must(nbdtest.NewClient(socket, nbdtest.FixedNewstyle))
	check(c.Go(export))
	return conn{c, export}
}

func (c conn) read(block int) []byte        { return c.do(nbdtest.Request{Cmd: 0}, block) }
func (c conn) write(block int, data []byte) { c.do(nbdtest.Request{Cmd: 1, Data: data}, block) }

func (c conn) do(r nbdtest.Request, block int) []byte {
	r.Off = uint64(block) * blockSize
	r.Length = blockSize
	check(c.Conn.SetDeadline(time.Now().Add(waitMax)))
	reply, err := c.Do(r)
	if err != nil || reply.Errno != 0 {
		failf("block %d of %s: errno %d, %v", block, c.export, reply.Errno, err)
	}
	return reply.Data
}

// probe opens export and runs request on the connection. It retries with a new connection until request succeeds.
func (s *server) probe(export string, request func(conn)) {
	s.b.retry(s.proc, func() {
		c := s.open(export)
		defer c.Conn.Close()
		request(c)
	})
}

func writeBlock(c conn) { c.write(0, make([]byte, blockSize)) }

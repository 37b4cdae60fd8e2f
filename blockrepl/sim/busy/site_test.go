package busy

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

var printLog = flag.Bool("log", false, "print the servers' log while it is written")

const (
	kib = 1 << 10
	mib = 1 << 20

	// waitMax ends a wait that would otherwise never end. It is no part of a promise.
	waitMax = 3 * time.Minute
	// usualDelay and usualQueue describe each host's link, unless a test changes them.
	usualDelay = 250 * time.Microsecond
	usualQueue = 20 * time.Millisecond
)

// shape describes a site.
type shape struct {
	servers     string // a letter for each, from a on
	socketBytes int    // 0: the network's default
	// fixedTimeout stands for peer_timeout = "2s" in the configuration. Without it, a silent host counts as down sooner.
	fixedTimeout bool
	copyRate     int64
}

// site is a cluster in a bubble. Its links have no limit until a test sets their rates.
type site struct {
	t       *testing.T
	ctx     context.Context // ends with the test
	cluster *servertest.Cluster
	net     *peertest.Shaped
	sockets peertest.Net // the servers' NBD sockets; a guest runs on the host of its server
	hosts   []*host
	guests  []*guest
	running sync.WaitGroup

	mu    sync.Mutex
	began time.Time // the log counts its times from here
	log   []string  // since began
}

// host is a server with its link.
type host struct {
	*peertest.Host
	name     string
	operator *client.Client
	stop     func() // ends the server without a word to anybody
	dead     atomic.Bool
}

// inSite runs body with servers that are linked, and have no volumes.
func inSite(t *testing.T, sh shape, body func(s *site)) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{t: t, ctx: t.Context(), net: &peertest.Shaped{SocketBytes: sh.socketBytes}, began: time.Now()}
		s.cluster = servertest.NewMemCluster(t, len(sh.servers), nil)
		t.Cleanup(s.running.Wait)
		for i := range sh.servers {
			s.start(i, sh)
		}
		s.await("the servers are linked", 100*time.Millisecond, func() bool {
			return !slices.ContainsFunc(s.cluster.Servers, func(srv *server.Server) bool {
				return len(srv.Linked()) < len(srv.Others()) || !srv.Directory().Merged()
			})
		})
		body(s)
	})
}

// start starts a server as the daemon does, with its door and its NBD socket.
func (s *site) start(i int, sh shape) {
	o := s.cluster.Options(i)
	h := &host{Host: s.net.Host(o.ID.String()), name: o.ID.String()}
	h.SetDelay(usualDelay)
	h.SetQueue(usualQueue)
	var embedded *daemon.Embedded
	ready := make(chan struct{})
	o.Volumes, o.Net, o.Logger = nil, h.Host, s.logger(h)
	o.PeerTimeout = server.DefaultPeerTimeout
	o.CopyRate = sh.copyRate
	if !sh.fixedTimeout {
		o.Silence = server.DefaultSilence
	}
	o.Tunnel = func(ctx context.Context, conn net.Conn, from record.ServerID, certified bool) {
		<-ready
		embedded.Door.Serve(ctx, conn, from, certified)
	}
	srv, err := server.NewServer(o)
	s.must(err)
	s.must(srv.Start(context.Background()))
	s.cluster.Servers[i] = srv

	cfg := config.Default()
	cfg.Cluster, cfg.ID, cfg.Data = o.Cluster, h.name, s.t.TempDir()
	embedded, err = daemon.Embed(srv, cfg, o.Logger)
	s.must(err)
	close(ready)
	h.operator = servertest.API{API: embedded.API}.Client()

	exports, err := nbd.NewServer(nbd.Options{Exports: embedded.Exports, Logger: o.Logger})
	s.must(err)
	ln, err := s.sockets.Listen(s.ctx, h.name)
	s.must(err)
	s.running.Go(func() {
		defer exports.Close()
		_ = exports.Serve(s.ctx, loopback{ln}) // it ends with the test
	})
	h.stop = func() {
		s.running.Go(func() { exports.Close() })
		s.cluster.Kill(i)
	}
	s.hosts = append(s.hosts, h)
}

// loopback shows each connection as coming from the server's own host.
type loopback struct{ net.Listener }

type loopbackConn struct{ net.Conn }

func (loopbackConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

func (l loopback) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return loopbackConn{c}, err
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%v\n%s", err, s.excerpt())
	}
}

func (s *site) host(name string) *host { return s.hosts[name[0]-'a'] }

// setRates gives all links one speed in both directions, in bytes a second. 0 lifts the limit.
func (s *site) setRates(rate int64) {
	for _, h := range s.hosts {
		h.SetRates(rate, rate)
	}
}

// sent returns the bytes that all hosts have sent so far.
func (s *site) sent() (bytes int64) {
	for _, h := range s.hosts {
		bytes += h.Sent()
	}
	return bytes
}

// takes returns how long a link needs for some bytes.
func takes(bytes int, rate int64) time.Duration {
	return time.Duration(bytes) * time.Second / time.Duration(rate)
}

// await asks ok at an interval until it returns true.
func (s *site) await(what string, every time.Duration, ok func() bool) {
	s.t.Helper()
	for began := time.Now(); !ok(); time.Sleep(every) {
		if time.Since(began) > waitMax {
			s.t.Fatalf("after %v, it is still not true that %s\n%s", waitMax, what, s.excerpt())
		}
	}
}

// view is a volume's status on one server.
type view struct {
	server string
	client.VolumeStatus
}

// views asks each living server for its status.
func (s *site) views() (all []view) {
	for _, h := range s.hosts {
		if h.dead.Load() {
			continue
		}
		status, err := h.operator.Status(s.ctx)
		if err != nil && s.ctx.Err() == nil {
			s.t.Errorf("the status of %s: %v", h.name, err)
		}
		for _, v := range status.Volumes {
			all = append(all, view{h.name, v})
		}
	}
	return all
}

// awaitHealthy waits until every server calls all of its volumes healthy.
func (s *site) awaitHealthy() {
	s.t.Helper()
	s.await("all volumes are healthy", 500*time.Millisecond, func() bool {
		return !slices.ContainsFunc(s.views(), func(v view) bool { return v.State != client.StateHealthy })
	})
}

// logger returns the logger of a server, which adds to the site's log.
func (s *site) logger(h *host) *slog.Logger {
	withoutTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(logWriter{s, h}, &slog.HandlerOptions{ReplaceAttr: withoutTime}))
}

type logWriter struct {
	s *site
	h *host
}

func (w logWriter) Write(line []byte) (int, error) {
	if !w.h.dead.Load() {
		w.s.notef("%s: %s", w.h.name, strings.TrimSpace(string(line)))
	}
	return len(line), nil
}

// notef adds a line to the log.
func (s *site) notef(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	line := fmt.Sprintf("%8.3f ", time.Since(s.began).Seconds()) + fmt.Sprintf(format, args...)
	s.log = append(s.log, line)
	if *printLog {
		fmt.Println(line)
	}
}

// restartLog forgets the log so far, and counts times from now.
func (s *site) restartLog() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.began, s.log = time.Now(), nil
}

// logged returns the lines of the log that contain text.
func (s *site) logged(text string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.log), func(line string) bool { return !strings.Contains(line, text) })
}

// excerpt returns the beginning of the log for a failure's message. It has at most two lines with the same message,
// because forty volumes tend to say the same.
func (s *site) excerpt() string {
	const linesMax, repeatsMax = 25, 2
	all := s.logged("")
	var shown []string
	repeats := map[string]int{}
	for _, line := range all {
		_, message, _ := strings.Cut(line, `msg="`)
		message, _, _ = strings.Cut(message, `"`)
		repeats[message]++
		if len(shown) < linesMax && (message == "" || repeats[message] <= repeatsMax) {
			shown = append(shown, line)
		}
	}
	return fmt.Sprintf("--- %d of the log's %d lines (-log prints all)\n%s", len(shown), len(all), strings.Join(shown, "\n"))
}

package bubble

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/clusterops"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/commands"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// A fleet meets its servers as users do: clients speak NBD to the daemon's exports, and the operator types command lines.

const nbdPort = ":10809"

// acceptTunnels makes the process serve the doors of others, once it serves clients.
func (p *process) acceptTunnels(o *server.Options) {
	o.Tunnel = func(ctx context.Context, conn net.Conn, from record.ServerID, certified bool) {
		protect(conn)
		if d := p.tunnels.Load(); d != nil {
			d.Serve(ctx, conn, from, certified)
		}
	}
}

// serve gives a process the daemon's commands, and serves its clients until it ends.
func (t *trial) serve(p *process) {
	m := p.m
	cfg := config.Default()
	cfg.Cluster, cfg.ID, cfg.Peers = "lab", m.name, client.Addr(m.name+":1")
	for _, o := range m.w.machines {
		cfg.Servers = append(cfg.Servers, config.Server{ID: o.name, Addr: client.Addr(o.name + ":1")})
	}
	cfg.PeerTimeout, cfg.IOTimeout = term.Duration(peerTimeout), term.Duration(ioTimeout)
	t.giveKeys(m, cfg)
	if m.wall.Load() != 0 {
		t.skews.Add(1)
	}
	d, err := daemon.Embed(p.srv, cfg, slog.New(logHandler{w: m.w, name: m.name}))
	if err != nil {
		panic(err) // the trial has made its keys
	}
	p.door, p.commands = d.API, d.API
	clusterops.Balancer(p.door.Host()).Set(t.balances)
	p.tunnels.Store(d.Door)
	go p.use(func(ctx context.Context) {
		srv, err := nbd.NewServer(nbd.Options{Exports: d.Exports, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			m.w.errorf("%s: %v", m.name, err)
			return
		}
		defer srv.Close()
		if ln, err := p.port.Listen(ctx, m.name+nbdPort); err == nil { // or it has died already
			_ = srv.Serve(ctx, loopbackListener{ln, m.name}) // it ends with ctx
		}
	})
}

// loopbackListener shows the connections from its own host as coming from 127.0.0.1.
type loopbackListener struct {
	net.Listener
	host string
}

type loopbackConn struct{ net.Conn }

func (loopbackConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

func (l loopbackListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil && c.RemoteAddr().String() == l.host {
		c = loopbackConn{c}
	}
	return c, err
}

// export is a client's connection.
type export struct {
	*nbdclient.Conn
	raw  net.Conn
	p    *process // the server
	stop func() bool
}

// open connects from a host to an export of p. The connection ends with ctx.
func open(ctx context.Context, from *port, p *process, name string, patience time.Duration) (*export, error) {
	return openAfter(ctx, from, p, nil, name, patience)
}

// openUnder opens an export as `blockrepl attach` does, with its code for tokens, takeovers and refusals.
func openUnder(ctx context.Context, tenure *client.Tenure, from *port, p *process, name client.ExportName, patience time.Duration) (e *export, err error) {
	err = tenure.Connect(name, time.Now(), func(probe string, name client.ExportName) (info nbdclient.Export, err error) {
		ask := func(h *nbdclient.Handshake) (err error) {
			if probe != "" {
				_, err = h.Info(probe)
			}
			return err
		}
		if e, err = openAfter(ctx, from, p, ask, name.String(), patience); err != nil {
			return info, err
		}
		return e.Export, nil
	})
	return e, err
}

// openAfter is open, but first takes the steps of negotiate unless that is nil.
func openAfter(ctx context.Context, from *port, p *process, negotiate func(*nbdclient.Handshake) error, name string, patience time.Duration) (*export, error) {
	if p == nil {
		return nil, errOff
	}
	dialing, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	raw, err := from.Dial(dialing, p.m.name+nbdPort)
	if err != nil {
		return nil, err
	}
	e := &export{raw: raw, p: p, stop: context.AfterFunc(ctx, func() { raw.Close() })}
	_ = raw.SetDeadline(time.Now().Add(patience)) // a closed connection fails below
	h, err := nbdclient.Greet(raw)
	if err == nil && negotiate != nil {
		err = negotiate(h)
	}
	if err == nil {
		e.Conn, err = h.Go(name)
	}
	if err != nil {
		e.drop()
		return nil, err
	}
	return e, nil
}

// send sends a request, and gives it that long for its reply.
func (e *export) send(r *nbdclient.Request, patience time.Duration) error {
	if err := e.raw.SetDeadline(time.Now().Add(patience)); err != nil {
		return err
	}
	if err := e.Send(r); err != nil {
		return err
	}
	return e.Flush()
}

// do sends a request and waits for its reply.
func (e *export) do(r *nbdclient.Request, patience time.Duration) error {
	if err := e.send(r, patience); err != nil {
		return err
	}
	for {
		got, err := e.Recv()
		if err != nil {
			return err
		}
		if got == r {
			return r.Err
		}
	}
}

// leave disconnects in good order, and gives the server a moment to notice.
func (e *export) leave() {
	_ = e.raw.SetDeadline(time.Now().Add(peerTimeout)) // the connection may have ended
	if e.Disconnect() == nil {
		_, _ = io.Copy(io.Discard, e.raw)
	}
	e.drop()
}

func (e *export) drop() {
	e.stop()
	e.raw.Close()
}

// RoundTrip passes a request to the machine's admin API, as its socket would.
func (m *machine) RoundTrip(q *http.Request) (*http.Response, error) {
	p := m.process()
	if p == nil || p.dead() {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	body, pipe := io.Pipe()
	w := &streamWriter{p: p, pipe: pipe, header: http.Header{}, begun: make(chan int, 1)}
	hangUp := context.AfterFunc(q.Context(), func() { pipe.CloseWithError(q.Context().Err()) })
	go func() {
		defer hangUp()
		alive := p.use(func(ctx context.Context) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			defer context.AfterFunc(q.Context(), cancel)()
			if sender, ok := access.From(q.Context()); ok { // it stands for a certificate
				ctx = access.With(ctx, sender)
			}
			served := q.Clone(ctx)
			if served.Body == nil {
				served.Body = http.NoBody
			}
			p.commands.ServeHTTP(w, served)
		})
		if !alive {
			pipe.CloseWithError(syscall.ECONNRESET)
		}
		w.WriteHeader(http.StatusOK)
		pipe.Close()
	}()
	select {
	case code := <-w.begun:
		if code == 0 {
			return nil, &net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET}
		}
		return &http.Response{StatusCode: code, Status: http.StatusText(code), Header: w.sent, Body: body, ContentLength: -1, Request: q}, nil
	case <-q.Context().Done():
		return nil, q.Context().Err()
	}
}

// streamWriter is an http.ResponseWriter that sends nothing while its process is paused, or after its end.
type streamWriter struct {
	p            *process
	pipe         *io.PipeWriter
	header, sent http.Header
	once         sync.Once
	begun        chan int // gets the status, or 0 if the process has ended
}

func (w *streamWriter) Header() http.Header { return w.header }
func (w *streamWriter) Flush()              { w.WriteHeader(http.StatusOK) }

func (w *streamWriter) ended() bool {
	w.p.awake()
	return w.p.dead() || w.p.ctx.Err() != nil
}

func (w *streamWriter) WriteHeader(code int) {
	if w.ended() {
		code = 0
		w.pipe.CloseWithError(syscall.ECONNRESET)
	}
	w.once.Do(func() {
		w.sent = w.header.Clone()
		w.begun <- code
	})
}

func (w *streamWriter) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.pipe.Write(b)
}

// admin returns a client of the machine's admin API.
func (m *machine) admin() *client.Client { return client.NewWithTransport(client.DefaultAddr, m) }

// answer is the end of a command line.
type answer struct {
	status         int
	stdout, stderr string
}

// shell types a command line, without the program's name, on the machine's host. The end of ctx is a Ctrl-C.
func (m *machine) shell(ctx context.Context, line string) answer { return m.pipe(ctx, nil, line) }

// pipe is shell with a standard input. $DIR in the line and in the answer stands for the world's directory on the host,
// whose name differs from run to run.
func (m *machine) pipe(ctx context.Context, stdin []byte, line string) answer {
	var stdout, stderr bytes.Buffer
	dir, words := cmp.Or(m.w.dir, "$DIR"), strings.Fields(line)
	for i := range words {
		words[i] = strings.Replace(words[i], "$DIR", dir, 1)
	}
	status := commands.Run(ctx, words, commands.Env{Stdin: bytes.NewReader(stdin), Stdout: &stdout, Stderr: &stderr, Transport: func(client.Addr) http.RoundTripper { return m }})
	return answer{status, strings.ReplaceAll(stdout.String(), dir, "$DIR"), strings.TrimSpace(strings.ReplaceAll(stderr.String(), dir, "$DIR"))}
}

// decode reads the output of a command with --json.
func (a answer) decode(report any) error { return json.Unmarshal([]byte(a.stdout), report) }

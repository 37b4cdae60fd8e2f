package bubble

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Every process gets the product's door, with tunnels over the bubble's network. The adapter between door and server
// is the daemon's, less permissions, TLS and the past.

// doors holds the door of each process.
type doors struct {
	mu sync.Mutex
	of map[*process]*door.Door
}

// tunnel returns the server option through which a machine serves other doors.
func (ds *doors) tunnel(m *machine) func(context.Context, net.Conn, record.ServerID, bool) {
	return func(ctx context.Context, conn net.Conn, from record.ServerID, certified bool) {
		if p := m.process(); p != nil {
			ds.at(p).Serve(ctx, conn, from, certified)
		}
	}
}

func (ds *doors) at(p *process) *door.Door {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if ds.of[p] == nil {
		b := doorBackend{p.srv}
		ds.of[p] = door.New(door.Config{Self: p.m.id, Backend: b, Peers: p.srv, PeerTimeout: peerTimeout, IOTimeout: ioTimeout,
			Logger: slog.New(logHandler{w: p.m.w, name: p.m.name}),
			Locate: func(ctx context.Context, id record.VolumeID) (door.Layout, error) { return b.locate(ctx, "", id) },
			Gone: func(ctx context.Context, name string, id record.VolumeID) bool {
				return p.srv.Lifecycle().Presence(ctx, name, id).Gone
			}})
	}
	return ds.of[p]
}

// doorBackend implements door.Backend.
type doorBackend struct{ srv *server.Server }

func (b doorBackend) locate(ctx context.Context, name string, id record.VolumeID) (door.Layout, error) {
	at, err := b.srv.Lifecycle().Locate(ctx, name, id)
	return door.Layout{ID: at.ID, Master: at.Master, Copies: at.Members, Current: at.Usable}, err
}

func (doorBackend) Query(context.Context, *door.Request, door.Question) (door.Answer, error) {
	return door.Answer{}, errors.ErrUnsupported
}

func (b doorBackend) Connect(ctx context.Context, r *door.Request, c door.Client) (door.Upstream, door.Opened, error) {
	v := b.srv.VolumeByID(r.ID)
	if v == nil || !v.State().HasCopy {
		return nil, door.Opened{}, nbd.ErrUnknownExport
	}
	conn, err := v.Connect(ctx, volume.ClientInfo{Addr: r.Addr, Door: r.Via, Identity: r.Identity, Token: r.Export.Token,
		ReadOnly: r.Export.ReadOnly, Route: r.Route, Resumed: r.Resume != nil, Gone: c.Gone, Abort: c.Abort})
	if _, old := errors.AsType[*volume.OldTokenError](err); old {
		err = fmt.Errorf("%w: %v", volume.ErrSuperseded, err)
	}
	if err == nil && r.Resume != nil {
		if err = conn.Resume(ctx, *r.Resume); err != nil {
			conn.Leave()
			conn.Close()
		}
	}
	if err != nil {
		return nil, door.Opened{}, forDoor(err)
	}
	u := &doorUpstream{conn: conn, volume: v, resends: r.Via.IsZero()}
	layout, _ := u.Layout(ctx)
	return u, door.Opened{Info: nbd.Info{Size: conn.Size(), ReadOnly: conn.ReadOnly()}, Layout: layout}, nil
}

// forDoor marks the errors after which a door tries another member.
func forDoor(err error) error {
	if errors.Is(err, volume.ErrAborted) || errors.Is(err, volume.ErrStopped) {
		return fmt.Errorf("%w: %w", nbd.ErrHang, err)
	}
	return err
}

// doorUpstream implements the part of door.Upstream that reads and writes need.
type doorUpstream struct {
	door.Upstream
	conn    *volume.Conn
	volume  *volume.Volume
	resends bool
}

func (u *doorUpstream) ReadAt(ctx context.Context, p []byte, off int64) error {
	return forDoor(u.conn.ReadAt(ctx, p, off))
}

func (u *doorUpstream) Submit(ctx context.Context, r *nbd.Write) {
	w := &volume.Write{Kind: volume.OpWrite, Off: r.Off, Len: r.Len, Data: r.Data}
	w.Done = func(err error) {
		if u.resends && errors.Is(err, volume.ErrAborted) {
			r.Data = w.Payload()
		}
		r.Done(forDoor(err))
	}
	u.conn.Submit(ctx, w)
}

func (u *doorUpstream) SizeNow(ctx context.Context) (int64, error) {
	size, err := u.conn.SizeNow(ctx)
	return size, forDoor(err)
}

func (u *doorUpstream) Attach(ctx context.Context, t volume.Trail) (record.Seq, error) {
	gen, err := u.conn.Attach(ctx, t)
	return gen, forDoor(err)
}

func (u *doorUpstream) Layout(ctx context.Context) (door.Layout, error) {
	status, err := u.volume.StatusSoon(ctx)
	l := door.Layout{ID: status.Config.UUID, Master: status.Config.Master()}
	for _, m := range status.Config.Members {
		if m.Role != roster.Witness {
			l.Copies = append(l.Copies, m.ID)
		}
	}
	for _, s := range status.Config.InSync {
		l.InSync = append(l.InSync, s.ID)
	}
	return l, forDoor(err)
}

func (u *doorUpstream) Position() epochs.Point { return u.volume.Position() }
func (u *doorUpstream) Leave()                 { u.conn.Leave() }
func (u *doorUpstream) Close() error           { return u.conn.Close() }

// socket is a client's connection to a door. It implements door.Client.
type socket struct {
	p      *process
	disk   *door.Disk
	ctx    context.Context // ends when the door has closed the connection, or has seen that the client did
	hangUp context.CancelCauseFunc

	mu     sync.Mutex // guards closed, and so keeps flying from growing during drain
	closed bool
	flying sync.WaitGroup // requests
}

// admit counts a new request, unless the connection has ended.
func (s *socket) admit() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.Gone() {
		return false
	}
	s.flying.Add(1)
	return true
}

// drain admits no more requests, and waits for the others.
func (s *socket) drain() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.flying.Wait()
}

func (s *socket) Gone() bool      { return s.ctx.Err() != nil }
func (s *socket) Abort(err error) { s.hangUp(err) }

// connect opens a volume at a machine's door, or returns nil. The socket is closed in the background when it ends.
func (d *doorWorld) connect(m *machine, export client.ExportName, local bool) *socket {
	s, opened := &socket{p: m.process()}, make(chan bool, 2)
	d.running.Go(func() {
		s.p.use(func(ctx context.Context) {
			s.ctx, s.hangUp = context.WithCancelCause(ctx)
			defer s.hangUp(nil)
			defer context.AfterFunc(d.ctx, func() { s.hangUp(nil) })()
			layout, err := doorBackend{s.p.srv}.locate(s.ctx, export.Volume, record.VolumeID{})
			if err == nil {
				s.disk, _, err = d.doors.at(s.p).Open(s.ctx, door.Request{Export: export, Identity: export.Client}, s, door.Options{Layout: layout, Patient: local})
			}
			d.tracef("%s opens at %s: %v", export, m.name, err)
			if opened <- err == nil; err == nil {
				<-s.ctx.Done()
				s.drain()
				s.disk.Close()
			}
		})
		opened <- false
	})
	if !<-opened {
		return nil
	}
	return s
}

// send starts a write of data at a sector, or a read into it. The reply waits while the door is frozen. A connection
// that has ended gives nbd.ErrHang, which package nbd turns into a close without a reply.
func (s *socket) send(write bool, at int, data []byte) <-chan error {
	reply := make(chan error, 1)
	if !s.admit() {
		reply <- nbd.ErrHang
		return reply
	}
	done := func(err error) {
		defer s.flying.Done()
		s.p.whenAwake(func() {
			if s.p.dead() || s.Gone() {
				err = nbd.ErrHang
			}
			reply <- err
		})
	}
	if write {
		s.disk.Submit(s.ctx, &nbd.Write{Op: nbd.OpWrite, Off: int64(at) * sector, Len: sector, Data: append(record.Alloc(sector)[:0], data...), Done: done})
	} else {
		go func() { done(s.disk.ReadAt(s.ctx, data, int64(at)*sector)) }()
	}
	return reply
}

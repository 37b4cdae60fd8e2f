package bubble

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// The action vm lends a volume to the processes of one VM, while the plan goes on. The rightful process writes through the
// ledger, as the volume's user does. The write of any other process is not in the ledger, so a read finds it if it lands.

// episodes are the variants of the action. Each begins when the running VM has written.
var episodes = map[string]func(*episode){
	"second-start": (*episode).startAgain,
	"migration":    func(x *episode) { x.migrate(x.start("guest")) },
	"announced":    func(x *episode) { x.migrate(x.announce(x.start("target"))) },
	"release":      (*episode).release,
}

func init() {
	kinds["vm"] = kind{wait: (*trial).lendToVM, variants: []string{"second-start", "second-start", "migration", "announced", "release"}}
}

// startedTwice strikes and types while the processes of a VM contend for a volume.
func startedTwice(d *dealer) {
	d.add(action{do: "vm"})
	for range 1 + d.IntN(3) {
		d.add(action{do: d.fault(), after: d.about(3 * time.Second), at: d.anyone(), lasts: d.about(3 * time.Second)})
	}
	oneCommand(d)
}

func (t *trial) lendToVM(s *scene) {
	if s.v == nil {
		return
	}
	t.vigil()
	t.quiet = false
	t.since++
	t.with(func() { s.v.user.episode = s.with })
}

// mayLend reports whether an episode waits, and the volume's content is certain. The caller holds the mutex.
func (u *user) mayLend() bool {
	certain := u.n == 0 && len(u.v.contents) == 1 && !u.v.mayGoBack
	return u.episode != "" && certain && u.parks == 0 && u.v.state.is(present)
}

// episode runs in the goroutine of the volume's user, which cannot be parked meanwhile.
type episode struct {
	t       *trial
	owner   *user
	running *actor
	opened  []*export
}

// actor is a client in an episode, with its connection or nil.
type actor struct {
	*user
	x *episode
	e *export
}

// lend plays an episode, and takes the volume back.
func (u *user) lend(name string) {
	t := u.t
	x := &episode{t: t, owner: u}
	t.tracef("--- the episode %s of %s begins", name, u.host.name)
	x.running = x.start("guest")
	x.running.takesOver = true
	x.running.mustWrite()
	episodes[name](x)

	t.with(func() { u.takesOver = true })
	back := &actor{user: u, x: x}
	back.mustWrite()
	back.mustReadAll()
	back.exit()
	for _, e := range x.opened {
		e.drop()
	}
	t.tracef("--- the episode %s of %s has ended", name, u.host.name)
}

// start returns a new process of QEMU. Its token is above all earlier ones.
func (x *episode) start(name string) *actor {
	o := x.owner
	return &actor{x: x, user: &user{t: o.t, v: o.v, habit: virtual, name: name, rng: o.rng, host: o.host, token: o.t.newToken()}}
}

// newToken leaves gaps, because a bar raises a token by one.
func (t *trial) newToken() uint64 { return 10 * locked(t, t.tick) }

func (x *episode) pause() { sleep(x.t.ctx, x.owner.upTo(3*peerTimeout)) }

// startAgain plays a second start that reads before the running VM's next write. It must never write, and must cost the
// running VM nothing.
func (x *episode) startAgain() {
	second := x.start("guest")
	second.mustReadAll()
	x.pause()
	x.running.mustWrite()
	second.mustNotWrite("has an outdated view")
	x.running.mustWrite()
	x.running.mustReadAll()
}

// migrate moves the VM to a target that reads only the first sector until its source has stopped. A source that does not
// exit is an idle VM beside its second start, and is shut out.
func (x *episode) migrate(target *actor) {
	source := x.running
	target.must(func(e *export) error { return target.verify(e, 0, 1) })
	x.pause()
	source.mustWrite()
	target.mustReadAll()
	exits := x.owner.rng.IntN(2) == 0
	if exits {
		source.exit()
	}
	x.pause()
	target.mustWrite()
	if !exits {
		source.mustNotWrite("has a successor")
	}
	target.mustReadAll()
}

// announce commits the arrival that a daemon commits after `volume expect`. That command itself applies to the next process
// on a unix socket, and a bubble has neither.
func (x *episode) announce(target *actor) *actor {
	t, v := x.t, target.v
	for err := errOff; err != nil && t.ctx.Err() == nil; sleep(t.ctx, peerTimeout/5) {
		p := t.holders()[target.rng.IntN(t.servers)].process()
		p.use(func(ctx context.Context) {
			ctx, cancel := context.WithTimeout(ctx, 4*peerTimeout)
			defer cancel()
			if own := p.srv.VolumeByID(v.volumeID()); own != nil && own.State().HasCopy {
				info := volume.ClientInfo{Identity: target.name, Token: target.token, Successor: true}
				err = own.Arrive(ctx, info, writers.Handshake{Time: time.Now().UnixNano()}, 0)
				t.tracef("%s announces token %d at %s: %v", target.host.name, target.token, p.m.name, err)
			}
		})
	}
	return target
}

// release takes the volume from a VM whose host seems dead, and then wakes that VM.
func (x *episode) release() {
	t, v, doubted := x.t, x.owner.v, false
	x.pause()
	for err := errOff; err != nil && t.ctx.Err() == nil; sleep(t.ctx, peerTimeout) {
		m, name := t.machines[x.owner.rng.IntN(len(t.machines))], locked(t, func() string { return v.name.now[0] })
		ctx, cancel := context.WithTimeout(t.ctx, commandTimeout)
		_, err = m.admin().ByID(v.uuid).Release(ctx, name, client.ReleaseRequest{Disconnect: true})
		cancel()
		t.tracef("%s is released at %s: %v", name, m.name, err)
		doubted = doubted || err != nil && !client.IsRefusal(err)
	}
	x.running.mustNotWrite("was released")
	if doubted { // such a release may still take effect, and would then shut out the next writer
		for t.ctx.Err() == nil && locked(t, func() bool { return len(t.active) > 0 }) {
			sleep(t.ctx, peerTimeout)
		}
		sleep(t.ctx, lateMax)
	}
}

// reconnect makes one attempt, unless the actor has a connection.
func (a *actor) reconnect() (connected bool) {
	if a.e != nil {
		return true
	}
	if a.e = a.connect(); a.e == nil {
		return false
	}
	a.x.opened = append(a.x.opened, a.e)
	a.t.with(func() { a.x.owner.at = a.e.p.m })
	return true
}

// must repeats a request on new connections until it succeeds. The calm reports an actor that is stuck.
func (a *actor) must(request func(*export) error) {
	for ; a.t.ctx.Err() == nil; sleep(a.t.ctx, peerTimeout/5) {
		if !a.reconnect() {
			continue
		}
		err := request(a.e)
		if err == nil {
			return
		}
		a.giveUp(a.e, err)
		a.e = nil
	}
}

func (a *actor) mustWrite() { a.must(a.write) }

func (a *actor) mustReadAll() {
	a.must(func(e *export) error { return a.verify(e, 0, a.t.hotBlocks()*blockSectors) })
}

// mustNotWrite tries a write on the present connection, and then on new ones.
func (a *actor) mustNotWrite(because string) {
	for range 3 {
		if a.x.pause(); !a.reconnect() {
			continue
		}
		r := &nbdclient.Request{Cmd: nbdclient.Write, Len: blockSectors * sector, Data: make([]byte, blockSectors*sector)}
		fill(r.Data, locked(a.t, a.t.tick))
		err := a.e.do(r, 2*peerTimeout)
		a.t.tracef("%s with token %d %s, and writes at %s: %v", a.host.name, a.token, because, a.e.p.m.name, err)
		if err == nil {
			a.failf("a process that %s has overwritten acknowledged writes at %s", because, a.e.p.m.name)
		}
		a.e.drop()
		a.e = nil
	}
}

func (a *actor) exit() {
	if a.e != nil {
		a.e.leave()
	}
}

// openAsQEMU opens an export for a process with a token. Only its first connection takes the volume over.
func (u *user) openAsQEMU(p *process, want client.ExportName) (*export, error) {
	if want.Takeover { // an earlier attempt may still arrive, and must then be refused
		u.token = u.t.newToken()
	}
	want.Client, want.Token, want.Reconnects = u.name, u.token, true
	asksBlockStatus := func(h *nbdclient.Handshake) error {
		return errors.Join(h.StructuredReplies(), h.SelectAllocation(want.String()))
	}
	e, err := openAfter(u.t.ctx, u.host, p, asksBlockStatus, want.String(), 4*peerTimeout)
	u.takesOver = u.takesOver && err != nil
	return e, err
}

// The clients of the profile `writers` have no door, so its second starts take the door's steps themselves.

const secondStartRefused = "refused second starts"

// startAgain plays second starts of client0, whose tokens are above that client's. Each reads, waits for an acknowledged
// write that has begun since, and must then be unable to attach.
func (s *schedule) startAgain(ctx context.Context) {
	w, rng := s.w, s.w.rand('2'<<40)
	for token := uint64(1 << 40); ctx.Err() == nil; token++ {
		sleep(ctx, time.Duration(rng.Int64N(int64(peerTimeout))))
		info := volume.ClientInfo{Addr: "second", Identity: "client0", Token: token}
		var trail volume.Trail
		read := func(ctx context.Context, c *volume.Conn) error {
			_, err := c.SizeNow(ctx)
			trail.View = c.Volume().Position().Seq
			return err
		}
		if w.visit(ctx, w.copies()[rng.IntN(len(w.copies()))], info, read) != nil {
			continue
		}
		since := w.history.now()
		sleep(ctx, time.Duration(rng.ExpFloat64()*float64(peerTimeout)))
		if !w.history.hasWritten(since) {
			continue
		}
		attach := func(ctx context.Context, c *volume.Conn) error {
			_, err := c.Attach(ctx, trail)
			switch {
			case err == nil:
				w.errorf("a second start may overwrite acknowledged writes: its view is record %d", trail.View)
			case !errors.Is(err, volume.ErrAborted):
				s.hit(secondStartRefused, 1)
			}
			return err
		}
		w.tracef("a second start with the view %d attaches: %v", trail.View, w.visit(ctx, w.copies()[rng.IntN(len(w.copies()))], info, attach))
	}
}

// visit runs f on a connection that lasts no longer than ctx, and a few seconds at most.
func (w *world) visit(ctx context.Context, m *machine, info volume.ClientInfo, f func(context.Context, *volume.Conn) error) error {
	p, err := m.process(), errOff
	p.use(func(alive context.Context) {
		ctx, cancel := context.WithTimeout(ctx, 4*peerTimeout)
		defer cancel()
		defer context.AfterFunc(alive, cancel)()
		var c *volume.Conn
		if c, err = p.srv.Volume(volumeName).Connect(ctx, info); err == nil {
			err = f(ctx, c)
			c.Leave()
		}
	})
	return err
}

func (h *history) now() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.clock
}

// hasWritten reports whether a write of data has begun after since, and has been acknowledged. Zeroes may need no record.
func (h *history) hasWritten(since int64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.ops, func(o *operation) bool { return o.val != 0 && o.call[0] > since && o.ret != 0 })
}

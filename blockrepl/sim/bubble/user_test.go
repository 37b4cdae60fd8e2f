package bubble

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

const (
	blockSectors = image.BlockBytes / sector
	forEver      = 24 * time.Hour
)

// habit is how a client connects.
type habit int

const (
	tokens  habit = iota // it runs the client.Tenure of `blockrepl attach`, and goes to any server
	local                // on its server's host, and never reconnects: even a closed connection is an error
	roaming              // elsewhere, without a token: it times out, and repeats its write at another server
	leased               // a fence hands the volume to a successor, while the old connection keeps writing
	habits
	virtual // a process of QEMU in an episode, with one token for all its connections; see vm_test.go
)

// user is the only writer of a volume. Each write has a new number, and each read must return the last acknowledged
// ones. A write without a reply is repeated with another number, so a stale one that wins shows in a read.
type user struct {
	t      *trial
	v      *ledger
	habit  habit
	rng    *rand.Rand
	host   *port
	name   string               // of a virtual user
	token  uint64               // of a leased or virtual user
	tenure *client.Tenure       // of a user with tokens; nil while it is detached
	left   map[*machine]*export // connections that it has given up, and that are still open
	last   *machine

	// The trial's mutex guards these.
	lo, n     int      // the sectors of the write that has no reply yet; n is 0 if there is none
	at        *machine // where it is connected
	pinned    *machine // where it must stay; nil: anywhere
	parks     int      // commands that want it detached
	resting   bool     // it is detached, and has no write in doubt
	rounds    int      // of a write and a read
	takesOver bool     // another writer may hold the volume, until this one has written
	episode   string   // a key of episodes, which it is asked to play; "": none
}

func (t *trial) startUser(v *ledger, h habit) {
	name := fmt.Sprint("vm", len(t.ledgers))
	v.user = &user{t: t, v: v, habit: h, rng: generator(t.seed, name), host: t.net.port(name), left: map[*machine]*export{}}
	t.running.Go(v.user.run)
}

func (u *user) failf(format string, args ...any) {
	if u.t.ctx.Err() == nil {
		u.t.errorf("the client of %s: %s", locked(u.t, u.v.id), fmt.Sprintf(format, args...))
	}
}

func (u *user) upTo(d time.Duration) time.Duration { return time.Duration(u.rng.Int64N(int64(d))) }

// think waits between requests. Writes matter most during a command, and only cost time otherwise.
func (u *user) think() {
	wait := 10*time.Millisecond + u.upTo(peerTimeout)
	select {
	case <-time.After(wait):
	case <-locked(u.t, func() chan struct{} { return u.t.hurry }):
		time.Sleep(u.upTo(20 * time.Millisecond))
	case <-u.t.ctx.Done():
	}
}

func (u *user) patience() time.Duration {
	if u.habit == local {
		return forEver
	}
	return 2*peerTimeout + u.upTo(2*peerTimeout)
}

// mayQuiesce reports whether it should detach, and can.
func (u *user) mayQuiesce() bool { return u.v.state.is(absent) || u.parks > 0 && u.n == 0 }

func (u *user) run() {
	for ; u.t.ctx.Err() == nil; sleep(u.t.ctx, peerTimeout/5) {
		resting := locked(u.t, func() bool {
			u.resting = u.mayQuiesce()
			return u.resting
		})
		if resting {
			u.tenure = nil
			continue
		}
		if name := locked(u.t, u.takeEpisode); name != "" {
			u.lend(name)
			u.t.with(func() { u.at = nil })
		} else if e := u.connect(); e != nil {
			u.attend(e)
		}
	}
}

func (u *user) takeEpisode() (name string) {
	if u.mayLend() {
		name, u.episode = u.episode, ""
	}
	return name
}

// connect opens the volume at some server, or returns nil.
func (u *user) connect() *export {
	t, m := u.t, u.t.machines[u.rng.IntN(len(u.t.machines))]
	if t.doors > 0 && u.habit != tokens && u.rng.IntN(3) > 0 {
		m = t.machines[t.servers+u.rng.IntN(t.doors)]
	}
	want, version := client.ExportName{Client: "vm"}, 0
	t.with(func() {
		names := u.v.name.values()
		want.Volume, version = names[u.rng.IntN(len(names))], u.v.name.version+u.v.state.version
		if len(names) > 1 || !u.v.state.is(present) || u.habit == virtual { // the goodbye below would end a process
			want.ID = u.v.uuid
		}
		want.Takeover = u.takesOver
		if u.pinned != nil {
			m, u.last = u.pinned, nil
		}
	})
	p := m.process()
	if p == nil || u.habit == roaming && m == u.last && len(t.machines) > 1 {
		return nil
	}
	if old := u.left[m]; old != nil && u.habit != roaming { // a server sees the end of an old connection late, but before the next one
		old.drop()
	}
	e, err := u.open(p, want)
	t.tracef("%s opens %s at %s: %v", u.host.name, want, m.name, err)
	if err != nil && strings.Contains(err.Error(), "blockrepl volume admit") {
		u.admit(m, want.Volume, err.Error())
	}
	if err != nil {
		return nil
	}
	if locked(t, func() bool { return want.ID == "" && version != u.v.name.version+u.v.state.version }) {
		e.leave() // the name may be another volume's by now
		return nil
	}
	u.last = m
	return e
}

// admit lifts the bar that a refusal names. A share's gateway or a command with --disconnect has put it on the user's name,
// or the removal of a namesake without a master has put it on anybody.
func (u *user) admit(m *machine, name, refusal string) {
	barred := "vm"
	if strings.Contains(refusal, "'"+writers.Anybody+"'") {
		barred = writers.Anybody
	}
	ctx, cancel := context.WithTimeout(u.t.ctx, 4*peerTimeout)
	defer cancel()
	_, err := m.admin().ByID(u.v.uuid).Admit(ctx, name, client.AdmitRequest{Client: barred})
	u.t.tracef("%s is admitted at %s: %v", u.host.name, m.name, err)
}

// open opens an export as the user's habit demands.
func (u *user) open(p *process, want client.ExportName) (*export, error) {
	from := u.host
	switch u.habit {
	case local:
		from = p.port
	case roaming:
		want.Reconnects = true
	case leased:
		u.token++
		want.Token = u.token
	case virtual:
		return u.openAsQEMU(p, want)
	case tokens:
		if u.tenure == nil || want.Takeover {
			u.tenure = client.NewTenure(want.Takeover)
		}
		e, err := openUnder(u.t.ctx, u.tenure, from, p, want, 4*peerTimeout)
		if exLostTenure.when(errors.Is(err, client.ErrLost)) {
			u.tenure = nil
		}
		return e, err
	}
	return open(u.t.ctx, from, p, want.String(), 4*peerTimeout)
}

// attend uses a connection, and those of its successors, until it ends.
func (u *user) attend(e *export) {
	defer u.t.with(func() { u.at = nil })
	for e != nil {
		u.t.with(func() { u.at = e.p.m })
		switch err := u.work(e); {
		case err != nil:
			u.giveUp(e, err)
			return
		case u.habit != leased || locked(u.t, func() bool { return u.mayQuiesce() || u.mayLend() || u.pinned != nil }):
			e.leave()
			return
		}
		e = u.succeed(e)
	}
}

// work writes and verifies until it is time to leave.
func (u *user) work(e *export) error {
	if err := u.orient(e); err != nil {
		return err
	}
	pinned := locked(u.t, func() *machine { return u.pinned })
	end := time.Now().Add(2*peerTimeout + u.upTo(10*peerTimeout))
	for u.t.ctx.Err() == nil {
		stays := locked(u.t, func() bool {
			return !u.mayQuiesce() && !u.mayLend() && u.pinned == pinned && (pinned == e.p.m || pinned == nil && (u.habit == local || u.habit == roaming || time.Now().Before(end)))
		})
		if !stays {
			break
		}
		if err := u.write(e); err != nil {
			return err
		}
		lo, n := blockSectors*u.rng.IntN(u.t.hotBlocks()), blockSectors
		if u.rng.IntN(3) == 0 && !u.t.large {
			lo, n = 0, u.t.hotBlocks()*blockSectors
		}
		if err := u.verify(e, lo, n); err != nil {
			return err
		}
		u.t.with(func() { u.rounds++ })
		u.think()
	}
	return nil
}

// orient finds out which content the volume has, if a rollback or its birth allows several.
func (u *user) orient(e *export) error {
	if locked(u.t, func() bool { return u.n > 0 || len(u.v.contents) == 1 }) {
		return nil
	}
	step := locked(u.t, func() int { return map[bool]int{true: blockSectors, false: u.t.sectors()}[u.v.isDoomed()] })
	for lo := 0; lo < u.t.sectors(); lo += step {
		if err := u.verify(e, lo, step); err != nil {
			return err
		}
	}
	return locked(u.t, func() error {
		for i, n := range u.v.contents[0].sectors { // a destroyed block is written again before a read of it succeeds
			if !u.v.doomed[i/blockSectors] && slices.ContainsFunc(u.v.contents, func(o *content) bool { return o.at(i) != n }) {
				return errors.New("a block cannot be read")
			}
		}
		u.v.becomes(u.v.contents[len(u.v.contents)-1], u.t.tick())
		return nil
	})
}

// next returns the next change, and the content that it leads to.
func (u *user) next() (*nbdclient.Request, *content) {
	t, v := u.t, u.v
	t.guard.Lock()
	defer t.guard.Unlock()
	number, r := t.tick(), &nbdclient.Request{Cmd: nbdclient.Write}
	if u.n == 0 {
		u.n = []int{1, 1, blockSectors, blockSectors + 1}[u.rng.IntN(4)]
		u.lo = blockSectors * u.rng.IntN(t.hotBlocks()-1)
		if u.n != blockSectors {
			u.lo += u.rng.IntN(blockSectors - 1)
		}
		if block, ok := v.toRewrite(); ok {
			u.lo, u.n = block*blockSectors, blockSectors
		} else if v.contents[0].at(t.sectors()-1) == 0 {
			u.lo, u.n = t.hotBlocks()*blockSectors, 2*blockSectors
		} else if u.rng.IntN(10) == 0 {
			r.Cmd = []nbdclient.Cmd{nbdclient.Trim, nbdclient.Zero}[u.rng.IntN(2)]
		}
	}
	r.Off, r.Len = int64(u.lo*sector), int64(u.n*sector)
	c := newContent(slices.Clone(v.contents[0].sectors), number)
	clear(c.sectors[u.lo:][:u.n])
	if r.Cmd == nbdclient.Write {
		r.Data = make([]byte, r.Len)
		fill(r.Data, number)
		copy(c.sectors[u.lo:], slices.Repeat([]uint64{number}, u.n))
	}
	v.mayBecome(c)
	t.tracef("%s sends change %d to %d sectors from %d", u.host.name, number, u.n, u.lo)
	return r, c
}

func (u *user) write(e *export) error {
	r, c := u.next()
	if err := e.do(r, u.patience()); err != nil {
		return err
	}
	u.t.with(func() {
		u.v.becomes(c, u.t.tick())
		u.v.rewritten(u.lo, u.n)
		u.n, u.takesOver, u.v.mayGoBack = 0, false, false
	})
	return nil
}

// verify reads sectors. It accepts an error for a block that no reachable copy may have.
func (u *user) verify(e *export, lo, n int) error {
	got, err := e.read(lo, n, u.patience())
	if _, replied := errors.AsType[*nbdclient.ReplyError](err); replied && u.t.mayFail(u.v, lo, n) {
		return nil
	}
	if err != nil {
		return err
	}
	if wrong := locked(u.t, func() string { return narrow(&u.v.contents, lo, got) }); wrong != "" {
		u.failf("a read at %s differs from the acknowledged writes: %s", e.p.m.name, wrong)
	}
	return nil
}

// garbage is the number of a sector that no client has written.
const garbage = 1<<64 - 1

// read returns the number of the write that each sector holds.
func (e *export) read(lo, n int, patience time.Duration) ([]uint64, error) {
	r := &nbdclient.Request{Cmd: nbdclient.Read, Off: int64(lo * sector), Len: int64(n * sector), Data: make([]byte, n*sector)}
	if err := e.do(r, patience); err != nil {
		return nil, err
	}
	return numbers(r.Data), nil
}

func numbers(data []byte) (list []uint64) {
	for p := range slices.Chunk(data[:len(data)/sector*sector], sector) {
		n, ok := value(p)
		if !ok {
			n = garbage
		}
		list = append(list, n)
	}
	return list
}

// giveUp judges the end of a connection. The server may not notice it for a while, and keep the last request.
func (u *user) giveUp(e *export, err error) {
	u.t.tracef("%s gives %s up: %v", u.host.name, e.p.m.name, err)
	_, replied := errors.AsType[*nbdclient.ReplyError](err)
	switch {
	case locked(u.t, func() bool { return exClientOfRemoved.when(!u.v.state.is(present)) }):
	case replied:
		u.failf("an error has reached it at %s: %v", e.p.m.name, err)
	case locked(u.t, func() bool { return exClosedByRollback.when(u.v.mayGoBack) }):
	case u.habit == local && !e.p.dying.Load() && !e.p.dead() && e.p.ctx.Err() == nil:
		u.failf("its own server %s has closed the connection: %v", e.p.m.name, err)
	}
	if u.habit == virtual { // a hang-up would say that it has left
		return
	}
	if u.habit == local || u.habit != roaming && u.rng.IntN(2) == 0 {
		e.drop()
		return
	}
	u.left[e.p.m] = e
	late := u.upTo(2 * zombieMax)
	u.t.running.Go(func() {
		sleep(u.t.ctx, late)
		e.drop()
	})
}

// succeed fences a connection off while it has a write in flight, and returns that of its successor, or nil.
func (u *user) succeed(old *export) *export {
	defer old.drop()
	r, _ := u.next()
	if old.send(r, peerTimeout) != nil || !u.fence() {
		return nil
	}
	e := u.connect()
	if e == nil {
		return nil
	}
	u.t.with(func() { u.n = 0 }) // the write has taken effect by now, or never will
	err := u.orient(e)
	if err == nil { // until the successor writes, only the fence stops its predecessor
		stale := &nbdclient.Request{Cmd: nbdclient.Write, Len: sector, Data: make([]byte, sector)}
		fill(stale.Data, locked(u.t, u.t.tick))
		if old.do(stale, peerTimeout) == nil {
			u.failf("a stale write has won: it was acknowledged after the fence")
		}
		err = u.verify(e, 0, blockSectors)
	}
	if err != nil {
		u.giveUp(e, err)
		return nil
	}
	return e
}

// fence bars all tokens that were used so far, and reports whether it has.
func (u *user) fence() bool {
	ctx, cancel := context.WithTimeout(u.t.ctx, 4*peerTimeout)
	defer cancel()
	m, name := u.t.machines[u.rng.IntN(len(u.t.machines))], locked(u.t, func() string { return u.v.name.now[0] })
	_, err := m.admin().ByID(u.v.uuid).Fence(ctx, name, client.FenceRequest{Client: "vm", Token: u.token + 1})
	u.t.tracef("%s fences the tokens to %d at %s: %v", u.host.name, u.token, m.name, err)
	return err == nil
}

// park asks the client of v to detach, and reports whether it has. It attaches again after resume.
func (t *trial) park(v *ledger) (resume func(), ok bool) {
	t.with(func() { v.user.parks++ })
	resume = func() { v.user.parks-- } // under the mutex
	if !t.eventually(6*peerTimeout, func() bool { return locked(t, func() bool { return v.user.resting }) }) {
		t.with(resume)
		return nil, false
	}
	return resume, true
}

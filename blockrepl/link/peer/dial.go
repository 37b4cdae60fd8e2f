package peer

import (
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// reach starts connecting to a peer. The caller holds configMu.
func (ls *Links) reach(p *server) {
	if ls.cfg.Self.Compare(p.id) < 0 {
		ls.wg.Go(func() { ls.keepLinked(p) })
	} else {
		ls.wg.Go(func() { ls.announce(p) })
		if ls.seeking {
			ls.wg.Go(func() { ls.seek(p) })
		}
	}
}

// Seek makes this server also dial the peers that normally dial it, since they may know only its old address.
func (ls *Links) Seek() {
	ls.configMu.Lock()
	defer ls.configMu.Unlock()
	if ls.seeking || ls.ctx.Err() != nil {
		return
	}
	ls.seeking = true
	for _, p := range ls.others() {
		if ls.cfg.Self.Compare(p.id) > 0 {
			ls.wg.Go(func() { ls.seek(p) })
		}
	}
}

// seek dials a peer that normally dials this server, whenever the link has been down for a while.
func (ls *Links) seek(p *server) {
	for clock.Sleep(ls.ctx, seekAfter/2+time.Duration(ls.cfg.Rand()%uint64(seekAfter/2))) && p.gone.Err() == nil {
		l := p.link.Load()
		if l == nil {
			ls.announce(p)
			continue
		}
		select {
		case <-l.done:
		case <-ls.ctx.Done():
		}
	}
}

// announce makes one attempt to dial a peer that normally dials this server, and that may be backing off when
// this server starts. The peer retries and reports failures itself.
func (ls *Links) announce(p *server) {
	err := ls.dial(p)
	var r *wire.RefusedError
	switch {
	case errors.As(err, &r) && r.Cause == wire.CauseSameID:
		p.noteFailure(ls, err) // report it here, because the peer dials only the other server that has this id
	case isAlert(err), isDistrusted(err):
		p.noteFailure(ls, err) // report it here, because only this handshake shows which certificate is refused
	case err != nil:
		ls.cfg.Logger.Debug("another server was not reached; retrying", "peer", p.id.String(), "err", err)
	}
}

// keepLinked dials a server whenever there is no link to it.
func (ls *Links) keepLinked(p *server) {
	wait := backoffMin
	for p.gone.Err() == nil {
		began := ls.cfg.Clock()
		most := backoffMax
		if l := p.link.Load(); l != nil { // the peer has dialled this server, so wait until that link ends
			select {
			case <-l.done:
			case <-ls.ctx.Done():
				return
			}
		} else if err := ls.dial(p); err != nil {
			p.noteFailure(ls, err)
			if errors.Is(err, syscall.ECONNREFUSED) { // the peer is stopped, so back off longer; it dials this server when it starts
				most *= time.Duration(1 + len(ls.others())/backoffServers)
			}
		}
		if ls.cfg.Clock().Sub(began) > backoffCalm {
			wait = backoffMin
		}
		// Jitter keeps servers that lost their links together from redialling together.
		jitter := time.Duration(ls.cfg.Rand() % uint64(wait/2))
		if !clock.Sleep(ls.ctx, wait/2+jitter) {
			return
		}
		wait = backoff.Between(backoffMin, most).Next(wait)
	}
}

// dialError strips the address from a net error, because the caller's message already has it.
type dialError struct{ error }

func (e dialError) Unwrap() error { return e.error }

func (e dialError) Error() string {
	err := e.error
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err
	}
	if call, ok := errors.AsType[*os.SyscallError](err); ok {
		err = call.Err
	}
	return err.Error()
}

// dial opens a link and blocks until it closes.
func (ls *Links) dial(p *server) error {
	addr := p.addr()
	conn, releaseSlot, err := ls.connectInSlot(p, addr)
	if errors.Is(err, errNeedless) {
		return nil
	}
	if err != nil {
		p.tried.Add(1)
		return fmt.Errorf("dial server %s at %s: %w", p.id, addr, dialError{err})
	}
	l, err := ls.handshake(conn, p)
	releaseSlot()
	p.stalled.Store(timedOut(err))
	if err != nil {
		conn.Close()
		p.tried.Add(1) // try the next address, because another server may have taken over this one
		return fmt.Errorf("open a link to server %s at %s: %w", p.id, addr, withClock(err))
	}
	l.run()
	return nil
}

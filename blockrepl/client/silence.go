package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// A hung or partitioned server keeps its client connections open, so requests could wait there forever while
// another server has become master. This file detects that with probes, without mistaking a slow server for a
// dead one.

const (
	// silenceFirst is how long requests may go without any reply before the server is probed. The second
	// probe follows after silenceAgain, and the interval then doubles up to silenceMost.
	silenceFirst = 250 * time.Millisecond
	silenceAgain = 2 * time.Second
	silenceMost  = 30 * time.Second
	// silenceSlow is the longer wait before a first probe that applies for silenceMost after a probe turned out to be
	// needless. Without it, a slow server would be probed for each request.
	silenceSlow = time.Second
	// silenceHere is how long the current server may leave a probe unanswered before the other servers are probed.
	silenceHere = 500 * time.Millisecond
	// silenceGrace is the extra time that the current server gets after another has answered. When a missing
	// master returns, all servers answer at almost the same moment.
	silenceGrace = 200 * time.Millisecond
	// probeTimeout bounds one probe, in case its connection is lost.
	probeTimeout = 10 * time.Second
	probePause   = 500 * time.Millisecond // between probes of one server
	probeBytes   = 512                    // bytes
)

// silence decides when to probe a server that answers no requests. It has no clock and no I/O. The zero value
// is ready.
type silence struct {
	ask   time.Time // time of the next probe; zero if no request is pending
	asked int       // probes since the last reply to a request
	// Set once a first wait for replies has ended. A probe during that wait does not mark the server as slow, because
	// the wait may have been for the kernel to resend its requests.
	served    bool
	slowUntil time.Time // until when the server counts as slow
}

// look reports whether to probe the server now. wait says whether requests are pending, and answered whether any
// request was answered since the last call.
func (s *silence) look(now time.Time, wait, answered bool) (ask bool) {
	switch {
	case !wait || answered:
		if s.asked > 0 && s.served {
			s.slowUntil = now.Add(silenceMost)
		}
		s.ask = time.Time{}
		s.asked = 0
		s.served = true
	case s.ask.IsZero() && now.Before(s.slowUntil):
		s.ask = now.Add(silenceSlow)
	case s.ask.IsZero():
		s.ask = now.Add(silenceFirst)
	case !now.Before(s.ask):
		s.ask = now.Add(backoff.Between(silenceAgain, silenceMost).After(s.asked + 1))
		s.asked++
		return true
	}
	return false
}

// probeResults holds the servers' answers to a round of probes.
type probeResults struct {
	at         Addr          // the server in use
	unanswered time.Duration // time since the server in use was probed
	here       bool          // the server in use has answered its probe
	elsewhere  Addr          // the first other server that accepts this client, or ""
	since      time.Duration // time since the server elsewhere answered
}

// verdict returns the server to use, or "" if undecided, and whether to probe the other servers. The others are not
// probed while the current server may merely be slow.
func (h probeResults) verdict() (next Addr, others bool) {
	switch {
	case h.here:
		return h.at, false
	case h.unanswered < silenceHere:
		return "", false
	case h.since < silenceGrace:
		return "", true
	}
	return h.elsewhere, true
}

// Lookout probes whether a server that answers no requests still serves the volume. It is not safe for
// concurrent use. An idle or healthy connection causes no probes.
type Lookout struct {
	As      Opener // supplies the client's name and the TLS settings for the probes
	Volume  string
	Servers []Addr
	// Token is the current connection's fencing token, or 0 if the connection is read-only. With a token, a probe of
	// another server succeeds even before a new master is elected, which follows soon if the current server hangs.
	Token uint64

	at      Addr // the server that the field silence is tracking
	silence silence
	answers int64
	// State of the running probe; nil if there is none.
	found    chan Addr
	answered chan struct{} // closed after the send on found
	stop     context.CancelFunc
}

// Answered returns a channel that is closed when the running probe has a result. The caller should then call Look at
// once.
func (l *Lookout) Answered() <-chan struct{} { return l.answered }

// Look starts probes when requests stay unanswered, and returns their result. Call it a few times a second with the
// current server at, whether requests are pending, and the total number of replies.
//
// It returns "" if there is nothing to do, and at if the current server is merely slow. It returns another server to
// switch to if that server serves the volume while the current one does not. It also does so if the other server
// accepts this client while the current one does not even send the NBD greeting.
func (l *Lookout) Look(now time.Time, at Addr, waits bool, answers int64) (next Addr) {
	if at != l.at {
		l.at = at
		l.silence = silence{}
	}
	answered := answers != l.answers
	l.answers = answers
	ask := l.silence.look(now, waits, answered)
	if !waits || answered {
		l.Close()
		return ""
	}
	select {
	case next = <-l.found:
		l.stop()
		l.stop = nil
		l.found = nil
		l.answered = nil
	default:
		if ask && l.found == nil {
			var ctx context.Context
			ctx, l.stop = context.WithCancel(context.Background())
			found := make(chan Addr, 1)
			answered := make(chan struct{})
			as := l.As
			token := l.Token
			servers := l.Servers
			l.found = found
			l.answered = answered
			go func() {
				defer close(answered)
				found <- as.serving(ctx, l.Volume, at, servers, token)
			}()
		}
	}
	return next
}

// Close cancels a running probe and waits for its goroutine.
func (l *Lookout) Close() {
	if l.stop == nil {
		return
	}
	l.stop()
	<-l.found
	l.stop = nil
	l.found = nil
	l.answered = nil
}

// serving finds a server that serves the volume, by probing with a small read on a new connection. It returns the
// current server, at, if that answers; another server if that answers while the current one stays silent; or "" if ctx
// ends first. If the current server still sends the NBD greeting, serving does not switch to a server that has no
// master either, because the client would cycle among the servers until a master is back.
func (o *Opener) serving(ctx context.Context, volume string, at Addr, servers []Addr, token uint64) Addr {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	replies := make(chan Addr, 1+len(servers))
	var alive atomic.Bool // the current server has sent the NBD greeting
	ask := func(server Addr, token uint64, enough func(error) bool) {
		all.Go(func() {
			for ctx.Err() == nil {
				err := o.serves(ctx, volume, server, token, func() { alive.CompareAndSwap(false, server == at) })
				if ctx.Err() == nil && enough(err) {
					replies <- server
					return
				}
				pause(ctx, probePause)
			}
		})
	}
	h := probeResults{at: at}
	began := time.Now()
	ask(at, 0, func(err error) bool { return !unanswered(err) })
	patience := time.NewTimer(silenceHere)
	defer patience.Stop()
	var answered time.Time
	for asked := false; ; {
		select {
		case server := <-replies:
			if server == at {
				h.here = true
			} else if h.elsewhere == "" {
				h.elsewhere = server
				answered = time.Now()
				patience.Reset(silenceGrace)
			}
		case <-patience.C:
		case <-ctx.Done():
			return ""
		}
		h.unanswered = time.Since(began)
		if h.elsewhere != "" {
			h.since = time.Since(answered)
		}
		next, others := h.verdict()
		if next != "" {
			return next
		}
		if alive.Load() {
			token = 0
		}
		for _, server := range servers {
			if others && !asked && server != at {
				ask(server, token, func(err error) bool { return err == nil || token != 0 && saysVolumeLost(err) })
			}
		}
		asked = asked || others
	}
}

// saysVolumeLost reports whether a server has refused a probe because this client has lost the volume. The client must then
// connect to that server to get the error, or it would wait at its silent server forever.
func saysVolumeLost(err error) bool {
	no, refused := errors.AsType[*nbdclient.Refusal](err)
	return errors.Is(err, ErrHeld) || refused && ReadOldToken(no.Text) != nil
}

// unanswered reports whether a probe failed without any response from the server.
func unanswered(err error) bool {
	return errors.Is(err, errSilent) || errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH) || errors.Is(err, syscall.ETIMEDOUT)
}

// serves probes a server with a small read, which succeeds only if it has a master backed by a majority. With
// a token, being admitted as a writer is enough. It calls greeted when the server's greeting arrives.
func (o *Opener) serves(ctx context.Context, volume string, server Addr, token uint64, greeted func()) error {
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, errSilent)
	defer cancel()
	conn, err := o.dial(ctx, server, probeTimeout, func(h *nbdclient.Handshake) (*nbdclient.Conn, error) {
		greeted()
		return h.Go(ExportName{Volume: volume, Client: o.Client, ReadOnly: token == 0, Token: token, Backup: o.Backup, At: o.At}.String())
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	if o.Backup { // skip the read, because it would test only the archive, which all servers share
		return conn.Disconnect()
	}
	if token != 0 {
		if conn.Export.ReadOnly() {
			return ErrHeld
		}
		return conn.Disconnect()
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	err = conn.Do(&nbdclient.Request{Cmd: nbdclient.Read, Len: probeBytes, Data: make([]byte, probeBytes)})
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err == nil {
		_ = conn.Disconnect() // best effort; the server notices the close
	}
	return err
}

package peer

import (
	"log/slog"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Each link has one heartbeat, which all volumes share. Neither a disk nor queued data can delay it, so a link that carries nothing
// means that the host or the network has failed. The volumes then get replica.Silent, and the doors Links.Silent.

// period returns the interval of this server's heartbeats on the link. They are frequent only while a volume or a door
// (proxy) depends on the peer.
func (l *Link) period() time.Duration {
	if l.users.any() || l.server.tunnels.Load() > 0 {
		return min(l.links.cfg.Silence/silentBeats, l.links.cfg.Timeout/timeoutBeats)
	}
	return l.links.cfg.Timeout
}

// watch sends heartbeats, reports a silent peer, and closes a dead link.
func (l *Link) watch(quit chan struct{}) {
	cfg := &l.links.cfg
	var sending sync.WaitGroup
	defer sending.Wait()
	t := time.NewTimer(cfg.Timeout)
	defer t.Stop()
	var theirs time.Duration // the heartbeat period that the peer last announced
	for silent := false; ; {
		period := l.period()
		l.sendBeat(&sending, period)
		if every := time.Duration(l.heartbeatMonitor.every.Load()); every != theirs {
			// The peer has changed its heartbeat period. Count its silence from zero, because a gap under a slower
			// period says nothing about the link.
			theirs = every
			l.heartbeatMonitor.quiet = 0
		}
		if theirs > 0 {
			period = min(period, max(theirs, beatLeast))
		}
		t.Reset(clock.UntilBeat(cfg.Clock().Sub(l.links.began), period))
		select {
		case <-quit:
			return
		case <-l.repace:
			continue
		case <-t.C:
		}
		dead, gap := l.heartbeatMonitor.beat(period, cfg.Timeout)
		if dead != "" {
			l.Close(dead)
			return
		}
		silent = l.judgeSilence(gap, theirs, silent)
		if l.heartbeatMonitor.isLate(theirs) {
			l.postArriving(period)
		}
		l.window.Tick(l.heartbeatMonitor.isStuck())
		l.announceQueued(silent)
		l.postDetours()
		l.checkStable(cfg.Clock())
	}
}

// sendBeat writes a heartbeat. It bypasses the writer goroutine, which may be reading a slow journal. While another
// write is in progress, the heartbeat queues with the volumes' messages.
func (l *Link) sendBeat(sending *sync.WaitGroup, period time.Duration) {
	m := &wire.Beat{Every: int64(period)}
	select {
	case l.writing <- struct{}{}:
	default:
		l.Send(0, m)
		return
	}
	sending.Go(func() {
		defer func() { <-l.writing }()
		var w wire.Writer
		_ = w.Add(0, m) // a heartbeat is too small to exceed a limit
		if _, err := l.write(&w, nil); err != nil {
			l.Close(l.broke(err))
		}
	})
}

// onBeat notes the period and the delay of the peer's heartbeats.
func (l *Link) onBeat(every int64) {
	l.heartbeatMonitor.beaten.Store(true)
	every = min(max(0, every), int64(beatMost))
	cfg := &l.links.cfg
	l.heartbeatMonitor.delay.Store(int64(l.beats.note(time.Duration(cfg.Clock()), time.Duration(every), cfg.Silence)))
	if l.heartbeatMonitor.every.Swap(every) != every {
		clock.Signal(l.repace)
	}
}

// judgeSilence returns whether the peer counts as silent now, and tells the volumes if that differs from was. gap is
// the length of a silence that has just ended, and every is the peer's heartbeat period.
func (l *Link) judgeSilence(gap, every time.Duration, was bool) bool {
	cfg := &l.links.cfg
	p := l.server
	now := time.Duration(cfg.Clock())
	if every == 0 {
		return false
	}
	p.silenceTimeout.learn(now, gap, every, cfg.Timeout, was)
	p.silenceTimeout.learn(now, time.Duration(l.heartbeatMonitor.delay.Swap(0)), every, cfg.Timeout, false)
	limit := p.silenceTimeout.limit(now, every, cfg.Silence)
	is := l.heartbeatMonitor.quiet >= limit || was && l.heartbeatMonitor.quiet > 0
	if is == was {
		l.postSilent(l.untold.due(l.heartbeatMonitor.quiet))
		return is
	}
	if was && gap < cfg.Timeout {
		l.log(slog.LevelInfo, "a peer that seemed down was only slow, so its timeout is longer from now on", "silent_for", gap, "limit", limit)
	}
	p.setSilent(is)
	volumes := l.users.list()
	l.untold = untold{}
	// No volume waits beyond Timeout, because a quiescent one has no timer of its own to notice the silence.
	if quiet := l.heartbeatMonitor.quiet; is && quiet < cfg.Timeout {
		volumes = l.untold.postpone(volumes, min(quiet+cfg.Timeout*headStartSixteenths/16, cfg.Timeout))
	}
	l.postSilent(volumes)
	return is
}

// postArriving tells the volumes that the peer's messages lie behind bytes that are still arriving.
func (l *Link) postArriving(period time.Duration) {
	for _, v := range l.users.list() {
		v.Post(replica.Arriving{Peer: l.Peer(), Session: l.session, For: period})
		l.prolongDetours(v)
	}
}

// postSilent tells volumes for how long the peer has been silent.
func (l *Link) postSilent(volumes []Volume) {
	for _, v := range volumes {
		v.Post(replica.Silent{Peer: l.Peer(), Session: l.session, For: l.heartbeatMonitor.quiet})
	}
}

// Silent returns a channel that is closed once a peer's host has fallen silent. After it is heard again, Silent
// returns a new one. The channel of an unknown server is nil.
func (ls *Links) Silent(id record.ServerID) <-chan struct{} {
	p := ls.others()[id]
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.silent
}

func (p *server) setSilent(is bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch was := clock.IsClosed(p.silent); {
	case is && !was:
		close(p.silent)
	case was && !is:
		p.silent = make(chan struct{})
	}
}

// countTunnel adds n to the tunnels from and to p.
func (p *server) countTunnel(n int32) {
	first := p.tunnels.Add(n) == n
	if l := p.link.Load(); l != nil && first {
		clock.Signal(l.repace)
	}
}

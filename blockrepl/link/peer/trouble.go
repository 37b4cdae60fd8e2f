package peer

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// trouble tracks why links to a peer fail to come up. Each kind of failure is logged once, and again only
// after a different kind.
type trouble struct {
	now   error  // the latest failure to link; nil when there is a link
	last  string // the kind that was logged last
	lines loglimit.Lines
}

// shouldLog reports whether a failure of this kind should be logged.
func (t *trouble) shouldLog(now replica.Time, kind string) bool {
	if kind == t.last {
		return false
	}
	_, ok := t.lines.Pass(now, kind)
	if ok {
		t.last = kind
	}
	return ok
}

// end resets the log suppression once a link is stable.
func (t *trouble) end() {
	t.last = ""
	t.lines.Reset()
}

// flaps counts links that broke soon after coming up, for example because a firewall resets them. That
// repeats as fast as the backoff allows, so the log reports only the start of the flapping, a count once a
// minute, and the recovery. Status shows it throughout.
type flaps struct {
	total  uint64 // short-lived links since this server started
	row    int    // short-lived links since the last stable one
	going  bool   // the log has reported the flapping, so further ups and downs are logged at debug level
	lines  loglimit.Lines
	last   replica.Time
	reason string
	probed replica.Time // the last probe during flapping that found the peer alive, or is under way
}

// broke records a closed link and its lifetime. It returns the number of flaps to log now, or 0.
func (f *flaps) broke(now replica.Time, lived time.Duration, reason string) (fresh int) {
	if lived >= flapLife {
		f.over()
		return 0
	}
	f.total++
	f.row++
	f.last = now
	f.reason = reason
	if f.row < flapMany {
		return 0
	}
	left, ok := f.lines.Pass(now, "")
	switch {
	case !ok:
		return 0
	case !f.going:
		f.going = true
		return f.row
	}
	return left + 1
}

// mayProbe reports whether to check now if the peer's process has exited.
func (f *flaps) mayProbe(now replica.Time) bool {
	if f.row < flapMany {
		return true
	}
	if f.probed != 0 && now.Sub(f.probed) < flapProbeEvery {
		return false
	}
	f.probed = now
	return true
}

// exited records that the peer's process has ended, which explains the broken links. Flapping that was already
// logged lasts until a link holds.
func (f *flaps) exited() {
	f.probed = 0
	if !f.going {
		f.row = 0
	}
}

// over ends the flapping, when a link is stable or none comes up. It returns the number of flaps, or 0 if
// they were never logged.
func (f *flaps) over() (row int) {
	if f.going {
		row = f.row
	}
	f.row = 0
	f.going = false
	f.lines.Reset()
	return row
}

// settleLocked ends the flapping state if no link has broken for flapEvery, as when the peer is down.
func (p *server) settleLocked(now replica.Time) {
	if p.flaps.going && now.Sub(p.flaps.last) >= flapEvery {
		p.flaps.over()
		p.trouble.end()
	}
}

// upLevel returns the log level for "link up".
func (p *server) upLevel(now replica.Time) slog.Level {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.settleLocked(now)
	if p.flaps.going {
		return slog.LevelDebug
	}
	return slog.LevelInfo
}

// down logs the end of the link.
func (l *Link) down() {
	p, now := l.server, l.links.cfg.Clock()
	level := slog.LevelInfo
	fresh := 0
	l.checkStable(now) // the link's watchdog may not have noticed yet that the link had become stable

	// A link closed by shutdown is not a flap. A replaced link is: either it broke on the peer's side, or two
	// servers share an id.
	if l.links.ctx.Err() == nil {
		p.mu.Lock()
		fresh = p.flaps.broke(now, now.Sub(l.up), l.reason)
		if p.flaps.going {
			level = slog.LevelDebug
		}
		p.mu.Unlock()
	}
	l.log(level, "link down", "reason", l.reason)
	if fresh > 0 {
		l.log(slog.LevelWarn, "link breaks again and again", "times", fresh, "reason", l.reason)
	}
}

// checkStable clears the failure state once the link has lasted flapLife. It is called periodically.
func (l *Link) checkStable(now replica.Time) {
	if now.Sub(l.up) < flapLife {
		return
	}
	l.server.mu.Lock()
	row := l.server.flaps.over()
	l.server.trouble.end()
	l.server.mu.Unlock()
	if row > 0 {
		l.log(slog.LevelInfo, "link holds again", "broke", row)
	}
}

func (p *server) status(now replica.Time) (trouble string, total uint64) {
	linked := p.link.Load() != nil
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.flaps.going && (linked || now.Sub(p.flaps.last) < flapEvery):
		trouble = fmt.Sprintf("the link breaks again and again, %d times so far, the last one: %s", p.flaps.row, p.flaps.reason)
	case !linked && p.trouble.now != nil:
		trouble = p.trouble.now.Error()
	}
	return trouble, p.flaps.total
}

// noteFailure records why there is no link, and logs it at a limited rate.
func (p *server) noteFailure(ls *Links, err error) {
	if ls.ctx.Err() != nil {
		return
	}
	kind := "no link to server"
	var r *wire.RefusedError
	var dial *net.OpError
	switch {
	case errors.As(err, &r):
		kind = fmt.Sprintf("server does not agree (cause %d)", r.Cause)
	case errors.As(err, &dial) && dial.Op == "dial":
		kind = "server not reached" // logged as a separate kind, so that a refusal by a peer that has just started is still logged
	}
	now := ls.cfg.Clock()
	p.mu.Lock()
	p.settleLocked(now)
	p.trouble.now = err
	level := slog.LevelDebug
	if p.trouble.shouldLog(now, kind) {
		level = slog.LevelWarn
	}
	p.mu.Unlock()
	ls.cfg.Logger.Log(ls.ctx, level, kind, "peer", p.id.String(), "err", err)
}

// Status returns why links to a peer fail or flap, and the total number of flaps. The reason is "" while a
// link is stable or if the peer is the dialling side.
func (ls *Links) Status(id record.ServerID) (trouble string, flaps uint64) {
	if p := ls.others()[id]; p != nil {
		return p.status(ls.cfg.Clock())
	}
	return "", 0
}

// Advice returns the remedy if there is no link to a peer because one of the two refuses the other. Otherwise it
// returns no advice.
func (ls *Links) Advice(id record.ServerID) client.Advice {
	p := ls.others()[id]
	if p == nil || p.link.Load() != nil {
		return finding.None
	}
	p.mu.Lock()
	err := p.trouble.now
	p.mu.Unlock()
	switch _, refused := errors.AsType[*wire.RefusedError](err); {
	case refused:
		return finding.Manual("correct the cause of this refusal; the servers then connect by themselves")
	case expired(err):
		return finding.Advise("compare the clocks of %s and %s; if they are right: %v", ls.cfg.Self, id,
			finding.Asserting("the clocks are right", finding.Run("cert renew")))
	case isDistrusted(err), isAlert(err): // the command is no step, because the directory of the CA is not known
		return finding.Advise("%s and %s need the same ca-cert.pem, and valid certificates from that CA: "+
			"replace the wrong one ("+finding.Run("cert create", "--for-server", "ID=HOST").Text+"), and reload its server", ls.cfg.Self, id)
	}
	return finding.None
}

package peer

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// trouble is what keeps links to a server from coming up. Each kind of it is logged once, and once more when
// another kind came between.
type trouble struct {
	now   error  // nil when there is a link
	last  string // the kind that was logged last
	lines loglimit.Lines
}

// news reports whether a kind is to be logged.
func (t *trouble) news(now replica.Time, kind string) bool {
	if kind == t.last {
		return false
	}
	_, ok := t.lines.Pass(now, kind)
	if ok {
		t.last = kind
	}
	return ok
}

// end makes all kinds news again, when a link holds.
func (t *trouble) end() {
	t.last = ""
	t.lines.Reset()
}

// flaps are the links to another server that broke soon after they were up, as where a
// firewall resets them. It happens as often as the back-off lets it, so after the first
// ones the log says that it does, then once a minute how often, and when a link holds;
// status says it all the time.
type flaps struct {
	total  uint64 // of this server's life
	row    int    // one after the other, none that held between
	going  bool   // it was logged; ups and downs are for debugging meanwhile
	lines  loglimit.Lines
	last   replica.Time
	reason string
}

// broke counts a link that lived so long. fresh > 0: that many are to be logged.
func (f *flaps) broke(now replica.Time, lived time.Duration, reason string) (fresh int) {
	if lived >= flapLife {
		f.over()
		return 0
	}
	f.total++
	f.row++
	f.last, f.reason = now, reason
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

// over ends it when a link holds, or when none comes up any more; it gives how often
// links broke, 0 if that was not logged.
func (f *flaps) over() (row int) {
	if f.going {
		row = f.row
	}
	f.row, f.going = 0, false
	f.lines.Reset()
	return row
}

// settleLocked ends the flapping of a server that was away meanwhile: not even that any more.
func (p *server) settleLocked(now replica.Time) {
	if p.flaps.going && now.Sub(p.flaps.last) >= flapEvery {
		p.flaps.over()
		p.trouble.end()
	}
}

// upLevel is how loud a link is that comes up.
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
	level, fresh := slog.LevelInfo, 0
	l.holds(now) // the watch may not have looked

	// Else it is this server's doing, and the last one. One that a newer link replaces has
	// broken, too: on the other side, or another server has its id.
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

// holds is called now and then while the link lives.
func (l *Link) holds(now replica.Time) {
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

// troubled notes, and now and then logs, why there is no link.
func (p *server) troubled(ls *Links, err error) {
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
		kind = "server not reached" // news when it was: it may be starting, then refuse our certificate
	}
	now := ls.cfg.Clock()
	p.mu.Lock()
	p.settleLocked(now)
	p.trouble.now = err
	level := slog.LevelDebug
	if p.trouble.news(now, kind) {
		level = slog.LevelWarn
	}
	p.mu.Unlock()
	ls.cfg.Logger.Log(ls.ctx, level, kind, "peer", p.id.String(), "err", err)
}

// Status says for status what keeps links to a server from coming up or from holding, ""
// while one holds or where the other server makes them, and how many have broken soon
// after they were up.
func (ls *Links) Status(id record.ServerID) (trouble string, flaps uint64) {
	if p := ls.others()[id]; p != nil {
		return p.status(ls.cfg.Clock())
	}
	return "", 0
}

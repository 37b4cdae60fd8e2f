package peer

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestBrokenLinkIsReportedOnceAMinute(t *testing.T) {
	for _, tt := range []struct {
		name  string
		lived time.Duration // of each link, a second after the one before
		links int
		want  []int // the logged counts, in order
	}{
		{"a few", time.Second, flapMany - 1, nil},
		{"many", time.Second, 100, []int{flapMany, 30, 30, 30}},
		{"each lives long", flapLife, 100, nil},
		{"each lives almost long", flapLife - 1, flapMany + 3, []int{flapMany, 2}},
	} {
		f := &newServer(record.ServerID{}, nil).flaps
		var got []int
		now := replica.Time(time.Hour)
		for range tt.links {
			now = now.Add(tt.lived + time.Second)
			if n := f.broke(now, tt.lived, "reset"); n > 0 {
				got = append(got, n)
			}
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: reported %v, want %v", tt.name, got, tt.want)
		}
		if row := f.over(); row > 0 != (tt.want != nil) || f.over() != 0 {
			t.Errorf("%s: at the end %d are reported", tt.name, row)
		}
	}
}

// Bug: a peer that alternated between rejecting the link and being unreachable was logged every time.
func TestAlternatingProblemsAreReportedOnceAMinute(t *testing.T) {
	var log bytes.Buffer
	now := replica.Time(time.Hour)
	ls := &Links{ctx: t.Context(), cfg: Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), Clock: func() replica.Time { return now }}}
	p := newServer(record.ServerID{}, nil)
	for range 600 { // two minutes
		now = now.Add(200 * time.Millisecond)
		p.noteFailure(ls, errors.New("a handshake that ends"))
		p.noteFailure(ls, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED})
	}
	if n := strings.Count(log.String(), "\n"); n < 2 || n > 6 {
		t.Errorf("%d lines, want two a minute:\n%s", n, log.String())
	}
}

// Bug: a failure that returned within a minute, after a different one, was never logged again, so the log
// ended with the wrong one.
func TestPersistentProblemIsLoggedLast(t *testing.T) {
	var log bytes.Buffer
	now := replica.Time(time.Hour)
	ls := &Links{ctx: t.Context(), cfg: Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), Clock: func() replica.Time { return now }}}
	p := newServer(mustID("b"), nil)
	dial := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	p.noteFailure(ls, dial)
	p.noteFailure(ls, errors.New("a handshake that ends"))
	for range 120 {
		now = now.Add(time.Second)
		p.noteFailure(ls, dial)
	}
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	if len(lines) != 3 || !strings.Contains(lines[2], "not reached") {
		t.Errorf("got %q, want the trouble that lasts at the end", lines)
	}

	// A link that holds ends it all: the next time is news.
	l := &Link{links: ls, server: p, up: now, conn: nil}
	l.checkStable(now.Add(flapLife))
	log.Reset()
	if p.noteFailure(ls, dial); !strings.Contains(log.String(), "not reached") {
		t.Error("a server that is gone, after a link that held, was not reported")
	}
}

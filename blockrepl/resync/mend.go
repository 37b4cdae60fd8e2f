package resync

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/pending"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Journal is what a Mender knows of the volume whose journal it mends.
type Journal interface {
	Log() *journal.Log
	Record(seq record.Seq) (*record.Record, error) // from the journal, or from memory
	Links() []Link                                 // that are up
	Alone() bool                                   // the cluster has no other server
	Mending(seq record.Seq)                        // the record is damaged, and the other servers are asked for it
	Mended()                                       // records can be read that could not
	Unreadable(seq record.Seq)                     // no other server has the record, or the disk fails
	Say(level slog.Level, text string, args ...any)
}

// Mender fetches damaged records of a journal from other servers.
//
// Comes from: whoever reads the journal and finds a damaged record. Does: asks the other servers for it,
// one after the other. Goes to: journal.Replace, which takes only the very record that the chain of sums
// expects; so nobody decides here what a number means, and a peer that lies changes nothing.
type Mender struct {
	v      Journal
	tag    uint64
	log    *slog.Logger
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	run     chan struct{}                   // holds a token while a run of records is fetched: two would get into each other's way
	answers pending.Answers[*record.Record] // by number; nil from a server that has no such record
	mended  atomic.Uint64

	mu      sync.Mutex
	begun   map[record.Seq]bool // in the background
	looking map[record.Seq]bool // for MendThen
}

// NewMender makes the mender of the volume with that tag.
func NewMender(v Journal, tag uint64, log *slog.Logger) *Mender {
	m := &Mender{v: v, tag: tag, log: log, run: make(chan struct{}, 1), begun: map[record.Seq]bool{}, looking: map[record.Seq]bool{}}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// Stop ends what is under way; nothing begins after it.
func (m *Mender) Stop() {
	m.mu.Lock()
	m.cancel() // under mu: Begin starts nothing while Wait is under way
	m.mu.Unlock()
	m.wg.Wait()
}

// Count is how many records were mended.
func (m *Mender) Count() uint64 { return m.mended.Load() }

// Mend repairs the record that err says is damaged, and reports whether it did.
// It waits for other servers, but not for long.
func (m *Mender) Mend(err error) bool {
	var c *journal.CorruptError
	if !errors.As(err, &c) {
		return false
	}
	m.v.Say(slog.LevelWarn, "journal record is damaged; asking the other servers for it", "seq", c.Seq, "err", err)
	for range mendTries {
		for _, l := range m.v.Links() {
			if m.fetchRun(l, c.Seq) {
				return true
			}
		}
		if m.v.Alone() || !clock.Sleep(m.ctx, mendAgain) {
			return false
		}
	}
	return false
}

// Begin mends in the background, for a reader that cannot wait: the writer of the
// link over which the answer would have to come. Then the volume hears that it can read on, or
// that it cannot, where no other server has what is missing, or where the disk gives nothing that
// could be replaced. seq is where the reading began.
func (m *Mender) Begin(seq record.Seq, err error) {
	var c *journal.CorruptError
	if errors.As(err, &c) {
		seq = c.Seq
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil || m.begun[seq] {
		return
	}
	m.begun[seq] = true
	m.wg.Go(func() {
		m.v.Mending(seq)
		mended := m.Mend(err)
		if c == nil {
			clock.Sleep(m.ctx, mendAgain) // a disk that fails is not asked again at once
		}
		m.mu.Lock()
		delete(m.begun, seq) // before those who wait go on
		m.mu.Unlock()
		switch {
		case mended:
			m.v.Mended()
		case m.ctx.Err() == nil:
			m.log.Error("journal record cannot be read and was not mended", "seq", seq, "err", err)
			m.v.Unreadable(seq)
		}
	})
}

// MendThen mends in the background what hides the sum of record seq, and calls again, whether it could or
// not. While one call for a number is under way its again is for all who ask. False when err is no damage, or
// the volume ends: again is not called then.
func (m *Mender) MendThen(seq record.Seq, err error, again func()) bool {
	var c *journal.CorruptError
	m.mu.Lock()
	defer m.mu.Unlock()
	if !errors.As(err, &c) || m.ctx.Err() != nil {
		return false
	}
	if m.looking[seq] {
		return true
	}
	m.looking[seq] = true
	m.wg.Go(func() {
		m.Mend(err)
		m.mu.Lock()
		delete(m.looking, seq) // before again: who asks from now on is answered anew
		m.mu.Unlock()
		again()
	})
	return true
}

// fetchRun asks one server for a record and for the damaged ones behind it: a bad
// block of a table has many. Each is the proof of the one before, so the last comes
// first.
func (m *Mender) fetchRun(l Link, seq record.Seq) bool {
	select {
	case m.run <- struct{}{}:
	default:
		select {
		case m.run <- struct{}{}:
		case <-m.ctx.Done():
			return false
		}
		if rec, err := m.v.Log().Get(seq); err == nil { // the run before had it
			rec.Free()
			<-m.run
			return true
		}
	}
	defer func() { <-m.run }()
	last := m.damagedThrough(seq)
	for at := last; at >= seq; at-- {
		if !m.fetch(l, at) {
			return false
		}
	}
	m.log.Info("damaged journal records were fetched again", "peer", l.Peer().String(), "seq", seq, "through", last)
	return true
}

// damagedThrough is the last of the damaged records that follow seq without a gap.
func (m *Mender) damagedThrough(seq record.Seq) record.Seq {
	for n := 0; n < mendRun && m.ctx.Err() == nil; n++ {
		rec, err := m.v.Log().Get(seq + 1)
		if err == nil {
			rec.Free()
		}
		var c *journal.CorruptError
		if !errors.As(err, &c) {
			break
		}
		seq++
	}
	return seq
}

// fetch asks one server for one record.
func (m *Mender) fetch(l Link, seq record.Seq) bool {
	answer := m.answers.AskFor(uint64(seq))
	defer m.answers.Drop(uint64(seq))
	l.Send(m.tag, &wire.Fetch{Seq: seq})
	timer := time.NewTimer(mendWait)
	defer timer.Stop()
	select {
	case rec := <-answer:
		return rec != nil && m.replace(l, rec)
	case <-timer.C:
	case <-l.Done():
	case <-m.ctx.Done():
	}
	return false
}

func (m *Mender) replace(l Link, rec *record.Record) bool {
	if err := m.v.Log().Replace(rec); err != nil {
		m.v.Say(slog.LevelWarn, "another server's record does not mend ours", "peer", l.Peer().String(), "seq", rec.Seq, "err", err)
		return false
	}
	m.mended.Add(1)
	return true
}

// Deliver takes another server's answer. It does not wait.
func (m *Mender) Deliver(f *wire.Fetched) {
	var rec *record.Record
	if len(f.Records) == 1 && f.Records[0].Seq == f.Seq {
		rec = f.Records[0]
	}
	m.answers.Deliver(uint64(f.Seq), rec)
}

// Lend answers another server that asks for a record.
func (m *Mender) Lend(l Link, f *wire.Fetch) {
	out := &wire.Fetched{Seq: f.Seq}
	if rec, err := m.v.Record(f.Seq); err == nil {
		out.Records = []*record.Record{rec}
	} else {
		m.log.Debug("a record that another server asks for is not here", "peer", l.Peer().String(), "seq", f.Seq, "err", err)
	}
	l.Send(m.tag, out)
}

package resync

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pending"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Journal is a Mender's view of its volume.
type Journal interface {
	Log() *journal.Log
	Record(seq record.Seq) (*record.Record, error) // from the journal, or from memory
	Links() []Transport                            // the links to peers that are up
	Alone() bool                                   // the cluster has no other server
	Mending(seq record.Seq)                        // reports that a damaged record is being fetched from the peers
	Mended()                                       // reports that damaged records are readable again
	Unreadable(seq record.Seq)                     // reports that a record cannot be repaired: no other server has it, or the disk fails
	Say(level slog.Level, text string, args ...any)
}

// Mender fetches damaged records of a journal from other servers.
//
// Comes from: any reader that finds a damaged journal record. Does: requests it from each peer in turn. Goes
// to: journal.Replace, which accepts only the record that the checksum chain expects, so a wrong record from
// a peer does no harm.
type Mender struct {
	v    Journal
	tag  uint64
	log  *slog.Logger
	jobs *jobs.Runner
	ctx  context.Context // ends when jobs stops

	run      chan struct{}                   // a lock, held by fetchRun, because concurrent repairs of consecutive records would interfere
	answers  pending.Answers[*record.Record] // by record number; the answer is nil from a server that has no such record
	repaired atomic.Uint64

	mu      sync.Mutex
	begun   map[record.Seq]bool // the records that Begin is repairing in the background
	looking map[record.Seq]bool // the records for which MendThen is running a repair in the background
}

// NewMender returns the Mender for the volume with that tag. It stops with runner.
func NewMender(v Journal, tag uint64, runner *jobs.Runner, log *slog.Logger) *Mender {
	return &Mender{v: v, tag: tag, log: log, jobs: runner, ctx: runner.Context(), run: make(chan struct{}, 1), begun: map[record.Seq]bool{}, looking: map[record.Seq]bool{}}
}

// Count returns the number of repaired records.
func (m *Mender) Count() uint64 { return m.repaired.Load() }

// Mend repairs the damaged record that err names, and reports whether it succeeded. It waits a bounded time
// for the peers.
func (m *Mender) Mend(err error) bool {
	c, damaged := errors.AsType[*journal.CorruptError](err)
	if !damaged {
		return false
	}
	m.v.Say(slog.LevelWarn, "journal record is damaged; asking the other servers for it", "seq", c.Seq, "err", err)
	for range repairTries {
		for _, l := range m.v.Links() {
			if m.fetchRun(l, c.Seq) {
				return true
			}
		}
		if m.v.Alone() || !clock.Sleep(m.ctx, repairPause) {
			return false
		}
	}
	return false
}

// Begin repairs in the background, for a caller that must not block, such as the writer of the link that the
// repair needs. It then calls Mended, or Unreadable if no peer has the record or err is a disk error rather
// than damage. seq is where the failed read began.
func (m *Mender) Begin(seq record.Seq, err error) {
	c, damaged := errors.AsType[*journal.CorruptError](err)
	if damaged {
		seq = c.Seq
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.begun[seq] {
		return
	}
	m.begun[seq] = m.jobs.Go(func(context.Context) {
		m.v.Mending(seq)
		repaired := m.Mend(err)
		if !damaged {
			clock.Sleep(m.ctx, repairPause) // do not retry a failing disk at once
		}
		m.mu.Lock()
		delete(m.begun, seq) // mark the repair as over before the readers resume
		m.mu.Unlock()
		switch {
		case repaired:
			m.v.Mended()
		case m.ctx.Err() == nil:
			m.log.Error("a journal record cannot be read, and could not be repaired from another server", "seq", seq, "err", err)
			m.v.Unreadable(seq)
		}
	})
}

// MendThen repairs, in the background, the journal damage that keeps the checksum of record seq from being read. It
// then calls the function again, whether or not the repair has succeeded. While a repair of seq is running, further
// calls do not add their function. MendThen returns false, and does not call the function, if err is not damage or the
// Mender has stopped.
func (m *Mender) MendThen(seq record.Seq, err error, again func()) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, damaged := errors.AsType[*journal.CorruptError](err); !damaged || m.ctx.Err() != nil {
		return false
	}
	if m.looking[seq] {
		return true
	}
	m.looking[seq] = m.jobs.Go(func(context.Context) {
		m.Mend(err)
		m.mu.Lock()
		delete(m.looking, seq) // before the callback runs, so that later callers start a new repair
		m.mu.Unlock()
		again()
	})
	return m.looking[seq]
}

// fetchRun fetches a record and the damaged records after it from one peer, because one bad block of a pebble table
// holds many records. It works backwards, because each record verifies its predecessor.
func (m *Mender) fetchRun(l Transport, seq record.Seq) bool {
	select {
	case m.run <- struct{}{}:
	default:
		if clock.Take(m.ctx, m.run) != nil {
			return false
		}
		if rec, err := m.v.Log().Get(seq); err == nil { // the repair that held the lock has already fixed this record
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
	for n := 0; n < repairRunMax && m.ctx.Err() == nil; n++ {
		rec, err := m.v.Log().Get(seq + 1)
		if err == nil {
			rec.Free()
		}
		if _, damaged := errors.AsType[*journal.CorruptError](err); !damaged {
			break
		}
		seq++
	}
	return seq
}

// fetch asks one server for one record, and stores it.
func (m *Mender) fetch(l Transport, seq record.Seq) bool {
	recs, err := m.borrow(m.ctx, l, seq, seq)
	if err != nil {
		return false
	}
	if err := m.v.Log().Replace(recs[0]); err != nil {
		m.v.Say(slog.LevelWarn, "a damaged journal record cannot be repaired with another server's copy of it", "peer", l.Peer().String(), "seq", seq, "err", err)
		return false
	}
	m.repaired.Add(1)
	return true
}

// Deliver passes on a peer's response without blocking.
func (m *Mender) Deliver(f *wire.Fetched) {
	var rec *record.Record
	if len(f.Records) == 1 && f.Records[0].Seq == f.Seq {
		rec = f.Records[0]
	}
	m.answers.Deliver(uint64(f.Seq), rec)
}

// Lend answers another server that asks for a record.
func (m *Mender) Lend(l Transport, f *wire.Fetch) {
	out := &wire.Fetched{Seq: f.Seq}
	if rec, err := m.v.Record(f.Seq); err == nil {
		out.Records = []*record.Record{rec}
	} else {
		m.log.Debug("a record that another server asks for is not here", "peer", l.Peer().String(), "seq", f.Seq, "err", err)
	}
	l.Send(m.tag, out)
}

package nbd

import (
	"sync"
	"sync/atomic"
	"time"
)

// counters are a connection's statistics. Its reader writes them.
type counters struct {
	requests, reads, writes, readBytes, writeBytes atomic.Uint64
}

// ConnStats is a snapshot of one connection that has an export open.
type ConnStats struct {
	ID       uint64
	Addr     string
	TLSName  string
	Export   string
	ReadOnly bool
	Since    time.Time

	Requests   uint64 // all commands
	Reads      uint64
	ReadBytes  uint64
	Writes     uint64 // writes, trims and zeroes
	WriteBytes uint64 // payload
	InFlight   int    // requests read whose reply is not written yet
	HeldBytes  int64  // bytes of buffers that the requests in flight hold
}

// Stats is a snapshot of a server.
type Stats struct {
	Conns       []ConnStats // in order of ID
	Handshakes  int         // connections that are negotiating
	Accepted    uint64      // connections accepted since the server started
	Refused     uint64      // connections refused or evicted because of MaxClients and MaxHandshakes
	BudgetBytes int64       // the bytes of Limits.MaxBytes that are still free
}

func (c *conn) snapshot() ConnStats {
	inFlight, heldBytes := c.quota.Held()
	return ConnStats{
		ID: c.client.ID, Addr: c.client.Addr, TLSName: c.client.TLSName, Export: c.info.Name, ReadOnly: c.info.ReadOnly,
		Since: c.client.Since, Requests: c.stats.requests.Load(), Reads: c.stats.reads.Load(),
		ReadBytes: c.stats.readBytes.Load(), Writes: c.stats.writes.Load(), WriteBytes: c.stats.writeBytes.Load(),
		InFlight: inFlight, HeldBytes: heldBytes,
	}
}

// logLimit bounds the log lines that clients can cause.
type logLimit struct {
	mu     sync.Mutex
	tokens int       // Invariant: 0 <= tokens <= logBurst
	last   time.Time // when tokens was brought up to date
	missed uint64
}

// allow reports whether one more line may be logged now, and how many were suppressed since the last one.
func (l *logLimit) allow() (skipped uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if gain := int(now.Sub(l.last) / logEvery); gain > 0 {
		l.tokens = min(logBurst, l.tokens+gain)
		l.last = now
	}
	if l.tokens == 0 {
		l.missed++
		return 0, false
	}
	l.tokens--
	skipped = l.missed
	l.missed = 0
	return skipped, true
}

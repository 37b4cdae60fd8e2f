package peer

import (
	"crypto/tls"
	"net"
	"sync"
)

// batcher lies below TLS, which makes a system call for each record of 16 KiB that it writes, and for every
// second one that it reads. The batcher moves up to batchBytes with each call. It borrows its buffers only
// while much data flows, since a server may have hundreds of idle links.
type batcher struct {
	net.Conn

	// TLS serializes the reads.
	in     *[]byte // nil: reads pass through
	unread []byte  // the rest of in
	flows  bool    // the last read from Conn got at least a full record, so more are likely to follow

	mu  sync.Mutex // TLS may send an alert or a key update from the reading goroutine
	buf *[]byte    // nil: writes pass through
}

var batches = sync.Pool{New: func() any { return new(make([]byte, 0, batchBytes+2*recordBytesTLS)) }}

func (b *batcher) Read(p []byte) (int, error) {
	if b.in == nil {
		if !b.flows {
			n, err := b.Conn.Read(p)
			b.flows = n >= recordBytesTLS
			return n, err
		}
		b.in = batches.Get().(*[]byte)
		n, err := b.Conn.Read((*b.in)[:batchBytes])
		b.unread = (*b.in)[:n]
		b.flows = n >= recordBytesTLS
		if n == 0 {
			b.giveBack()
			return 0, err
		} // an error that came with bytes recurs at the next read
	}
	n := copy(p, b.unread)
	b.unread = b.unread[n:]
	if len(b.unread) == 0 {
		b.giveBack()
	}
	return n, nil
}

func (b *batcher) giveBack() {
	batches.Put(b.in)
	b.in = nil
	b.unread = nil
}

func (b *batcher) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buf == nil {
		return b.Conn.Write(p)
	}
	*b.buf = append(*b.buf, p...)
	if len(*b.buf) < batchBytes {
		return len(p), nil
	}
	return len(p), b.flushLocked()
}

func (b *batcher) flushLocked() (err error) {
	if len(*b.buf) > 0 {
		_, err = b.Conn.Write(*b.buf)
	}
	*b.buf = (*b.buf)[:0]
	return err
}

// gather runs write, and sends the records that it makes in few system calls.
func (b *batcher) gather(write func() error) error {
	b.mu.Lock()
	b.buf = batches.Get().(*[]byte)
	b.mu.Unlock()
	err := write()
	b.mu.Lock()
	defer b.mu.Unlock()
	if rest := b.flushLocked(); err == nil {
		err = rest
	}
	batches.Put(b.buf)
	b.buf = nil
	return err
}

// writeBatched is conn.Write in few system calls. Only one goroutine may write to conn.
func writeBatched(conn net.Conn, p []byte) (n int, err error) {
	t, ok := conn.(*tls.Conn)
	if !ok || len(p) <= recordBytesTLS {
		return conn.Write(p)
	}
	err = t.NetConn().(*batcher).gather(func() (err error) {
		n, err = t.Write(p)
		return err
	})
	return n, err
}

// writePieces is writeBatched for a list. It joins short pieces in flat, which it returns for the next call,
// because each would become a TLS record. TLS takes long ones from where they are.
func writePieces(conn net.Conn, pieces [][]byte, flat []byte) ([]byte, error) {
	flat = flat[:0]
	t, secure := conn.(*tls.Conn)
	for len(pieces) > 0 && (!secure || len(pieces[0]) < recordBytesTLS) {
		flat = append(flat, pieces[0]...)
		pieces = pieces[1:]
	}
	if len(pieces) == 0 {
		_, err := writeBatched(conn, flat)
		return flat, err
	}
	err := t.NetConn().(*batcher).gather(func() error {
		for _, p := range pieces {
			if len(p) < recordBytesTLS {
				flat = append(flat, p...)
				continue
			}
			for _, part := range [...][]byte{flat, p} {
				if _, err := t.Write(part); err != nil {
					return err
				}
			}
			flat = flat[:0]
		}
		_, err := t.Write(flat)
		return err
	})
	return flat, err
}

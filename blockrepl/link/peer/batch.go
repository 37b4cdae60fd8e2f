package peer

import (
	"crypto/tls"
	"net"
	"sync"
)

// batcher is a buffering connection below TLS that saves system calls. TLS alone makes a call for each record of 16 KiB
// that it writes, and for every second one that it reads. The batcher moves up to batchBytes with each call. It borrows
// its buffers only while much data flows, since a server may have hundreds of idle links.
type batcher struct {
	net.Conn

	// The fields for reading need no lock, because TLS serializes its reads.
	in     *[]byte // the borrowed read buffer; if nil, reads go straight to Conn
	unread []byte  // the bytes of the buffer that Read has not returned yet
	flows  bool    // the last read from Conn got at least a full TLS record, so more are likely to follow
	// beforeRead, if not nil, is called before each read from Conn.
	beforeRead func()

	mu  sync.Mutex // guards buf, because TLS may send an alert or a key update from the reading goroutine
	buf *[]byte    // the borrowed write buffer; if nil, writes go straight to Conn
}

var batches = sync.Pool{New: func() any { return new(make([]byte, 0, batchBytes+2*recordBytesTLS)) }}

// NetConn returns the connection below, as that of tls.Conn does.
func (b *batcher) NetConn() net.Conn { return b.Conn }

func (b *batcher) Read(p []byte) (int, error) {
	if b.in == nil {
		if b.beforeRead != nil {
			b.beforeRead()
		}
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

// gather buffers the TLS records that write produces, and sends them in few system calls.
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

// writeBatched is like conn.Write, but sends the TLS records of a large p in few system calls. Only one goroutine may
// write to conn.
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

// writePieces is like writeBatched for a list of buffers. It joins short pieces in the scratch buffer flat, because
// each would otherwise become a TLS record of its own. Long pieces go to TLS without a copy. It returns flat for reuse.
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

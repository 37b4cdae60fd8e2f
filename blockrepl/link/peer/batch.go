package peer

import (
	"bufio"
	"crypto/tls"
	"net"
	"sync"
)

// batcher lies below TLS, which makes one system call for each record of 16 KiB. It gathers the records of a
// large write, up to batchBytes at a time, and reads ahead in a tunnel.
type batcher struct {
	net.Conn
	in *bufio.Reader // nil: reads pass through

	mu  sync.Mutex // TLS may send an alert or a key update from the reading goroutine
	buf *[]byte    // nil: writes pass through
}

var batches = sync.Pool{New: func() any { return new(make([]byte, 0, batchBytes+2*recordBytesTLS)) }}

// readAhead makes conn read several records at a time. No read may be under way.
func readAhead(conn net.Conn) {
	if t, ok := conn.(*tls.Conn); ok {
		b := t.NetConn().(*batcher)
		b.in = bufio.NewReaderSize(b.Conn, batchBytes/2)
	}
}

func (b *batcher) Read(p []byte) (int, error) {
	if b.in == nil {
		return b.Conn.Read(p)
	}
	return b.in.Read(p)
}

func (b *batcher) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buf == nil {
		return b.Conn.Write(p)
	}
	if *b.buf = append(*b.buf, p...); len(*b.buf) < batchBytes {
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

// writeBatched is conn.Write in few system calls. Only one goroutine may write to conn.
func writeBatched(conn net.Conn, p []byte) (int, error) {
	t, ok := conn.(*tls.Conn)
	if !ok || len(p) <= recordBytesTLS {
		return conn.Write(p)
	}
	b := t.NetConn().(*batcher)
	b.mu.Lock()
	b.buf = batches.Get().(*[]byte)
	b.mu.Unlock()
	n, err := t.Write(p)
	b.mu.Lock()
	defer b.mu.Unlock()
	if rest := b.flushLocked(); err == nil {
		err = rest
	}
	batches.Put(b.buf)
	b.buf = nil
	return n, err
}

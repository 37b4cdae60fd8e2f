package peer

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"testing"
)

// counted is a connection that delivers its bytes as fast as they are asked for.
type counted struct {
	net.Conn
	from  io.Reader
	calls int
}

func (c *counted) Read(p []byte) (int, error) {
	c.calls++
	return c.from.Read(p)
}

func TestBatcherReadsAheadOnlyWhileMuchDataFlows(t *testing.T) {
	want := make([]byte, 4*batchBytes+100)
	rand.NewChaCha8([32]byte{}).Read(want)
	conn := &counted{from: bytes.NewReader(want)}
	b := &batcher{Conn: conn}
	var got []byte
	for p := make([]byte, recordBytesTLS+500); ; {
		n, err := b.Read(p)
		if got = append(got, p[:n]...); err != nil {
			break
		}
	}
	if !bytes.Equal(got, want) || conn.calls > 6 {
		t.Errorf("got %d bytes in %d calls, want the %d sent in at most 6", len(got), conn.calls, len(want))
	}
	if b.in != nil || b.flows {
		t.Error("the idle connection keeps a buffer")
	}
}

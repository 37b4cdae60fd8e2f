package main

import (
	"bufio"
	"io"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// gatherBytes is the size at which a batch is sent even if more requests are waiting to be read.
	gatherBytes = 1 << 20
	dialMax     = time.Minute
)

// master gives each write a sequence number and replicates it. It serves one client at a time.
type master struct {
	*store
	slaves []net.Conn
	wake   chan struct{} // tells runLog that toLog has records
	seq    uint64        // the last sequence number given to a write; owned by serve

	mu       sync.Mutex // also held while writing to the client
	client   net.Conn
	toLog    []byte
	durable  []uint64 // the last durable sequence number of the master, then of each slave
	answered uint64
	cookies  []uint64 // the NBD cookies of the writes that are not answered yet, in order
	replies  []byte   // a reusable buffer in which the replies to the client are built
}

func runMaster(s *store, socket string, slaves []string) {
	m := &master{store: s, wake: make(chan struct{}, 1), durable: make([]uint64, 1+len(slaves))}
	for i, addr := range slaves {
		m.slaves = append(m.slaves, dial(addr))
		go m.runAcks(1+i, m.slaves[i])
	}
	go m.runLog()
	ln := must(net.Listen("unix", socket))
	for {
		m.serve(must(ln.Accept()))
	}
}

// dial waits for a slave to start.
func dial(addr string) net.Conn {
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		if conn, err := net.Dial("tcp", addr); err == nil || time.Since(began) > dialMax {
			return must(conn, err)
		}
	}
}

// serve handles a client's requests until one is neither a read nor a write.
func (m *master) serve(conn net.Conn) {
	defer conn.Close()
	in := bufio.NewReaderSize(conn, 256<<10)
	if negotiate(in, conn, m.size) != nil {
		return
	}
	m.mu.Lock()
	m.client = conn
	m.mu.Unlock()
	head := make(request, requestBytes)
	batch := make([]byte, 0, bufferBytes)
	reads := make([]byte, 0, bufferBytes)
	var cookies []uint64
	for {
		if _, err := io.ReadFull(in, head); err != nil || head.command() > commandWrite || head.length() > bufferBytes/2 {
			return
		}
		if n := head.length(); head.command() == commandWrite {
			r := record(batch[len(batch) : len(batch)+headerBytes+n])
			must(io.ReadFull(in, r.payload()))
			m.seq++
			r.seal(m.seq, head.offset())
			batch = batch[:len(batch)+len(r)]
			cookies = append(cookies, head.cookie())
		} else {
			reads = appendReply(reads, head.cookie())
			must(m.image.ReadAt(reads[len(reads):len(reads)+n], int64(head.offset())))
			reads = reads[:len(reads)+n]
		}
		if in.Buffered() == 0 || len(batch)+len(reads) >= gatherBytes {
			m.send(batch, cookies, reads)
			batch = batch[:0]
			cookies = cookies[:0]
			reads = reads[:0]
		}
	}
}

// send answers the reads, and passes the writes to the slaves and the log.
func (m *master) send(batch []byte, cookies []uint64, reads []byte) {
	m.mu.Lock()
	m.toLog = append(m.toLog, batch...)
	m.cookies = append(m.cookies, cookies...)
	m.replyLocked(reads)
	m.mu.Unlock()
	if len(batch) == 0 {
		return
	}
	for _, s := range m.slaves {
		must(s.Write(batch))
	}
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

func (m *master) runLog() {
	var batch []byte
	for range m.wake {
		m.mu.Lock()
		batch, m.toLog = m.toLog, batch[:0]
		m.mu.Unlock()
		if len(batch) > 0 {
			m.stored(0, m.append(batch).seq())
		}
	}
}

func (m *master) runAcks(server int, conn net.Conn) {
	in := bufio.NewReader(conn)
	ack := make([]byte, 8)
	for {
		must(io.ReadFull(in, ack))
		if in.Buffered() < len(ack) { // skip an acknowledgement if a newer one has already arrived
			m.stored(server, be.Uint64(ack))
		}
	}
}

// stored notes that a server has made the records up to seq durable, and answers the writes that are now durable on all
// servers.
func (m *master) stored(server int, seq uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.durable[server] = seq
	m.replies = m.replies[:0]
	for commit := slices.Min(m.durable); m.answered < commit; m.answered++ {
		m.replies = appendReply(m.replies, m.cookies[0])
		m.cookies = m.cookies[1:]
	}
	m.replyLocked(m.replies)
}

func (m *master) replyLocked(replies []byte) {
	if len(replies) > 0 {
		_, _ = m.client.Write(replies) // serve notices a client that has left
	}
}

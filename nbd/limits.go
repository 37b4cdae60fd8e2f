package nbd

import (
	"cmp"
	"fmt"
	"time"
)

// These bounds are not configurable, because they are part of the server's promise.
const (
	// MaxPayloadDefault is the longest READ or WRITE in bytes, the size every client may rely on (specification, "Size
	// constraints"). A longer one is refused, its payload skipped.
	MaxPayloadDefault = 32 << 20
	// maxOptionBytes bounds the data of a handshake option that the server parses; it allows for two strings and some
	// lists. A longer option is skipped and answered with TOO_BIG.
	maxOptionBytes = 16 << 10
	// maxOptionSkip bounds the data of an overlong option that the server reads and discards. A client that announces
	// more is disconnected.
	maxOptionSkip = 1 << 20
	// maxQueries bounds the metadata queries of one option; more are answered TOO_BIG.
	maxQueries = 64
	// maxListed bounds the exports in one LIST reply; the rest is left out, and logged.
	maxListed = 4096
	// maxExtents bounds the descriptors of one BLOCK_STATUS reply: 8 KiB. The specification allows 2^20;
	// clients ask again for the rest.
	maxExtents = 1024

	// inputBytes is the size of a connection's read buffer, which lets one system call fetch many requests.
	inputBytes = 64 << 10
	// batchBytes is the size of the buffer in which the reader gathers small replies, so that one system call sends
	// many.
	batchBytes = 256 << 10
	// gatherBytes is how many bytes of replies the reader may hold back while it polls the socket for further requests.
	gatherBytes = 64 << 10
	// smallRead is the longest READ, in bytes, whose data is placed directly after its reply header in the reader's
	// batch.
	smallRead = 64 << 10
	// nowRead is the longest READ, in bytes, for which the reader tries ReadNow. A longer one would keep the later
	// requests waiting.
	nowRead = 1 << 20
	// holeBlock is the granularity, in bytes, at which zeroes inside a long READ are sent as hole chunks.
	holeBlock = 64 << 10
	// writevMax is the most buffers that one writev call sends (IOV_MAX is 1024).
	writevMax = 64
	// replyBytes is the size of the buffers in which the outbox gathers small replies that are not part of the reader's
	// batch.
	replyBytes = 4 << 10

	// stallBytes is the progress that a client must make in StallTimeout while a message is under way.
	stallBytes = 64 << 10
	// reapEvery is how often the server looks for stalled and departed clients.
	reapEvery = time.Second
	// unixSendBytes is the size of the send buffer that the server requests for unix sockets. It costs up to twice this
	// much kernel memory for each connection.
	unixSendBytes = 2 << 20
	// keepAliveProbes is the number of TCP keep-alive probes. They are sent during the second half of Limits.KeepAlive.
	keepAliveProbes = 3
	// maxActivated bounds the sockets taken from systemd.
	maxActivated = 64
	// acceptRetryMax bounds the pause after a failed accept (out of file descriptors).
	acceptRetryMax = time.Second
	// logBurst and logEvery limit the log lines that clients can cause, separately for connections and
	// refusals: logBurst at once, then one per logEvery. The next line counts the suppressed ones.
	logBurst = 20
	logEvery = 10 * time.Second
)

// Limits are the bounds an operator may set. Zero means the default.
//
// Memory: the server's buffers take 1.25 × MaxBytes + MaxClients × (512 KiB + 64 KiB) + MaxHandshakes × 80 KiB, with the
// defaults 320 + 144 + 10 = 474 MiB. A disk's own buffers for submitted writes come on top. Clients that read no
// replies can at most double that amount, through the headers of small replies and two batches of 256 KiB each.
type Limits struct {
	// MaxClients is how many connections may have an export open. One more is refused with a policy error. Default 256.
	MaxClients int
	// MaxHandshakes is how many connections may be negotiating. Beyond it the address with the most loses its
	// oldest, so that silent connections cannot lock others out. Default 128.
	MaxHandshakes int
	// MaxOptions is how many options one connection may send. The default is 16384, because a client that lists all
	// exports of a server sends two or three options for each export.
	MaxOptions int
	// HandshakeTimeout bounds the greeting and each option, including TLS but not time spent in Exports. It
	// applies per option because listing many exports takes long: nbdinfo needs 0.2 s for each. Default 10 s.
	HandshakeTimeout time.Duration
	// StallTimeout is how long a client may take to transfer 64 KiB, while it is in the middle of a request or has
	// replies to read. A slower client is disconnected. Default 60 s.
	StallTimeout time.Duration
	// KeepAlive is how long a TCP peer that has silently vanished keeps its connection. Default 60 s. A
	// virtual machine that is suspended for longer than this or StallTimeout finds its connection closed.
	KeepAlive time.Duration
	// MaxRequests is how many requests one connection may have in flight; further ones are not read. Default 256.
	MaxRequests int
	// MaxConnBytes is how many bytes of buffers the requests of one connection may hold. Default 64 MiB.
	MaxConnBytes int64
	// MaxBytes is how many bytes of buffers all connections together may hold, beyond 512 KiB each. While several
	// exports are open, the connections of one export may hold at most as much as they leave free for the others, or
	// else a single request. A quarter as much is kept on top for exports that hold nothing, so that hung exports do not
	// stop the others. Default 256 MiB.
	MaxBytes int64
}

// withDefaults replaces each zero limit with its default. It returns an error if a limit is negative, or too small for
// one payload.
func (l Limits) withDefaults() (Limits, error) {
	l.MaxClients = cmp.Or(l.MaxClients, 256)
	l.MaxHandshakes = cmp.Or(l.MaxHandshakes, 128)
	l.MaxOptions = cmp.Or(l.MaxOptions, 4*maxListed)
	l.HandshakeTimeout = cmp.Or(l.HandshakeTimeout, 10*time.Second)
	l.StallTimeout = cmp.Or(l.StallTimeout, time.Minute)
	l.KeepAlive = cmp.Or(l.KeepAlive, time.Minute)
	l.MaxRequests = cmp.Or(l.MaxRequests, 256)
	l.MaxConnBytes = cmp.Or(l.MaxConnBytes, 64<<20)
	l.MaxBytes = cmp.Or(l.MaxBytes, 256<<20)
	switch {
	case l.MaxClients < 0 || l.MaxHandshakes < 0 || l.MaxOptions < 0 || l.MaxRequests < 0 || l.HandshakeTimeout < 0 || l.StallTimeout < 0 || l.KeepAlive < 0:
		return l, fmt.Errorf("limits %+v: a bound is negative", l)
	case l.MaxConnBytes < MaxPayloadDefault:
		return l, fmt.Errorf("limits: MaxConnBytes %d is less than one payload of %d", l.MaxConnBytes, MaxPayloadDefault)
	case l.MaxBytes < MaxPayloadDefault:
		return l, fmt.Errorf("limits: MaxBytes %d is less than one payload of %d", l.MaxBytes, MaxPayloadDefault)
	}
	return l, nil
}

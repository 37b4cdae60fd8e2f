package peer

import "time"

// The limits of links, each with the behavior when it is reached.
const (
	// FrameBytes is how many record bytes one Append carries; a single larger record goes alone.
	FrameBytes   = 1 << 20
	FrameRecords = 1024
	// messagesMax and messageBytesMax bound the messages that wait for a link. Beyond either the link is closed: the peer
	// does not read.
	messagesMax     = 1 << 18
	messageBytesMax = 512 << 20
	// controlAnswerMax is the longest Answer that goes ahead of all data, in bytes. A longer one would delay the heartbeats,
	// so it waits for its turn. The status of a few hundred volumes is shorter.
	controlAnswerMax = 1 << 20
	// flatMax is the largest scratch buffer, in bytes, that a link without writev (TLS) keeps between two writes. Most
	// batches fit, and a rare large record must not pin that much memory forever.
	flatMax = 8 << 20
	// recordBytesTLS is the largest payload of a TLS record. batchBytes of records go out in one system call.
	recordBytesTLS = 16 << 10
	batchBytes     = 256 << 10
	// peakKept is how long a Gauge remembers the longest wait, at least.
	peakKept = time.Second
	// meanSamples is about how many samples make a Gauge's mean wait.
	meanSamples = 8
	// writeTimeout bounds one write to a link, which has about one piece. Beyond it the link is closed: the peer or the network hangs.
	writeTimeout = 30 * time.Second

	// dialTimeout and handshakeTimeout bound the opening of a link.
	dialTimeout      = 5 * time.Second
	handshakeTimeout = 5 * time.Second
	// exitedTimeout bounds the check whether a peer's process has exited, which runs when its link closes.
	exitedTimeout = time.Second
	exitedPause   = 100 * time.Millisecond
	// handshakesMax bounds concurrent incoming handshakes. Beyond it the oldest is closed. All peers
	// of the largest cluster may dial a starting server at once.
	handshakesMax = 320
	// handshakeSlotsMax bounds the handshakes that a server with more than unpacedPeers peers starts at once. Further dials
	// wait. A handshake counts for at most handshakeSlotLife, since its peer may be frozen.
	handshakeSlotsMax = 4
	unpacedPeers      = 16
	handshakeSlotLife = 2 * time.Second
	// backoffMin and backoffMax bound the exponential backoff between dials. Jitter shortens each wait by up
	// to half.
	backoffMin = 50 * time.Millisecond
	backoffMax = 500 * time.Millisecond
	// backoffServers scales the pause between dials to a stopped server: the longest pause grows by backoffMax for
	// every backoffServers peers. Otherwise the dials of a large cluster would cost more than all its heartbeats.
	backoffServers = 16
	// seekAfter is how long a server with a new address waits to be dialled before it dials the peer itself.
	// Jitter shortens it by up to half.
	seekAfter = 4 * time.Second
	// backoffCalm is how long a link must last to reset the backoff, so that flapping links back off too.
	backoffCalm = 10 * time.Second

	// holdBackMin and holdBackMax bound how long a volume that repeatedly closed a link waits before it uses
	// the next. The wait doubles each time and resets after closingsForgotten.
	holdBackMin       = time.Second
	holdBackMax       = time.Minute
	closingsForgotten = 5 * time.Minute
	// flapLife is how long a link must last to count as stable. After flapMany unstable links in a row, the
	// log has one summary per flapEvery instead of each up and down. A restart of the peer breaks up to three
	// links.
	flapLife  = 30 * time.Second
	flapMany  = 5
	flapEvery = time.Minute
	// flapProbeEvery is the least interval between probes of a live peer whose link flaps.
	flapProbeEvery = 2 * time.Second
	// troubleEvery is how often each kind of connection failure is logged when several kinds alternate.
	troubleEvery = time.Minute
	// swapEvery is how often a change of a peer's data directory is logged.
	swapEvery = time.Minute
	// expiredEvery is how often an expired or not yet valid certificate is logged.
	expiredEvery = time.Hour
	// lackedMax bounds the log lines, one per volume, about volumes that a peer expects here but this server
	// lacks. The peer still gets a reply for each.
	lackedMax = 64
	// announcedMax bounds the volumes for which a link remembers that the peer has sent a status message. Beyond it,
	// every newly added volume sends its status to that peer.
	announcedMax = 4096

	// leaveTimeout bounds how long a stopping server waits for its Leaving messages to be sent.
	leaveTimeout = 500 * time.Millisecond
	// aloneEvery is how often a stopping server checks whether any link is left.
	aloneEvery = 50 * time.Millisecond
	// deadAfter is how many times Config.Timeout a link may receive nothing before it is closed.
	deadAfter = 4
	// silentBeats is how many heartbeats a peer must miss, at least, to count as silent. beatLeast and beatMost bound
	// the heartbeat period that a peer can announce.
	silentBeats = 4
	beatLeast   = 10 * time.Millisecond
	beatMost    = time.Hour
	// timeoutBeats is how many heartbeats a link in use carries in Config.Timeout, at least. Each brings the notices of queued
	// data, which must come sooner than a volume asks again: after a quarter of that time.
	timeoutBeats = 8
	// unusedAtOnce bounds the volumes without clients that learn of a silent peer together with those that have clients.
	// If there are more, they all wait for headStartSixteenths of Config.Timeout, rounded up to a heartbeat. By default that
	// outlasts the old master's lease, and ends before the turn of the second candidate for a takeover.
	unusedAtOnce        = 64
	headStartSixteenths = 3
	// delayFades is after how many heartbeats most of a steady delay is forgotten. A heartbeat that the peer has skipped looks
	// like one, and so does the drift of the clocks.
	delayFades = 64
	// A gap in a peer's traffic lengthens its silence timeout for gapKept. A gap that was wrongly reported as silence
	// does so for alarmKept, which doubles with each further false alarm up to alarmsForgotten.
	gapKept         = time.Minute
	alarmKept       = 10 * time.Minute
	alarmsForgotten = 24 * time.Hour
)

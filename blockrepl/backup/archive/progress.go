package archive

import (
	"hash/fnv"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the uploader. Does: tells others how far the archive has got, and learns that from the sending server.
// Goes to: the heartbeat, and the volume's servers that are not sending. Neither then needs a listing.

const (
	// A heartbeat entry names the last segmentsNamed log segments, until segmentsNamedFor after the last one was
	// stored.
	segmentsNamed    = 3
	segmentsNamedFor = time.Minute
)

// progress is how far an uploader has itself seen the archive get, for its heartbeat entry.
type progress struct {
	end    record.Seq
	head   uint64 // digest of the stored manifest
	sent   []string
	sentAt time.Time
}

// DigestOf identifies the version of a manifest or a description that a server wrote at a time.
func DigestOf(server string, written time.Time) uint64 {
	h := fnv.New64a()
	h.Write([]byte(server + " " + strconv.FormatInt(written.UnixNano(), 10)))
	return h.Sum64()
}

// Digest identifies this version of the manifest. It returns 0 for a nil manifest.
func (h *Manifest) Digest() uint64 {
	if h == nil {
		return 0
	}
	return DigestOf(h.Server, h.Written)
}

// SameInstant is the most that nextWritten adds to a time. Objects whose times differ by no more count as simultaneous.
const SameInstant = time.Microsecond

// nextWritten returns the time for a manifest or a description that replaces one written at last. If the clock has not
// advanced, that is a nanosecond after last, because readers would not notice a new version with the same digest.
func nextWritten(last, now time.Time) time.Time {
	if now.After(last) || last.Sub(now) >= SameInstant { // the time of a clock that is ahead must not be passed on
		return now
	}
	return last.Add(time.Nanosecond)
}

func (u *Uploader) noteSent(p LogSegment) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.own.sent = append(u.own.sent[max(0, len(u.own.sent)+1-segmentsNamed):], p.ObjectName())
	u.own.sentAt = time.Now()
}

// HeartbeatEntry returns the volume's heartbeat entry without its Number. d is the description as last read or written.
func (u *Uploader) HeartbeatEntry(d *Description) HeartbeatEntry {
	u.mu.Lock()
	defer u.mu.Unlock()
	n := HeartbeatEntry{Stored: u.own.end, Digest: u.own.head + DigestOf(d.Server, d.Written)}
	if time.Since(u.own.sentAt) < segmentsNamedFor {
		n.Segments = strings.Join(u.own.sent, " ")
	}
	return n
}

// Follow adopts what the sender knows of the archive's end, on a server that does not read the store. It is safe for
// concurrent use.
func (u *Uploader) Follow(timeline Timeline, foreign bool) {
	end := u.locate(timeline.To.Pos)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.timeline, u.end, u.foreign, u.seen = timeline, end, foreign, true
}

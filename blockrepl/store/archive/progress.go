package archive

import (
	"hash/fnv"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the uploader. Does: tells others how far the archive has got, and learns that from the sending server.
// Goes to: the heartbeat, and the servers that stand by. Neither then needs a listing.

const (
	// A notice names the last segmentsNamed parts, for segmentsNamedFor after the last one was stored.
	segmentsNamed    = 3
	segmentsNamedFor = time.Minute
)

// progress is what an uploader has itself seen in the store.
type progress struct {
	end    record.Seq
	head   uint64 // digest of the stored head
	sent   []string
	sentAt time.Time
}

// digestOf identifies the version of a head or a description that a server wrote at a time.
func digestOf(server string, written time.Time) uint64 {
	h := fnv.New64a()
	h.Write([]byte(server + " " + strconv.FormatInt(written.UnixNano(), 10)))
	return h.Sum64()
}

// digest returns 0 for a missing head.
func (h *Manifest) digest() uint64 {
	if h == nil {
		return 0
	}
	return digestOf(h.Server, h.Written)
}

func (u *Uploader) noteSent(p LogSegment) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.own.sent = append(u.own.sent[max(0, len(u.own.sent)+1-segmentsNamed):], p.name())
	u.own.sentAt = time.Now()
}

// HeartbeatEntry returns the volume's notice without its Number. d is the description as last read or written.
func (u *Uploader) HeartbeatEntry(d *Description) HeartbeatEntry {
	u.mu.Lock()
	defer u.mu.Unlock()
	n := HeartbeatEntry{Stored: u.own.end, Digest: u.own.head + digestOf(d.Server, d.Written)}
	if time.Since(u.own.sentAt) < segmentsNamedFor {
		n.Segments = strings.Join(u.own.sent, " ")
	}
	return n
}

// Advance takes the newest line as the sending server knows it, in place of a Refresh. It reports false, and changes
// nothing, unless that is the line which this server knows, and ends with a record of its journal.
func (u *Uploader) Advance(theirs Timeline) bool {
	own, seen := u.Timeline()
	if !seen || len(u.manifest.Timelines) == 0 || own.From.Pos != theirs.From.Pos {
		return false
	}
	if theirs.To.Seq <= own.To.Seq {
		return theirs.To.Pos == own.To.Pos
	}
	if at, err := u.Journal.TimedPos(theirs.To.Seq); err != nil || at.Pos != theirs.To.Pos {
		return false
	}
	u.manifest.Timelines[len(u.manifest.Timelines)-1].To = theirs.To
	u.mu.Lock()
	defer u.mu.Unlock()
	u.timeline.To = theirs.To
	return true
}

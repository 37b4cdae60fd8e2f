// Package overcommit keeps commands from promising more on a disk than its limit allows.
//
// A command that adds or enlarges a copy first has each server hold the promise (hold.go). The server checks and
// enters it in one step (ledger.go), so commands that run at once cannot pass the limit together. Moves reserve their
// space in package heal instead, which lets healing pass the limit.
package overcommit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/blockrepl/blockrepl/blockrepl/report/usage"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// Path is the route at which a server answers a Request.
	Path = "/v1/overcommit"
	// holdTime is how long a hold lasts if its command dies.
	holdTime = 2 * time.Minute
	// holdsMax bounds the holds of a server. Further commands are refused.
	holdsMax = 4096
)

// Server is the server that a Ledger runs on.
type Server interface {
	// Disks returns the disks for images, apart from their promises. It waits for none that hangs.
	Disks(context.Context) []placement.Disk
	// Copies returns the volumes that run here, without blocking.
	Copies() []usage.Copy
	// Need describes a new image for the promise. needsDisk is false if the image belongs on none of the disks.
	Need(*Promise) (q placement.Request, serverTags []string, needsDisk bool)
	Ask(ctx context.Context, to record.ServerID, q *Request) (Answer, error)
}

// Promise is the size that a copy of a volume is to have.
type Promise struct {
	Volume    record.VolumeID `json:"volume"`
	SizeBytes int64           `json:"size_bytes"`
	// Tags and Source, the volume of which it is a clone, guide the choice of a disk for a new copy.
	Tags   []string        `json:"tags,omitempty"`
	Source record.VolumeID `json:"source,omitzero"`
}

// Request is a step of a command at one server.
type Request struct {
	Do     string `json:"do"`
	Ticket uint64 `json:"ticket,omitempty"` // identifies one command of the sender
	Promise
}

// The values of Request.Do.
const (
	doTry  = "try"  // answer as for doHold, but hold nothing
	doHold = "hold" // check the promise, and count it
	doKeep = "keep" // the command has succeeded
	doDrop = "drop" // it has failed
)

// Answer is the reply to a Request.
type Answer struct {
	Held    bool   `json:"held,omitempty"` // a server without a limit holds nothing
	Refusal string `json:"refusal,omitempty"`
	Warning string `json:"warning,omitempty"`
}

// Ledger holds the promises that one server has made to running commands.
type Ledger struct {
	ID      record.ServerID
	Server  Server
	Timeout time.Duration        // for a peer's answer
	Clock   func() time.Duration // monotonic

	tickets atomic.Uint64
	mu      sync.Mutex
	holds   map[ticket]hold
}

type ticket struct {
	from record.ServerID
	n    uint64
}

type hold struct {
	usage.Copy
	until time.Duration
	// kept is set after the command's success. The hold then counts only while the volume runs here, since this copy
	// may learn of its new size later.
	kept bool
}

// Serve answers a request.
func (l *Ledger) Serve(ctx context.Context, from record.ServerID, q *Request) (Answer, error) {
	var disks []placement.Disk
	var need placement.Request
	var tags []string
	if q.Do == doTry || q.Do == doHold {
		var needsDisk bool
		if need, tags, needsDisk = l.Server.Need(&q.Promise); needsDisk {
			disks = l.Server.Disks(ctx)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	t := ticket{from, q.Ticket}
	switch q.Do {
	case doTry, doHold:
		a, d := l.judgeLocked(&q.Promise, disks, tags, need)
		limited := slices.ContainsFunc(disks, func(d placement.Disk) bool { return d.Overcommit > 0 })
		if a.Held = q.Do == doHold && a.Refusal == "" && d.Name != "" && limited; !a.Held {
			return a, nil
		}
		if len(l.holds) >= holdsMax {
			return Answer{Refusal: fmt.Sprintf("server %s holds space for too many commands; try again", l.ID)}, nil
		}
		if l.holds == nil {
			l.holds = map[ticket]hold{}
		}
		l.holds[t] = hold{Copy: usage.Copy{Volume: q.Volume, Disk: d.Name, SizeBytes: q.SizeBytes}, until: l.Clock() + holdTime}
		return a, nil
	case doKeep:
		if h, ok := l.holds[t]; ok {
			h.kept = true
			l.holds[t] = h
		}
	case doDrop:
		delete(l.holds, t)
	default:
		return Answer{}, errors.New("this version does not know the request " + q.Do)
	}
	return Answer{}, nil
}

// Check returns an *Error if this server would refuse the promise.
func (l *Ledger) Check(ctx context.Context, p Promise) error {
	if a, _ := l.Serve(ctx, l.ID, &Request{Do: doTry, Promise: p}); a.Refusal != "" {
		return &Error{a.Refusal}
	}
	return nil
}

// DiskOf returns the disk on which space is held for a volume, or "".
func (l *Ledger) DiskOf(volume record.VolumeID) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.holds {
		if h.Volume == volume && !h.kept && l.Clock() <= h.until {
			return h.Disk
		}
	}
	return ""
}

// judgeLocked returns the answer to a promise, and its disk.
func (l *Ledger) judgeLocked(p *Promise, disks []placement.Disk, tags []string, need placement.Request) (a Answer, d placement.Disk) {
	promised, own := l.promisedLocked(p.Volume)
	for i := range disks {
		disks[i].SizeBytes = promised[disks[i].Name]
	}
	name := own.Disk
	if name == "" {
		name = cmp.Or(need.HeldDisk, chooseDisk(disks, tags, need))
	}
	found := placement.FindDisk(disks, name)
	if found == nil || found.TotalBytes <= 0 { // other checks refuse a disk that cannot be measured
		return a, d
	}
	if d = *found; p.SizeBytes > own.SizeBytes && d.Excess(p.SizeBytes) > 0 {
		return Answer{Refusal: refusal(l.ID, d, p.SizeBytes, own.SizeBytes)}, d
	}
	d.SizeBytes += max(p.SizeBytes, own.SizeBytes)
	return Answer{Warning: capacity.Overpromised(l.ID.String(), d)}, d
}

// chooseDisk returns the disk for a new image, or the one whose limit it passes least, or "". Free space and tags
// only guide the choice: other checks enforce them, and the operator can override those.
func chooseDisk(disks []placement.Disk, serverTags []string, q placement.Request) string {
	for q.Bytes = q.SizeBytes; ; {
		d, err := placement.ChooseDisk(disks, serverTags, q)
		none, _ := errors.AsType[*placement.NoDiskError](err)
		if none == nil {
			return d.Name
		}
		switch lack := none.Closest(); {
		case lack.Kind == placement.LacksOvercommit:
			return lack.Disk
		case lack.Kind == placement.LacksSpace:
			q.Bytes -= lack.Bytes
		case lack.Kind == placement.LacksTag && len(q.Tags) > 0:
			q.Tags = nil
		default:
			return ""
		}
	}
}

// promisedLocked returns the promises on each disk to the volumes other than the given one, and that volume's own.
func (l *Ledger) promisedLocked(volume record.VolumeID) (promised map[string]int64, own usage.Copy) {
	promised = map[string]int64{}
	copies := map[record.VolumeID]usage.Copy{}
	for _, c := range l.Server.Copies() {
		if c.Volume.IsZero() { // a table has only begun to create it
			promised[c.Disk] += c.SizeBytes
		} else {
			copies[c.Volume] = c
		}
	}
	now := l.Clock()
	maps.DeleteFunc(l.holds, func(_ ticket, h hold) bool {
		c, runs := copies[h.Volume]
		return now > h.until || h.kept && (!runs || c.SizeBytes >= h.SizeBytes)
	})
	for _, h := range l.holds {
		c := copies[h.Volume]
		copies[h.Volume] = usage.Copy{Disk: cmp.Or(c.Disk, h.Disk), SizeBytes: max(c.SizeBytes, h.SizeBytes)}
	}
	own = copies[volume]
	delete(copies, volume)
	for _, c := range copies {
		promised[c.Disk] += c.SizeBytes
	}
	return promised, own
}

// refusal words the lack of a disk for a copy that is to grow from one size to another. d omits that copy.
func refusal(id record.ServerID, d placement.Disk, size, from int64) string {
	var ways []string
	if fits := size - d.Excess(size); fits >= from+1<<20 {
		ways = append(ways, "choose at most "+capacity.AtMost(fits))
	}
	where := fmt.Sprintf("on server %s and type `systemctl reload blockrepl` there", id)
	if pod.Inside() {
		where = "in the Helm value servers.settings"
	}
	ways = append(ways, "remove a volume there", fmt.Sprintf("or set overcommit = %s for it %s", capacity.Times(d.SizeBytes+size, d.TotalBytes), where))
	text := fmt.Sprintf("disk %s/%s lacks %s: overcommit = %g allows it %s, and %s are promised; ", id, d.Name, units.Bytes(d.Excess(size)),
		d.Overcommit, units.Bytes(int64(d.Overcommit*float64(d.TotalBytes))), units.Bytes(d.SizeBytes+from))
	return text + strings.Join(ways, ", ")
}

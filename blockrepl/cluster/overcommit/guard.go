// Package overcommit keeps commands from promising more space on a disk than its overcommit limit allows.
//
// A command that adds or enlarges a copy first asks each server to reserve the copy's size (reservation.go). The server
// checks the limit and enters the size in its reservation ledger in one step (guard.go), so concurrent commands cannot
// exceed the limit together.
package overcommit

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// reservationTime is how long reserved space stays reserved if its command dies.
const reservationTime = 2 * time.Minute

// Server is the server that a Guard runs on.
type Server interface {
	// SpaceRequest describes the disk space that the promised copy needs. needsDisk is false if its image is on none of
	// the server's managed disks.
	SpaceRequest(*Promise) (c reservation.SpaceRequest, needsDisk bool)
}

// Promise is the size that a copy of a volume is to have.
type Promise struct {
	Volume    record.VolumeID `json:"volume"`
	SizeBytes int64           `json:"size_bytes"`
	// DataBytes is what a new member must copy.
	DataBytes int64 `json:"data_bytes,omitempty"`
	// Fills is set if the copy exists, and is being filled until it holds DataBytes. Unchecked reserves that space even
	// if the disk lacks it.
	Fills     bool `json:"fills,omitempty"`
	Unchecked bool `json:"unchecked,omitempty"`
	// SnapshotBytes, if not 0, asks for space on the journal's disk instead, for the old contents of the volume's
	// snapshots.
	SnapshotBytes int64 `json:"snapshot_bytes,omitempty"`
	// Tags and Source, the volume of which it is a clone, guide the choice of a disk for a new copy.
	Tags   []string        `json:"tags,omitempty"`
	Source record.VolumeID `json:"source,omitzero"`
}

// request is what a command sends to one server to reserve, keep or release space.
type request struct {
	// Ticket identifies one command of the sender. It is random, because a reservation outlives the sender's restart,
	// after which a counter would repeat its value.
	Ticket uint64 `json:"ticket,omitempty"`
	Promise
}

// verdict is a server's answer to a request for space.
type verdict struct {
	Reserved bool   `json:"held,omitempty"`
	Refusal  string `json:"refusal,omitempty"`
	Warning  string `json:"warning,omitempty"`
}

// The calls with which a command reserves space on a server, and ends the reservation.
var (
	tryRoute     = route[verdict]("try")     // answer as for reserveRoute, but reserve nothing
	reserveRoute = route[verdict]("hold")    // check the limit, and reserve the space
	keepRoute    = route[relay.None]("keep") // the command has succeeded, or may have: keep the space reserved
	dropRoute    = route[relay.None]("drop") // the command was refused: release the space
)

func route[Answer any](name string) relay.Route[request, Answer] {
	return relay.Route[request, Answer]{Path: "/peer/overcommit/" + name}
}

// Guard enforces the overcommit limits of one server's disks, and reserves space on other servers for this server's
// commands.
type Guard struct {
	ID           record.ServerID
	Server       Server
	Relay        *relay.Relay
	Reservations *reservation.Ledger
	Timeout      time.Duration // for a peer's answer
}

// Serve registers the handlers through which commands, including those of this server, reserve space here.
func (g *Guard) Serve() {
	key := func(ctx context.Context, q request) string {
		return reservation.Key("command of "+relay.CallOf(ctx).From.String(), q.Ticket)
	}
	tryRoute.Serve(g.Relay, func(_ context.Context, q request) (verdict, error) { return g.try(&q.Promise), nil })
	reserveRoute.Serve(g.Relay, func(ctx context.Context, q request) (verdict, error) { return g.take(key(ctx, q), &q.Promise), nil })
	keepRoute.Serve(g.Relay, func(ctx context.Context, q request) (relay.None, error) {
		g.Reservations.Keep(key(ctx, q)) // keep the reservation, because this copy may learn of its new size only later
		return relay.None{}, nil
	})
	dropRoute.Serve(g.Relay, func(ctx context.Context, q request) (relay.None, error) {
		g.Reservations.Return(key(ctx, q))
		return relay.None{}, nil
	})
}

func (g *Guard) try(p *Promise) verdict {
	return g.answer(p, func(c reservation.SpaceRequest) (reservation.Grant, error) {
		return g.Reservations.Forecast(c.Volume).Take(c)
	})
}

func (g *Guard) take(key string, p *Promise) verdict {
	var reserved bool
	v := g.answer(p, func(c reservation.SpaceRequest) (reservation.Grant, error) {
		grant, err := g.Reservations.Take(key, c)
		reserved = err == nil
		return grant, err
	})
	v.Reserved = reserved
	return v
}

// Check returns an *Error if this server would refuse to reserve space for p.
func (g *Guard) Check(p Promise) error {
	if a := g.try(&p); a.Refusal != "" {
		return &Error{a.Refusal}
	}
	return nil
}

// answer requests the space for p through take, and turns the result into a verdict. Tags and the free space for a thin
// image only guide the choice of the disk, because other checks enforce them, and the operator can override those.
func (g *Guard) answer(p *Promise, take func(reservation.SpaceRequest) (reservation.Grant, error)) verdict {
	c, needsDisk := g.Server.SpaceRequest(p)
	if !needsDisk {
		return verdict{}
	}
	c.Lease = reservationTime
	if p.SnapshotBytes == 0 { // otherwise the request is complete
		c.Volume = p.Volume
		c.SizeBytes = p.SizeBytes
		c.Bytes = p.DataBytes
		c.Insist = true
		c.Accept = func(d reservation.Grant) error { return judge(g.ID, p, d) }
	}
	d, err := take(c)
	if _, none := errors.AsType[*placement.NoDiskError](err); none {
		return verdict{} // other checks refuse a disk that cannot be used
	}
	if err != nil {
		return verdict{Refusal: err.Error()}
	}
	return verdict{Warning: warning(g.ID, p, d)}
}

// judge returns an error if the copy p would exceed the disk's overcommit limit, or if its data does not fit.
func judge(id record.ServerID, p *Promise, d reservation.Grant) error {
	switch {
	case p.Unchecked:
	case d.TotalBytes <= 0: // other checks refuse a disk that cannot be measured
	case p.SizeBytes > d.OwnBytes && d.Excess(p.SizeBytes) > 0:
		return errors.New(refusal(id, d.Disk, p.SizeBytes, d.OwnBytes))
	case p.Fills && d.Lacks(p.DataBytes) > 0:
		return finding.Errorf("disk %s/%s lacks %s for the volume's data; see what takes the space with `%v` and `%v`",
			id, d.Name, units.Bytes(d.Lacks(p.DataBytes)), finding.Run("disk list"), finding.Run("jobs"))
	case p.DataBytes > d.FreeBytes:
		return finding.Errorf("disk %s/%s lacks %s for the volume's data; choose another server, or see what takes the space: %v",
			id, d.Name, units.Bytes(p.DataBytes-d.FreeBytes), finding.Run("disk list"))
	}
	return nil
}

// warning returns a warning if the disk has accepted the copy p but may run out of space as volumes fill, or "".
func warning(id record.ServerID, p *Promise, d reservation.Grant) string {
	d.SizeBytes = d.PromisedBytes + max(p.SizeBytes, d.OwnBytes)
	text := capacity.Overpromised(id.String(), d.Disk)
	if text == "" && p.DataBytes > 0 && d.Overcommit == 0 && d.Cramped(p.SizeBytes) {
		return fmt.Sprintf("the volume has %s, but disk %s/%s has space for only %s", units.Bytes(p.SizeBytes), id, d.Name, units.Bytes(d.FreeBytes))
	}
	return text
}

// refusal returns the error text for a copy that would exceed a disk's overcommit limit by growing from the size from
// to size. d's figures exclude that copy.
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

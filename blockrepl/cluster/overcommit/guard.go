// Package overcommit keeps commands from promising more on a disk than its limit allows.
//
// A command that adds or enlarges a copy first has each server book the promise (reservation.go). The server checks it and
// enters it in its book in one step (guard.go), so commands that run at once cannot pass the limit together.
package overcommit

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// reservationTime is how long a booking lasts if its command dies.
const reservationTime = 2 * time.Minute

// Server is the server that a Guard runs on.
type Server interface {
	// SpaceRequest describes the image for the promise. needsDisk is false if the image belongs on none of the disks.
	SpaceRequest(*Promise) (c reservation.SpaceRequest, needsDisk bool)
}

// Promise is the size that a copy of a volume is to have.
type Promise struct {
	Volume    record.VolumeID `json:"volume"`
	SizeBytes int64           `json:"size_bytes"`
	// DataBytes is what a new member must copy.
	DataBytes int64 `json:"data_bytes,omitempty"`
	// Tags and Source, the volume of which it is a clone, guide the choice of a disk for a new copy.
	Tags   []string        `json:"tags,omitempty"`
	Source record.VolumeID `json:"source,omitzero"`
}

// request is a step of a command at one server.
type request struct {
	// Ticket identifies one command of the sender. It is random, because a booking outlives the sender's restart, after
	// which a counter would name it again.
	Ticket uint64 `json:"ticket,omitempty"`
	Promise
}

// verdict is a server's answer to a promise.
type verdict struct {
	Reserved bool   `json:"held,omitempty"`
	Refusal  string `json:"refusal,omitempty"`
	Warning  string `json:"warning,omitempty"`
}

// The steps.
var (
	tryRoute     = route[verdict]("try")     // answer as for reserveRoute, but book nothing
	reserveRoute = route[verdict]("hold")    // check the promise, and count it
	keepRoute    = route[relay.None]("keep") // the command has succeeded, or may have
	dropRoute    = route[relay.None]("drop") // it was refused
)

func route[Answer any](name string) relay.Route[request, Answer] {
	return relay.Route[request, Answer]{Path: "/peer/overcommit/" + name}
}

// Guard is one server's part in the promises of commands.
type Guard struct {
	ID           record.ServerID
	Server       Server
	Relay        *relay.Relay
	Reservations *reservation.Ledger
	Timeout      time.Duration // for a peer's answer
}

// Serve makes the Guard answer the steps of commands, those of its own server included.
func (g *Guard) Serve() {
	key := func(ctx context.Context, q request) string {
		return reservation.Key("command of "+relay.CallOf(ctx).From.String(), q.Ticket)
	}
	tryRoute.Serve(g.Relay, func(_ context.Context, q request) (verdict, error) { return g.try(&q.Promise), nil })
	reserveRoute.Serve(g.Relay, func(ctx context.Context, q request) (verdict, error) { return g.take(key(ctx, q), &q.Promise), nil })
	keepRoute.Serve(g.Relay, func(ctx context.Context, q request) (relay.None, error) {
		g.Reservations.Keep(key(ctx, q)) // this copy may learn of its new size later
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

// Check returns an *Error if this server would refuse the promise.
func (g *Guard) Check(p Promise) error {
	if a := g.try(&p); a.Refusal != "" {
		return &Error{a.Refusal}
	}
	return nil
}

// answer claims the promise by take. Free space for a thin image and tags only guide the choice of its disk: other checks
// enforce them, and the operator can override those.
func (g *Guard) answer(p *Promise, take func(reservation.SpaceRequest) (reservation.Grant, error)) verdict {
	c, needsDisk := g.Server.SpaceRequest(p)
	if !needsDisk {
		return verdict{}
	}
	c.Volume = p.Volume
	c.SizeBytes = p.SizeBytes
	c.Bytes = p.DataBytes
	c.Insist = true
	c.Lease = reservationTime
	c.Accept = func(d reservation.Grant) error { return judge(g.ID, p, d) }
	d, err := take(c)
	if _, none := errors.AsType[*placement.NoDiskError](err); none {
		return verdict{} // other checks refuse a disk that cannot be used
	}
	if err != nil {
		return verdict{Refusal: err.Error()}
	}
	return verdict{Warning: warning(g.ID, p, d)}
}

// judge returns an error if the disk cannot keep the promise.
func judge(id record.ServerID, p *Promise, d reservation.Grant) error {
	switch {
	case d.TotalBytes <= 0: // other checks refuse a disk that cannot be measured
	case p.SizeBytes > d.OwnBytes && d.Excess(p.SizeBytes) > 0:
		return errors.New(refusal(id, d.Disk, p.SizeBytes, d.OwnBytes))
	case p.DataBytes > d.FreeBytes:
		return fmt.Errorf("disk %s/%s lacks %s for the volume's data; choose another server, or see what takes the space: blockrepl disk list",
			id, d.Name, units.Bytes(p.DataBytes-d.FreeBytes))
	}
	return nil
}

// warning returns a sentence about a disk that has accepted a promise which it may not keep, or "".
func warning(id record.ServerID, p *Promise, d reservation.Grant) string {
	d.SizeBytes = d.PromisedBytes + max(p.SizeBytes, d.OwnBytes)
	text := capacity.Overpromised(id.String(), d.Disk)
	if text == "" && p.DataBytes > 0 && d.Overcommit == 0 && d.Cramped(p.SizeBytes) {
		return fmt.Sprintf("the volume has %s, but disk %s/%s has space for only %s", units.Bytes(p.SizeBytes), id, d.Name, units.Bytes(d.FreeBytes))
	}
	return text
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

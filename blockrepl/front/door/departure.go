package door

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a connection that has ended, or a process. Does: tells the volume that the client has left, unless this
// server has closed the connection (rule D9). Goes to: volume.Volume.Depart, Release and Forget.

// HungUp reports whether the client has closed its side of a connection that has ended with cause.
func HungUp(cause error) bool {
	return slices.ContainsFunc([]error{io.EOF, io.ErrUnexpectedEOF, nbd.ErrPeerClosed, syscall.ECONNRESET, syscall.EPIPE},
		func(err error) bool { return errors.Is(cause, err) })
}

// depart runs when the Disk has ended. left is set if the client has ended it, and last if it was the last connection of
// its group.
func (d *Disk) depart(left, last bool) {
	if d.upstream.Load() == nil { // the Disk has never served the client
		return
	}
	clean := d.leaves.Load()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(d.ctx), d.door.cfg.PeerTimeout)
	defer cancel()
	watched := d.origin.Closed != nil
	if watched {
		d.origin.Closed(left)
	}
	if last && (left || d.outlived.Load()) && (!watched || d.request.Export.Token == 0) {
		if err := d.release(ctx, clean); err != nil {
			d.log.Info("the volume may not have noted that a client has left", "err", err)
		}
	}
	switch {
	case clean:
		d.forget(ctx, d.former, 0)
	case left && last && d.endsWithItsConnection():
		route := d.upstream.Load().route
		d.forget(ctx, append(d.former, route.member), route.id)
	}
}

// endsWithItsConnection reports whether the client is gone once it has closed its side. A client with a token closes it to
// move to another server, and one on another host may have given up on the network.
func (d *Disk) endsWithItsConnection() bool {
	r := &d.request
	return d.patient && r.Export.Token == 0 && !r.Resends && !r.Export.Reconnects
}

// release ends the client's arrival or attachment. An arrival also fences the client, so it outlasts a hang-up that the
// network or a relay may have caused.
func (d *Disk) release(ctx context.Context, clean bool) (err error) {
	comesBackWithItsToken := d.request.Export.Reconnects && d.request.Export.Token != 0 && !d.request.Process
	if d.isUnattachedWriter() && (clean || d.patient && !comesBackWithItsToken) {
		err = d.tell(ctx, AskDepart)
	}
	trail, layout := d.group.current()
	if !d.group.hasAttached() {
		trail.Gen = 0 // rule D4 may have put another client's generation there
	}
	r := d.request
	// A client that has only read on this connection may have written on an earlier one, if its name shows who it is.
	mayBeAttached := trail.Gen != 0 || len(trail.Lost) > 0 || r.Export.Token != 0 || r.Export.Reconnects && !r.Unnamed
	if !r.Stays || r.Export.ReadOnly || !mayBeAttached {
		return err
	}
	trail.Handshake = r.Handshake
	r.Departure = &volume.Departure{Trail: trail, Broken: !clean}
	_, failed := d.door.Query(ctx, &r, layout, AskRelease)
	return errors.Join(err, failed)
}

// forget tells members that have seen no goodbye not to expect the client back. One that misses this keeps the volume's
// old name for a while. route, unless it is 0, names the tunnels whose end the message may overtake.
func (d *Disk) forget(ctx context.Context, members []record.ServerID, route uint64) {
	relay.AskAll(ctx, members, func(ctx context.Context, id record.ServerID) (Answer, error) {
		r := d.request
		r.Route = route
		return d.door.query(ctx, id, &r, AskForget)
	})
}

// Release ends the arrivals and the attachment of the client with r's token. The caller repeats it until it returns nil.
func (d *Door) Release(ctx context.Context, r Request) error {
	ctx, cancel := d.round(ctx)
	defer cancel()
	r.Handshake = writers.Handshake{Time: math.MaxInt64}
	r.Departure = &volume.Departure{Trail: volume.Trail{Handshake: r.Handshake}}
	layout, err := d.cfg.Locate(ctx, r.ID)
	if err == nil {
		_, err = search[Answer]{members: layout.order(layout.Master, record.ServerID{}), final: denied,
			try: func(ctx context.Context, id record.ServerID) (Answer, error) {
				if _, err := d.query(ctx, id, &r, AskRelease); err != nil {
					return Answer{}, err
				}
				return d.query(ctx, id, &r, AskDepart)
			}}.run(ctx)
	}
	if err == nil || denied(err) || d.cfg.Gone(ctx, r.Export.Volume, r.ID) {
		return nil
	}
	return err
}

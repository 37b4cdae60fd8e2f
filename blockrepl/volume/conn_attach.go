package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a door (proxy) that moves its client from one member to another, clients with a token, and the fence
// command. Does: checks that a client has not been superseded, and attaches it (registers it as a writer) without a
// write. Goes to: the client map, which then rejects that client's older attachments and tokens. Package door explains
// why that is safe.

var (
	// ErrSuperseded means that a client must not continue on any server, for example because another client has
	// attached or the volume was rolled back.
	ErrSuperseded = errors.New("the client was superseded")
	// ErrDiverged means that this server lacks writes that the client has seen.
	ErrDiverged = errors.New("this copy lacks writes that the client has seen, after a split brain or an accepted loss")
)

// Trail describes what a client has seen and written on its earlier connections. A server checks it before it lets the
// client continue on a new connection.
type Trail struct {
	Seen epochs.Point // the newest committed record that the client knows of
	Gen  record.Seq   // the generation (record number) of its last attachment; 0 if it has not written
	// AsOf is set for Attach. It is the last record number that the door knew just before it sent the request. The
	// request fails if a rival has attached after that number, because the request may have been delayed, and the door
	// may have repeated it elsewhere.
	AsOf record.Seq
	// Lost lists the routes (ClientInfo.Route) of the door's later requests to attach whose answers were lost. An
	// attachment with one of these routes is the door's own, and does not supersede the client.
	Lost []uint64 `json:",omitempty"`
	// Unsure lists the servers to which the requests in Lost went, because a member that has restarted may not know an
	// attachment's route. It is set only for a client that cannot connect elsewhere, so any newer attachment of the
	// client on these servers is the door's own.
	Unsure []record.ServerID
	// View is the commit number at the client's first read of data, if it had not attached by then; see writers/view.go.
	View record.Seq `json:",omitempty"`
	// Handshake and First are set for Attach. Handshake is the moment at which the client opened its connection. First
	// is nil once the client has attached.
	Handshake writers.Handshake `json:",omitzero"`
	First     *First            `json:",omitempty"`
}

// owns reports whether the attachment e comes from one of the door's own requests whose answers were lost.
func (t *Trail) owns(identity string, e writers.Entry) bool {
	return e.Identity == writers.Identity(identity) &&
		(e.Route != 0 && slices.Contains(t.Lost, e.Route) || slices.Contains(t.Unsure, e.Server))
}

// check returns why a client with this trail may not continue on a server with the journal j, or nil. rival is the
// newest attachment that competes with the client. rolledBack is the record number at which the latest rollback
// attached.
func (t *Trail) check(identity string, j epochs.Journal, rival writers.Entry, rolledBack record.Seq) error {
	own := t.owns(identity, rival)
	switch {
	case !j.Includes(t.Seen):
		return ErrDiverged
	case rolledBack > t.Seen.Seq:
		return fmt.Errorf("%w: the volume was rolled back", ErrSuperseded)
	case t.AsOf != 0 && rival.Gen > t.AsOf:
		return fmt.Errorf("%w: client %q attached while this request was under way", ErrAborted, rival.Identity)
	case t.Gen != 0 && rival.Gen > t.Gen && !own:
		return fmt.Errorf("%w: client %q has attached since, through server %s", ErrSuperseded, rival.Identity, rival.Server)
	}
	return nil
}

// Position returns the newest record known here to be committed. It covers every write completed on this server.
func (v *Volume) Position() epochs.Point {
	seq := max(v.published.committed(), v.Applier.Applied())
	return epochs.At(*v.published.epochs.Load(), seq)
}

// Resume waits like a read, then returns ErrSuperseded or ErrDiverged if the client may not continue here.
func (c *Conn) Resume(ctx context.Context, t Trail) error {
	_, err := c.fence(ctx, t)
	return err
}

// fence implements Resume. It also returns the generation after that of the newest rival, so that attach can reject a
// rival that has attached since the check.
func (c *Conn) fence(ctx context.Context, t Trail) (record.Seq, error) {
	if _, err := c.SizeNow(ctx); err != nil {
		return 0, err
	}
	v := c.v
	var rival writers.Entry
	verdict, err := askLoop(ctx, v, func() error {
		if err := v.rollbackAbort(); err != nil {
			return err
		}
		rival = v.rep.Rival(c.info.Identity)
		if err := c.checkFirstWrite(&t, rival); err != nil {
			return err
		}
		if v.isBarred(&c.info) {
			return fmt.Errorf("%w: %w", ErrSuperseded, &BarredError{Volume: v.Name(), Identity: c.info.Identity})
		}
		if !t.Handshake.IsZero() {
			v.rep.SetHandshake(c.id, t.Handshake)
		}
		v.rep.SetView(c.id, t.View)
		j := epochs.Journal{Epochs: *v.published.epochs.Load(), Last: v.Position().Seq}
		return t.check(c.info.Identity, j, rival, v.rep.LastAttached(RollbackIdentity))
	})
	if err != nil {
		return 0, err
	}
	return rival.Gen + 1, verdict
}

// Attach checks the trail like Resume, attaches the client as its first write would, and returns the attachment's
// generation (its record number). The master rejects the attachment if a rival has attached between the two steps.
// Other errors are those of Write.Done.
func (c *Conn) Attach(ctx context.Context, t Trail) (_ record.Seq, err error) {
	defer func() { c.v.noteAttach(&c.info, err) }()
	if err := c.checkWrite(&Write{Kind: OpZero, Len: 1}); err != nil {
		return 0, err
	}
	if err := c.awaitHangUp(ctx, &t); err != nil {
		return 0, err
	}
	fence, err := c.fence(ctx, t)
	if err == nil {
		err = c.checkTakeover(ctx, t.First)
	}
	if err != nil {
		return 0, err
	}
	if err := c.attach(fence); err != nil {
		return 0, err
	}
	gen, err := askLoop(ctx, c.v, func() record.Seq { return c.v.rep.Generation(c.id) })
	if err == nil && gen == 0 {
		err = ErrAborted
	}
	return gen, err
}

// Claim attaches a client that has not read anything yet. Unlike Attach it needs no Trail, because such a client cannot
// have seen a state from before a rollback. first is nil for the server's own connection.
func (c *Conn) Claim(ctx context.Context, first *First) (record.Seq, error) {
	if _, err := c.SizeNow(ctx); err != nil { // brings the position up to date
		return 0, err
	}
	return c.Attach(ctx, Trail{Seen: c.v.Position(), Handshake: c.handshake, First: first})
}

// attach registers the client as a writer, as its first write would. It fails if a rival has attached with the
// generation fence or a later one.
func (c *Conn) attach(fence record.Seq) error {
	c.packing.await()
	done := make(chan error, 1)
	c.enqueue(&op{Op: replica.Op{Conn: c.id, Fence: fence}, conn: c, at: c.v.host.Clock(), done: func(err error) { done <- err }})
	return <-done // bounded by the connection's context and the io timeout
}

// Payload returns the data of a write that ended with ErrAborted, so that it can be submitted elsewhere. It is
// recovered from the record, which spares every successful write a copy. w must not have been submitted twice.
func (w *Write) Payload() []byte {
	if w.Kind != OpWrite || !w.encoded {
		return w.Data
	}
	data := record.Alloc(int(w.Len))
	if len(w.stored) == 0 { // the record stores zeroes without a payload
		clear(data)
		return data
	}
	data, err := record.Unpack(data[:0], w.codec, w.stored, int(w.Len))
	if err != nil {
		panic(fmt.Sprintf("blockrepl: bug: unpack a payload that was packed here: %v", err))
	}
	return data
}

// Fence raises the highest fencing token of a client identity to token, so that the client's connections with lower
// tokens can no longer write. It does nothing if the highest token is at least token already.
func (v *Volume) Fence(ctx context.Context, identity string, token uint64) error {
	if _, err := v.Confirm(ctx); err != nil {
		return err
	}
	if newest, err := v.Token(ctx, identity); err != nil || newest >= token {
		return err
	}
	return v.takeOverAndLeave(ctx, identity, token)
}

// takeOverAndLeave takes the volume over as the client identity, and returns once that client has left again.
func (v *Volume) takeOverAndLeave(ctx context.Context, identity string, token uint64) error {
	c, err := v.Connect(ctx, ClientInfo{Addr: ownAddr, Identity: identity, Token: token, Takeover: true})
	if err != nil {
		return err
	}
	gen, err := c.Claim(ctx, nil)
	c.Leave()
	err = errors.Join(err, c.Close())
	if errors.Is(err, ErrAborted) { // the record of the attachment may still commit
		return fmt.Errorf("%w: %w; repeat the request", replica.ErrUnknown, err)
	}
	if err != nil {
		return err
	}
	// Wait until this connection no longer holds the volume, because a client that attaches next must not find it held.
	for {
		held, err := askLoop(ctx, v, func() bool { return v.rep.Holder() == identity && v.rep.LastAttached(identity) == gen })
		if err != nil || !held {
			return err
		}
		if !clock.Sleep(ctx, releasePoll) {
			return ctx.Err()
		}
	}
}

// Token waits until this server is current, as a read does, and then returns the highest fencing token that the client
// identity has used.
func (v *Volume) Token(ctx context.Context, identity string) (uint64, error) {
	c, err := v.connectSelf(ctx, ClientInfo{Identity: identity, ReadOnly: true})
	if err != nil {
		return 0, err
	}
	defer c.Close()
	if _, err := c.SizeNow(ctx); err != nil {
		return 0, err
	}
	return askLoop(ctx, v, func() uint64 { return v.rep.Token(identity) })
}

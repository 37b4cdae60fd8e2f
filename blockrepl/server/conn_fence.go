package server

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: the fence command, on the master. Does: attaches as a client with a higher token, and detaches
// without writing. Goes to: the table of attachments, which then rejects all lower tokens of that client.

// Fence raises the highest token of identity to token. It does nothing if that is no increase.
func (v *Volume) Fence(ctx context.Context, identity string, token uint64) error {
	if newest, err := v.Token(ctx, identity); err != nil || newest >= token {
		return err
	}
	c, err := v.Connect(ctx, ClientInfo{Addr: ownAddr, Identity: identity, Token: token, Takeover: true})
	if err != nil {
		return err
	}
	gen, err := c.Attach(ctx, Trail{})
	c.Leave()
	if err = errors.Join(err, c.Close()); err != nil {
		return err
	}
	// A client that attaches next must not find the volume held by this connection.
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

// Token waits like a read, then returns the highest token of identity.
func (v *Volume) Token(ctx context.Context, identity string) (uint64, error) {
	c, err := v.Connect(ctx, ClientInfo{Addr: ownAddr, Identity: identity, ReadOnly: true})
	if err != nil {
		return 0, err
	}
	defer c.Close()
	c.Leave()
	if _, err := c.SizeNow(ctx); err != nil {
		return 0, err
	}
	return askLoop(ctx, v, func() uint64 { return v.rep.Token(identity) })
}

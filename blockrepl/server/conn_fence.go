package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: clients with a token, and the fence command. Does: checks a client's token, and raises the highest
// one by attaching without a write. Goes to: the table of attachments, which rejects all lower tokens of that
// client.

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

// OldTokenError rejects a client that has already written with a newer token. The master would discard all
// its writes.
type OldTokenError struct {
	Identity      string
	Token, Newest uint64
}

func (e *OldTokenError) Error() string {
	return fmt.Sprintf("client %q has written with token %d, newer than %d", e.Identity, e.Newest, e.Token)
}

// checkToken rejects a token that the master would permanently reject at the first write, when the client
// could only be disconnected without an explanation. That still happens if this server has not seen the newer
// token yet.
func (v *Volume) checkToken(ctx context.Context, info ClientInfo) error {
	if info.Token == 0 {
		return nil
	}
	newest, err := askLoop(ctx, v, func() uint64 { return v.rep.Token(info.Identity) })
	if err != nil || info.Token >= newest {
		return err
	}
	return &OldTokenError{info.Identity, info.Token, newest}
}

package volume

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: conn_open.go. Does: refuses a client whose token is outdated or that has lost the volume to another
// client. It also notes the record number at which a new client's tenure (its use of the volume over all its
// connections) begins. Goes to: the daemon, which tells the client. replica/tenure.go checks again when the client
// attaches.

// TakenBy returns the client that has taken the volume over from the client with this identity and token, or "".
func (v *Volume) TakenBy(ctx context.Context, identity string, token uint64) (string, error) {
	return askLoop(ctx, v, func() string {
		if by, certain := v.rep.TakenFrom(writers.Tenure{Identity: identity, Token: token}); certain {
			return by
		}
		return ""
	})
}

// ClientMap returns the newest attachment of each client, including those that are not committed yet.
func (v *Volume) ClientMap(ctx context.Context) (writers.ClientMap, error) {
	return askLoop(ctx, v, func() writers.ClientMap { return v.rep.ClientMap() })
}

// CommitPromptly commits a mark for which clients wait. Unlike Command, it does not wait until all voters have answered.
func (v *Volume) CommitPromptly(ctx context.Context, mark writers.Command) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	id, answer := v.results.Ask()
	defer v.results.Drop(id)
	_, err := v.awaitChange(ctx, id, replica.CommitMark{ID: id, Command: mark}, answer)
	return err
}

// OldTokenError rejects a client that has already written with a newer token, or has lost the volume. The master
// would discard all its writes.
type OldTokenError struct {
	Identity      string
	Token, Newest uint64
	// TakenBy is the client that has attached since, or "". If it is set, Newest is merely the token after Token.
	TakenBy string
}

func (e *OldTokenError) Error() string {
	if e.TakenBy != "" {
		return fmt.Sprintf("client %q has lost the volume to client %q", e.Identity, e.TakenBy)
	}
	return fmt.Sprintf("client %q has written with token %d, newer than %d", e.Identity, e.Newest, e.Token)
}

// checkToken returns an OldTokenError if the client has already used a newer token. The master would reject the token
// at the first write, but the client could then only be disconnected without an explanation. That still happens if this
// server has not seen the newer token yet.
func (v *Volume) checkToken(ctx context.Context, info ClientInfo) error {
	if info.Token == 0 {
		return nil
	}
	newest, err := askLoop(ctx, v, func() uint64 { return max(v.rep.Token(info.Identity), info.Inherited.Lowest) })
	if err != nil || info.Token >= newest {
		return err
	}
	return &OldTokenError{Identity: info.Identity, Token: info.Token, Newest: newest}
}

// checkTenure returns an OldTokenError if another client has taken the volume over from this one. It returns ErrAborted
// while the takeover is not certain yet.
func (v *Volume) checkTenure(ctx context.Context, info ClientInfo) error {
	if info.Token == 0 || info.Addr == ownAddr {
		return nil
	}
	var certain bool
	by, err := askLoop(ctx, v, func() (by string) {
		by, certain = v.rep.TakenFrom(writers.Tenure{Identity: info.Identity, Token: info.Token, Since: info.Since})
		return by
	})
	switch {
	case err != nil || by == "":
		return err
	case !certain:
		return fmt.Errorf("%w: client %q is taking volume %q", ErrAborted, by, v.Name())
	}
	if err := v.checkToken(ctx, info); err != nil {
		return err
	}
	return &OldTokenError{Identity: info.Identity, Token: info.Token, Newest: max(info.Token, info.Token+1), TakenBy: by}
}

// begin works out whether a new connection displaces another client, and which record number its client must present
// when it reconnects. Claims and Since return these results. On a client's first connection (ClientInfo.Begin), begin
// also starts the client's tenure: its use of the volume over all its connections.
func (c *Conn) begin(ctx context.Context) error {
	v := c.v
	info := &c.info
	c.tenureSince = info.Since
	c.claims = info.Takeover && !info.Resumed
	if info.Begin && !c.settled {
		// Wait for a master, because this server's list of clients may be outdated. A tenure without a known beginning
		// would not end when another client came and left.
		if _, err := c.SizeNow(ctx); err != nil {
			return err
		}
		c.settled = true
	}
	c.noteHandshake(ctx)
	if !info.Begin {
		return nil
	}
	type answer struct {
		since    record.Seq
		namesake bool
	}
	got, err := askLoop(ctx, v, func() answer {
		v.rep.SetHandshake(c.id, c.handshake)
		return answer{v.rep.Begin(c.id), v.rep.Rival(info.Identity).Identity == writers.Identity(info.Identity)}
	})
	if err == nil && got.since == 0 {
		err = ErrAborted
	}
	c.tenureSince = got.since
	c.claims = c.claims || got.namesake
	return err
}

// Since returns the value that the client must pass as ClientInfo.Since on its later connections. It is 0 if the client
// has set neither Since nor Begin, or if it may not write.
func (c *Conn) Since() record.Seq { return c.tenureSince }

// Claims reports whether the client displaces another client. The caller must then attach the new client before
// answering its reads, because the displaced client could otherwise still write after those reads.
func (c *Conn) Claims() bool { return c.claims }

package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package refill. Does: exposes the parts of a volume that clone, restore, init
// and rollback need beyond a client's connection. Goes to: the volume's loop and image.

// The identities under which a server writes to its own volumes.
const (
	InitIdentity     = "blockrepl init" // also of clone and restore, whose records begin with it
	RollbackIdentity = "rollback"
)

// ConnectSelf opens a connection under one of these identities. RollbackIdentity takes the
// volume over from its holder, and is the only one admitted during a rollback.
func (v *Volume) ConnectSelf(ctx context.Context, identity string) (*Conn, error) {
	rollback := identity == RollbackIdentity
	return v.connectSelf(ctx, ClientInfo{Identity: identity, Takeover: rollback, rollback: rollback})
}

func (v *Volume) connectSelf(ctx context.Context, info ClientInfo) (*Conn, error) {
	info.Addr = ownAddr
	c, err := v.Connect(ctx, info)
	if err == nil {
		c.Leave() // it never reconnects, so it must not keep an old name of the volume alive
	}
	return c, err
}

// AttachSelf opens a connection and takes the volume over at once. It returns ErrAborted if a rival has attached
// with generation fence or a later one; see writers.Mark.
func (v *Volume) AttachSelf(ctx context.Context, identity string, token uint64, fence record.Seq) (*Conn, error) {
	c, err := v.connectSelf(ctx, ClientInfo{Identity: identity, Token: token, Takeover: true})
	if err != nil {
		return nil, err
	}
	if err := c.attach(fence); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// isRefill reports whether an identity is that of an init, a clone or a restore.
func isRefill(identity string) bool { return strings.HasPrefix(identity, InitIdentity) }

// releasePoll is the interval at which AwaitRelease checks the holder.
const releasePoll = 10 * time.Millisecond

// AwaitRelease waits, for at most the peer timeout, until InitIdentity no longer holds the
// volume, so that a client that attaches right after the command can write.
func (v *Volume) AwaitRelease(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, v.s.opt.PeerTimeout)
	defer cancel()
	for {
		if view, err := v.View(ctx); err != nil || !isRefill(view.Holder) || !clock.Sleep(ctx, releasePoll) {
			return
		}
	}
}

// IsZero reports whether the whole volume reads as zeroes.
func (c *Conn) IsZero(ctx context.Context) (zero bool, err error) {
	err = c.whenCurrent(ctx, func() (err error) {
		zero, err = c.v.img.IsZero(0, c.v.img.Size())
		if _, damaged := errors.AsType[*image.DamageError](err); damaged {
			return nil // zero is false
		}
		return err
	})
	return zero, err
}

// Writers returns the identities that have attached to the volume, each with its newest generation.
func (v *Volume) Writers(ctx context.Context) (map[string]record.Seq, error) {
	return askLoop(ctx, v, func() map[string]record.Seq {
		table := map[string]record.Seq{}
		for _, identity := range v.rep.Writers() {
			table[identity] = v.rep.LastAttached(identity)
		}
		return table
	})
}

// CurrentWriters is like Writers, but first waits as a new connection does, until this server has caught up.
func (v *Volume) CurrentWriters(ctx context.Context) (map[string]record.Seq, error) {
	c, err := v.connectSelf(ctx, ClientInfo{Identity: InitIdentity, ReadOnly: true})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return v.Writers(ctx)
}

// ImageSize returns the size of the local image in bytes, or the reason why none is open.
func (v *Volume) ImageSize() (int64, error) {
	if v.img == nil {
		return 0, v.closed()
	}
	return v.img.Size(), nil
}

// Committed returns the highest committed number known to this server.
func (v *Volume) Committed() uint64 { return v.published.commit.Load() }

// BeginWork shows the progress of an operation over total bytes in the volume's status.
func (v *Volume) BeginWork(what string, total int64) *resync.Work { return v.works.Begin(what, total) }

// Warn logs a rate-limited warning.
func (v *Volume) Warn(text string, args ...any) { v.logLimited(slog.LevelWarn, text, args...) }

// Logger returns the server's log.
func (s *Server) Logger() *slog.Logger { return s.opt.Logger }

// Wall returns the server's wall-clock time.
func (s *Server) Wall() time.Time { return s.opt.Wall() }

// BusyBeside reports whether clients are writing to a volume other than v. Unfinished clones do not count.
func (s *Server) BusyBeside(v *Volume) bool {
	return slices.ContainsFunc(s.all(), func(o *Volume) bool {
		return o != v && o.busy() && !strings.HasSuffix(o.Name(), client.PartialSuffix)
	})
}

// OpenArchive opens the archive at p. The URL and the key default to the configured ones.
func (s *Server) OpenArchive(p client.ArchivePlace) (store archive.Store, key archive.Key, err error) {
	if o := s.opt.Archive; o != nil {
		store, key = o.Store, o.Key
	}
	if p.URL != "" {
		if store, err = archive.Open(p.URL); err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrBadRequest, err)
		}
	}
	if p.Key != "" {
		if key, err = archive.ReadKey(p.Key); err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrBadRequest, err)
		}
	}
	if store == nil {
		return nil, nil, fmt.Errorf("%w: this server's configuration has no archive: name one with --from URL", ErrBadRequest)
	}
	return archive.WithRetries(store, archive.CommandPatience, nil), key, nil
}

// UUID returns the volume's uuid, or zero before the volume has been created.
func (v *Volume) UUID() record.VolumeID {
	if id := v.published.uuid.Load(); id != nil {
		return *id
	}
	return record.VolumeID{}
}

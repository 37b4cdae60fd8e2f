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
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package refill. Does: gives clone, restore, init and rollback what they need beyond a client's
// connection, and keeps clients out until a rollback ends. Goes to: the volume's loop and image.

// The identities under which a server writes to its own volumes.
const (
	InitIdentity     = "blockrepl init" // also of clone and restore, whose records begin with it
	RollbackIdentity = writers.RollbackIdentity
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
// with generation fence or a later one; see writers.MarkPayload.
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
		if status, err := v.Status(ctx); err != nil || !isRefill(status.Holder) || !clock.Sleep(ctx, releasePoll) {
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

// Loader supplies the content of an InitCopy. Init calls one of its methods.
type Loader interface {
	// LoadImage overwrites the whole image of a volume that has not been created yet.
	LoadImage(context.Context, *image.Image) error
	// LoadVolume writes to an existing volume as a client.
	LoadVolume(context.Context) error
}

// Init sets the volume's initial content. mode is client.InitKeep, InitZero or InitCopy; only
// the last uses from. A volume that does not exist yet is then created on this server alone.
func (v *Volume) Init(ctx context.Context, mode string, from Loader) (out client.InitReport, err error) {
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return out, err
	}
	if v.img == nil {
		return out, fmt.Errorf("%w: %w", replica.ErrRefused, v.closed())
	}
	if !v.initializing.CompareAndSwap(false, true) {
		return out, fmt.Errorf("%w: another init is under way", replica.ErrRefused)
	}
	defer v.initializing.Store(false)
	if !status.Blank && mode == client.InitCopy {
		if err := from.LoadVolume(ctx); err != nil {
			return out, err
		}
		return client.InitReport{Volume: v.Name(), Content: mode, SizeBytes: v.Size(), Existed: true}, nil
	}
	if !status.Blank {
		return out, fmt.Errorf("%w: the volume exists, in epoch %v", replica.ErrRefused, status.Epoch)
	}
	defer v.in.post(replica.InitEnd{}) // even if only the reply to InitStart was lost
	if _, err := v.Command(ctx, func(id uint64) replica.Event { return replica.InitStart{ID: id} }); err != nil {
		return out, err
	}
	if err := v.prepareImage(ctx, mode, from); err != nil {
		return out, err
	}
	if _, err := v.Command(ctx, func(id uint64) replica.Event { return replica.Init{ID: id} }); err != nil {
		return out, err
	}
	v.checkpointer.Ask(1) // a swapped image goes undetected until the first checkpoint
	return client.InitReport{Volume: v.Name(), Content: mode, SizeBytes: v.published.size.Load()}, nil
}

// prepareImage writes the image's initial content. It has exclusive access: after InitStart this server
// neither creates the volume nor joins one created elsewhere. Holding the applier is a second guard, which
// also blocks a resync because that starts by resetting the applier.
func (v *Volume) prepareImage(ctx context.Context, mode string, from Loader) error {
	v.applier.Hold()
	defer v.applier.Release()
	switch mode {
	case client.InitZero:
		return v.img.ZeroAll(ctx, nil)
	case client.InitKeep:
		if err := v.forgetSums(); err != nil { // it may have been filled since it was opened
			return err
		}
	case client.InitCopy:
		if err := from.LoadImage(ctx, v.img); err != nil {
			return err
		}
	}
	return v.img.Sync() // the image's writer may not have synced it
}

// RollbackFunc writes the old content of b and commits the record that ends the rollback. It returns
// a RollbackStall with its error if it cannot read that content.
type RollbackFunc func(ctx context.Context, v *Volume, b *writers.Rollback) (*RollbackStall, error)

// OnRollback registers the function that a master calls, repeatedly if it fails, while a rollback is pending.
func (s *Server) OnRollback(f RollbackFunc) { s.rollback.Store(&f) }

// PendingRollback returns the rollback in progress, or nil. Every server keeps it in its table of writers, even
// after a resync, so a rollback survives a failover.
func (v *Volume) PendingRollback() *writers.Rollback {
	if b := v.published.rollback.Load(); b != nil || v.past == nil {
		return b
	}
	// Versions before 0.2.0 record a rollback only in the snapshot, not in the table that they store or send.
	if b, ok := v.past.Back(); ok {
		return &writers.Rollback{Name: b.Name, To: b.Back}
	}
	return nil
}

// CheckNoRollback returns a refusal for a command while a rollback is in progress.
func (v *Volume) CheckNoRollback() error {
	if v.PendingRollback() == nil {
		return nil
	}
	return fmt.Errorf("%w: volume %s is going back to an earlier state; try again when it is there: blockrepl status %[2]s", replica.ErrRefused, v.Name())
}

// rollbackAbort returns the error for a connecting client during a rollback, or nil.
func (v *Volume) rollbackAbort() error {
	b := v.PendingRollback()
	if b == nil {
		return nil
	}
	return fmt.Errorf("%w: volume %q is going back to an earlier state; what it held before is snapshot %s", ErrAborted, v.Name(), b.Name)
}

// driveRollback disconnects clients during a rollback and, on the master, runs it. It returns when the
// attempt ends or the volume stops.
func (v *Volume) driveRollback() {
	b := v.PendingRollback()
	if b == nil {
		v.rollbackStall.Store(nil)
		return
	}
	for _, c := range v.clients.list() {
		if !c.info.rollback {
			c.cutOff("the volume is going back to an earlier state")
		}
	}
	run := v.s.rollback.Load()
	if !v.published.hasLease() || run == nil { // not the master, or not yet
		v.rollbackStall.Store(nil)
		return
	}
	ctx, cancel := v.untilStop()
	defer cancel()
	was := v.rollbackStall.Load()
	stall, err := (*run)(ctx, v, b)
	if stall != nil {
		stall.Repeated = was != nil && was.Name == stall.Name
	}
	v.rollbackStall.Store(stall)
	if err != nil {
		v.logLimited(slog.LevelWarn, "rollback is interrupted; the master tries again", "bookmark", b.Name, "err", err)
	}
}

// RollbackProceeds reports that the cause of a stall is gone. The rest of the rollback may take hours.
func (v *Volume) RollbackProceeds() { v.rollbackStall.Store(nil) }

// RollbackStall describes a rollback whose target no reachable server can read.
type RollbackStall struct {
	Name     string // of the rollback
	Repeated bool   // the attempt before has stalled too
	// If the target was found, one of these says why it cannot be read.
	Lost  record.Extent // the first block that is damaged everywhere
	Cause string

	To     uint64   // the target's number
	Undo   string   // the undo snapshot; "" if that is unavailable too
	Others bool     // other snapshots are available
	Silent []string // unreachable servers, which may have the target
}

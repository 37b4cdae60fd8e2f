package volume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package populate. Does: gives clone, restore and init what they need beyond a client's connection. Goes to:
// the volume's loop and image.

// These are the client names that a server uses when it connects to one of its own volumes to write to it.
const (
	InitIdentity     = writers.InitIdentity
	RollbackIdentity = writers.RollbackIdentity
)

// ConnectSelf opens a connection of the server to its own volume, under an identity such as InitIdentity.
// RollbackIdentity takes the volume over from its holder, and is the only identity admitted during a rollback.
func (v *Volume) ConnectSelf(ctx context.Context, identity string) (*Conn, error) {
	rollback := identity == RollbackIdentity
	return v.connectSelf(ctx, ClientInfo{Identity: identity, Takeover: rollback, rollback: rollback})
}

func (v *Volume) connectSelf(ctx context.Context, info ClientInfo) (*Conn, error) {
	info.Addr = ownAddr
	c, err := v.Connect(ctx, info)
	if err == nil {
		c.Leave() // mark the connection as one that never reconnects, so that it keeps no old name of the volume alive
	}
	return c, err
}

// AttachSelf opens a connection of the server to its own volume, and takes the volume over at once. It returns
// ErrAborted if a rival has attached at the record number fence or later; see writers.MarkPayload.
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

// releasePoll is the interval at which AwaitRelease checks the holder.
const releasePoll = 10 * time.Millisecond

// AwaitRelease waits, for at most the peer timeout, until InitIdentity no longer holds the
// volume, so that a client that attaches right after the command can write.
func (v *Volume) AwaitRelease(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, v.host.PeerTimeout)
	defer cancel()
	for {
		if status, err := v.Status(ctx); err != nil || !writers.IsPopulating(status.Holder) || !clock.Sleep(ctx, releasePoll) {
			return
		}
	}
}

// IsZero reports whether the whole volume reads as zeroes. It reads in steps, because reading all of a device may take
// longer than the I/O timeout, after which the image would count as hung.
func (c *Conn) IsZero(ctx context.Context) (zero bool, err error) {
	for off := int64(0); ctx.Err() == nil; {
		var step record.Extent
		err = c.whenCurrent(ctx, func() (err error) {
			step, zero, err = nextIsZero(c.v.Image, off)
			return err
		})
		if err != nil || !zero || step.Len() == 0 {
			return zero && err == nil, err
		}
		off = step.Hi
	}
	return false, ctx.Err()
}

// nextIsZero returns the first stored extent of img from off on, or an empty one, and whether it reads as zeroes.
func nextIsZero(img *image.Image, off int64) (x record.Extent, zero bool, err error) {
	for x, err = range img.Stored(record.Extent{Lo: off, Hi: img.Size()}, dataStep) {
		break
	}
	if err != nil {
		return x, false, err
	}
	zero, err = img.IsZero(x.Lo, x.Len())
	if _, damaged := errors.AsType[*image.DamageError](err); damaged {
		return x, false, nil // a damaged image does not count as zero
	}
	return x, zero, err
}

// Writers returns the identities that have attached to the volume, each with the record number (generation) of its
// newest attachment; see writers.ClientMap.Generations.
func (v *Volume) Writers(ctx context.Context) (map[string]record.Seq, error) {
	return askLoop(ctx, v, func() map[string]record.Seq { return v.rep.Generations() })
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
	if v.Image == nil {
		return 0, v.closed()
	}
	return v.Image.Size(), nil
}

// Loader supplies the data with which Init fills a volume in the mode client.InitCopy. Init calls only one of its
// methods.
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
	if v.Image == nil {
		return out, fmt.Errorf("%w: %w", replica.ErrRefused, v.closed())
	}
	if err := v.checkInit(mode); err != nil {
		return out, err
	}
	if !v.initializing.CompareAndSwap(false, true) {
		return out, fmt.Errorf("%w: another init is under way", replica.ErrRefused)
	}
	defer v.initializing.Store(false)
	if !status.Blank && mode == client.InitCopy {
		if err := from.LoadVolume(ctx); err != nil {
			return out, err
		}
		return client.InitReport{Volume: v.Name(), Content: mode, SizeBytes: v.published.size.Load(), Existed: true}, nil
	}
	if !status.Blank {
		return out, fmt.Errorf("%w: the volume exists, in epoch %v", replica.ErrRefused, status.Epoch)
	}
	// End the exclusive access to the image in any case, because InitStart may have taken effect even if its reply was
	// lost.
	defer v.in.post(replica.InitEnd{})
	if _, err := v.Command(ctx, func(id uint64) replica.Event { return replica.InitStart{ID: id} }); err != nil {
		return out, err
	}
	if err := v.host.Data.HighWater.Reset(v.ID()); err != nil { // after a crash, the distrust of InitStart prevents a creation
		return out, fmt.Errorf("drop the marks of the volume's former log: %w", err)
	}
	if err := v.prepareImage(ctx, mode, from); err != nil {
		return out, err
	}
	settings := roster.InitSettings(uint64(v.host.Wall().UnixNano()))
	if _, err := v.Command(ctx, func(id uint64) replica.Event { return replica.Init{ID: id, Settings: settings} }); err != nil {
		if mode != client.InitKeep {
			err = v.overwritten(err)
		}
		return out, err
	}
	v.Checkpointer.Ask(1) // ask for a checkpoint now: a swapped image goes undetected until the first one
	return client.InitReport{Volume: v.Name(), Content: mode, SizeBytes: v.published.size.Load()}, nil
}

// PlanInit is the dry run of Init. It leaves the checks of a Loader to the caller.
func (v *Volume) PlanInit(ctx context.Context, mode string) (out client.InitReport, err error) {
	status, err := v.StatusSoon(ctx)
	switch {
	case err != nil:
	case v.Image == nil:
		err = fmt.Errorf("%w: %w", replica.ErrRefused, v.closed())
	case v.checkInit(mode) != nil:
		err = v.checkInit(mode)
	case status.Blank:
		_, err = v.Command(ctx, func(id uint64) replica.Event { return replica.InitStart{ID: id, DryRun: true} })
	case mode != client.InitCopy:
		err = fmt.Errorf("%w: the volume exists, in epoch %v", replica.ErrRefused, status.Epoch)
	}
	return client.InitReport{Volume: v.Name(), Content: mode, SizeBytes: status.Size, Existed: !status.Blank}, err
}

// checkInit refuses an init that would lose data which `volume recover` can bring back.
func (v *Volume) checkInit(mode string) error {
	if err := v.checkNotFound(); err != nil {
		return err
	}
	if _, adopted := v.host.Disks.Adopted(v.opt.Image); adopted || mode != client.InitKeep {
		return nil
	}
	d, _, err := v.host.Disks.Foreign(v.opt.Image)
	step := "delete the link " + v.opt.Image
	if v.host.Disks.Pins(v.opt.Image) {
		d, err = v.host.Disks.PinnedDescription(v.opt.Image)
		step = "move its data directory aside"
	}
	if err != nil {
		return fmt.Errorf("%w: read the description of its image: %w", replica.ErrRefused, err)
	}
	if disk := v.host.Stores.DiskOfForgottenLog(d.Volume); disk != "" {
		return finding.Errorf("%w: disk %s has the volume's last writes and snapshots, which init would discard; "+
			"stop this server, %s, start the server, and type: %v", replica.ErrRefused, disk, step, finding.Run("volume recover", v.Name()))
	}
	return nil
}

// prepareImage writes the image's initial content. It has exclusive access, because after InitStart this server neither
// creates the volume nor joins one created elsewhere. Pausing the applier is a second guard. That also blocks a resync,
// which starts by resetting the applier.
func (v *Volume) prepareImage(ctx context.Context, mode string, from Loader) error {
	v.Applier.Pause()
	defer v.Applier.Resume()
	switch mode {
	case client.InitZero:
		return v.overwritten(v.Image.ZeroAll(ctx, nil))
	case client.InitKeep:
		if err := v.forgetSums(); err != nil { // the operator may have written to the image since it was opened
			return err
		}
	case client.InitCopy:
		if err := from.LoadImage(ctx, v.Image); err != nil {
			return err
		}
		return v.overwritten(v.Image.Sync())
	}
	return v.Image.Sync() // whoever wrote the image may not have synced it
}

// overwritten marks an error that occurred after init had begun to write the image as replica.ErrIncomplete. It returns
// nil for nil. Such an error must not look like a refusal, because the image's earlier content is gone.
func (v *Volume) overwritten(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: init has written to this server's image of %s, but has not finished: %w", replica.ErrIncomplete, v.Name(), err)
}

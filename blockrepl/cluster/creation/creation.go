// Package creation turns the request for a new volume into its catalog entry: it checks the options, chooses the
// servers and the defaults, and holds the space. Package lifecycle then creates the volume on those servers.
package creation

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Creator creates the volumes that are requested at one server.
type Creator struct {
	Host      *volume.Host
	Lifecycle *lifecycle.Volumes
	Healer    *heal.Healer
	Storage   *storage.Storage
}

// placeTries bounds how often CreateVolume chooses servers for a new volume. It must choose again when a concurrent
// command takes the free space of a chosen server.
const placeTries = 4

// lostRace wraps the error of a server that was chosen for its free space, but then failed to reserve that space.
type lostRace struct{ error }

func (e lostRace) Unwrap() error { return e.error }

// CreateVolume creates a volume on a majority of its servers or more, and returns when clients can use it. It chooses the
// servers and the policy if o omits them. force skips the free-space check. After a refusal the volume is
// removed again; unreachable servers clean up later. After any other error it may exist.
func (c *Creator) CreateVolume(ctx context.Context, o volume.Options, force bool) (volume.Options, error) {
	for try := 1; ; try++ {
		made, err := c.createVolume(ctx, o, force, false)
		if _, lost := errors.AsType[lostRace](err); !lost || try == placeTries || len(o.Servers) > 0 && !o.Near {
			return made, err
		}
	}
}

// PlanVolume is the dry run of CreateVolume. A later call may choose other servers.
func (c *Creator) PlanVolume(ctx context.Context, o volume.Options, force bool) (volume.Options, error) {
	return c.createVolume(ctx, o, force, true)
}

// createVolume validates and completes o, and creates the volume.
func (c *Creator) createVolume(ctx context.Context, o volume.Options, force, dryRun bool) (volume.Options, error) {
	if !wire.Prefilled(o.UUID) {
		o.UUID = volume.NewID(c.Host.Rand)
	}
	c.awaitFirstLinks(ctx)
	if err := c.Lifecycle.Available(ctx, o.Name); err != nil {
		return o, err
	}
	if err := c.Lifecycle.CheckGroup(ctx, o.UUID, o.Template.Settings.Group()); err != nil {
		return o, err
	}
	some := o
	if len(o.Servers) == 0 {
		some.Servers = []record.ServerID{c.Host.ID}
	}
	some = some.WithDefaults(c.Host.DataDir)
	if err := some.CheckNew(c.Host.Known()); err != nil {
		return o, fmt.Errorf("%w: volume %q: %w", lifecycle.ErrBadRequest, o.Name, err)
	}
	placed := len(o.Servers) == 0
	if err := c.place(ctx, &o, c.Host.EntryOf(&some), force); err != nil {
		return o, err
	}
	chooseFollow(&o, placed)
	o = o.WithDefaults(c.Host.DataDir)
	e := c.Host.EntryOf(&o)
	e.Placement = o.Placement
	e.Absent = o.Absent
	e.Template = o.Template
	if err := c.Lifecycle.ChooseInitialMembers(ctx, &e); err != nil {
		return o, err
	}
	o.Servers = e.Servers
	o.Absent = e.Absent
	if o.History > 0 { // store it in the settings, so that the master starts the history even if this server dies first
		e.Template.Settings = e.Template.Settings.With(roster.KeyHistory, o.History.String())
	}
	if dryRun && !(force && c.isPartlyRestored(o.Name)) {
		if err := c.Lifecycle.CheckQuota(ctx, &e, o.NoMajority); err != nil {
			return o, err
		}
	}
	hold, err := c.Storage.ReserveForNew(ctx, &e, dryRun)
	o.Warning = hold.Warning
	if err != nil {
		return o, lostRace{err}
	}
	if dryRun {
		return o, c.Lifecycle.CheckCreate(ctx, e, force, o.NoMajority)
	}
	err = c.Lifecycle.Create(ctx, e, force, o.NoMajority)
	hold.End(ctx, err)
	return o, err
}

// isPartlyRestored reports whether name is that of a partial volume, or has one. A restore that resumes tries its options
// on such a name in a dry run without the check of space. It needs no more of the quota either.
func (c *Creator) isPartlyRestored(name string) bool {
	return strings.HasSuffix(name, client.PartialSuffix) || len(c.Lifecycle.Directory.Metadata().Holders(name+client.PartialSuffix)) > 0
}

const (
	// firstLinksWait is how long after its start a server waits for its first link to each peer, unless the peer
	// timeout is shorter. linkPoll is the interval at which it checks the links meanwhile.
	firstLinksWait = 2 * time.Second
	linkPoll       = 10 * time.Millisecond
)

// awaitFirstLinks waits for the peers of a server that has just started, so that they do not count as absent.
func (c *Creator) awaitFirstLinks(ctx context.Context) {
	unseen := func(id record.ServerID) bool { return c.Host.Links.Incarnation(id).IsZero() }
	for c.Host.Clock().Sub(c.Host.Began) < min(firstLinksWait, c.Host.PeerTimeout) && slices.ContainsFunc(c.Host.Links.Others(), unseen) {
		if !clock.Sleep(ctx, linkPoll) {
			return
		}
	}
}

// place chooses the servers of a new volume if o names none, and then enables healing by default.
func (c *Creator) place(ctx context.Context, o *volume.Options, e datadir.Entry, force bool) error {
	byDefault := o.Placement.HealAfter == 0
	o.Placement.HealAfter = max(0, o.Placement.HealAfter)
	if len(o.Servers) > 0 && !o.Near {
		return nil
	}
	servers := c.Healer.PollLoads(ctx)
	e.Placement = o.Placement
	e.Template = o.Template
	var err error
	if rng := drawFor(o.Name); o.Near {
		err = c.Lifecycle.PlaceNear(ctx, &e, force, servers, rng)
	} else {
		err = c.Lifecycle.Place(ctx, &e, o.Copies, force, servers, rng)
	}
	if err != nil {
		return err
	}
	o.Servers = e.Servers
	o.Witnesses = e.Witnesses
	if byDefault && !filepath.IsAbs(o.Image) {
		o.Placement.HealAfter = heal.DefaultAfter
	}
	return nil
}

// drawFor returns the random number generator that chooses a new volume's servers. It is seeded with the name alone, so
// a dry run names the same servers as the real command, and volumes that are created at the same time still spread out.
func drawFor(name string) *rand.Rand {
	return rand.New(rand.NewChaCha8(sha256.Sum256([]byte(strings.TrimSuffix(name, client.PartialSuffix)))))
}

// chooseFollow stores in a new volume's settings whether the volume follows its writer: o.Follow, or else the
// template's value. If the servers were chosen automatically (placed), the default is that the master follows.
func chooseFollow(o *volume.Options, placed bool) {
	follow := cmp.Or(o.Follow, o.Template.Settings.Follow())
	if placed && o.Follow == "" && follow == roster.FollowOff {
		follow = roster.FollowMaster
	}
	o.Template.Settings = o.Template.Settings.With(roster.KeyFollow, follow.Stored()).Apply("")
}

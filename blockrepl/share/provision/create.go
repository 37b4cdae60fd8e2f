package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: share create, on the volume's master. Does: checks the share, stores it by rule N11, and waits until a
// gateway serves it. Goes to: the directory, from which the gateways learn of it.

const (
	// servedWait is how long a creation waits for a gateway before it removes the share again.
	servedWait = time.Minute
	// servedPoll is the interval at which the creation looks at the share meanwhile.
	servedPoll = 50 * time.Millisecond
	// statusWait bounds the wait for the masters' answers about their shares.
	statusWait = 1500 * time.Millisecond
	// contentWait bounds the check whether a failed creation has left a file system.
	contentWait = 30 * time.Second
	// namesListedMax bounds the clients or gateways that a refusal names.
	namesListedMax = 5
	// creationLock lets creations take turns, so that they do not refuse each other. Rule N11 does not depend on it.
	creationLock = "create a share"
)

// creation is one run of Create.
type creation struct {
	*Service
	v       *volume.Volume
	q       client.CreateShareRequest // normalized
	planned sharemeta.ShareDefinition
	dormant *client.Share // the dormant share that the new one has replaced, or nil
	formats bool          // the volume was all zeroes, and a gateway makes a file system in it
}

// Create gives a volume a share. It returns a *replica.ElsewhereError unless this server is the volume's master.
func (s *Service) Create(ctx context.Context, v *volume.Volume, q client.CreateShareRequest) (r client.ShareReport, err error) {
	q.ShareSpec = sharespec.Normalize(q.ShareSpec)
	q.Target = sharespec.NormalizeName(q.Kind, q.Target)
	if err := cmp.Or(sharespec.Check(&q.ShareSpec), sharespec.CheckSecretOf(&q.ShareSpec, q.Secret), sharespec.CheckIdentity(q.Kind, q.Serial, q.Target)); err != nil {
		return r, fmt.Errorf("%w: %w", relay.ErrBadRequest, err)
	}
	if err := s.checkMaster(ctx, v); err != nil {
		return r, err
	}
	if err := s.dir.CatchUp(ctx, q.NoMajority); err != nil {
		return r, err
	}
	c := &creation{Service: s, v: v, q: q}
	r.Warnings = sharespec.Warnings(&q.ShareSpec, q.Secret)
	if r.Already, err = c.plan(ctx); err != nil {
		return r, err
	}
	if !r.Already {
		if r.ShareStatus, err = c.check(ctx); err != nil {
			return r, err
		}
		if q.DryRun {
			return r, nil
		}
		if r.Already, err = c.store(ctx); err != nil {
			return r, err
		}
	}
	r.ShareStatus, err = c.await(ctx, !r.Already)
	return r, err
}

// plan derives the share's definition from this server's directory, and refuses a conflict with another share. It
// reports whether the volume has the requested share already. A second call keeps what the first has chosen, if it can.
func (c *creation) plan(ctx context.Context) (already bool, err error) {
	if err := c.checkProject(ctx); err != nil {
		return false, err
	}
	t := c.dir.Metadata()
	id := c.v.UUID()
	listed, _ := t.Volume(id)
	if listed.State != directory.Living {
		return false, fmt.Errorf("%w: volume %s is being created or removed", replica.ErrRefused, c.v.Name())
	}
	if e := sharemeta.EntryIn(t, id); e.Definition != nil && !e.Pending {
		if e.Definition.Stopped {
			return false, fault.Because(client.CauseExists, finding.Errorf("%w: volume %s has a share already, which is stopped; to serve it: %v", replica.ErrRefused, c.v.Name(), finding.Run("share start", c.v.Name())))
		}
		if !c.asksFor(e.Definition) {
			return false, fault.Because(client.CauseExists, finding.Errorf("%w: volume %s has another share already; see `%v`, and change it with `share set` or remove it",
				replica.ErrRefused, c.v.Name(), finding.Run("share show", c.v.Name())))
		}
		c.planned = *e.Definition
		return true, nil
	}
	d := sharemeta.ShareDefinition{ShareSpec: c.q.ShareSpec, Secret: c.q.Secret, Created: c.host.Wall().UTC(), Removal: listed.Removal}
	status, err := c.v.StatusSoon(ctx)
	if err != nil {
		return false, err
	}
	d.SharedVolume = status.Config.Shared
	d.Serial = cmp.Or(c.q.Serial, c.planned.Serial, fmt.Sprintf("%016x%016x", c.host.Rand(), c.host.Rand()|1))
	d.Target = cmp.Or(c.q.Target, sharespec.Target(d.Kind, listed.Name, d.Serial))
	if d.Port == client.AnySharePort {
		if d.Port, err = c.freePort(t); err != nil {
			return false, err
		}
	}
	c.planned = d
	return false, c.checkRivals(ctx)
}

// asksFor reports whether the request would create a share with this definition.
func (c *creation) asksFor(d *sharemeta.ShareDefinition) bool {
	spec := c.q.ShareSpec
	if spec.Port == client.AnySharePort {
		spec.Port = d.Port
	}
	return spec.Equal(&d.ShareSpec) && c.q.Secret == d.Secret && cmp.Or(c.q.Serial, d.Serial) == d.Serial && cmp.Or(c.q.Target, d.Target) == d.Target
}

// freePort returns a port that no share has. It begins at a random one, so that a new share seldom gets the port of a
// share that was just removed, whose clients may still try it.
func (c *creation) freePort(t *directory.Metadata) (int, error) {
	const count = client.SharePortLast - client.SharePortFirst + 1
	first := cmp.Or(c.planned.Port, client.SharePortFirst+int(c.host.Rand()%count))
	for i := range count {
		var trial sharemeta.ShareDefinition
		trial.Port = client.SharePortFirst + (first-client.SharePortFirst+i)%count
		if len(sharemeta.Rivals(t, c.v.UUID(), &trial)) == 0 {
			return trial.Port, nil
		}
	}
	return 0, fmt.Errorf("%w: shares have all ports from %d to %d", replica.ErrRefused, client.SharePortFirst, client.SharePortLast)
}

// checkRivals refuses the planned share if another one has its address, port, serial or target, or gives one of its
// clients another NVMe key or the same WWN.
func (c *creation) checkRivals(ctx context.Context) error {
	t := c.dir.Metadata()
	if conflict := keyConflict(t, c.v.UUID(), &c.planned); conflict != "" {
		return fmt.Errorf("%w: %s; use the same key", replica.ErrRefused, conflict)
	}
	rivals := sharemeta.Rivals(t, c.v.UUID(), &c.planned)
	if len(rivals) == 0 {
		return checkWWN(t, c.v.UUID(), &c.planned, nil)
	}
	rival := rivals[0]
	other, _ := t.Volume(rival.Volume)
	sender, _ := access.From(ctx)
	switch {
	case !t.ScopeOf(sender).HasVolume(other.Name, other.ID):
		return fault.Because(client.CauseInUse, fmt.Errorf("%w: %s is in use by another share", replica.ErrRefused, rival.What))
	case rival.Pending:
		return fault.Because(client.CauseInUse, finding.Errorf("%w: %s is in use by share %s, which is being created; if that command was interrupted: %v",
			replica.ErrRefused, rival.What, other.Name, finding.Run("share remove", other.Name)))
	}
	return fault.Because(client.CauseInUse, fmt.Errorf("%w: %s is in use by share %s", replica.ErrRefused, rival.What, other.Name))
}

// checkWWN refuses to show two disks with one WWN to an initiator, unless the share has admitted that initiator already.
func checkWWN(t *directory.Metadata, id record.VolumeID, d *sharemeta.ShareDefinition, admitted []string) error {
	for _, name := range sharemeta.WWNClashes(t, id, d) {
		if !slices.Contains(admitted, name) {
			return fault.Because(client.CauseInUse, fmt.Errorf("%w: initiator %s has another share with the same WWN, and would take the two disks for one; their serials must differ in the first %d digits",
				replica.ErrRefused, name, sharemeta.WWNDigits))
		}
	}
	return nil
}

// keyConflict says which shares keep an NVMe share's key from applying, or returns "".
func keyConflict(t *directory.Metadata, id record.VolumeID, d *sharemeta.ShareDefinition) string {
	rivals := sharemeta.KeyRivals(t, id, d)
	if len(rivals) == 0 {
		return ""
	}
	return "Linux keeps one key for each NVMe client, and these shares admit a client of this share with another key or with none: " + units.Some(rivals, namesListedMax)
}

func (c *creation) share() client.Share {
	listed, _ := c.dir.Metadata().Volume(c.v.UUID())
	return c.planned.Of(&listed)
}

// check refuses the planned share unless the volume may have it and a gateway could serve it. It returns the share's
// status for a dry run.
func (c *creation) check(ctx context.Context) (status client.ShareStatus, err error) {
	c.formats, err = admit(ctx, c.v, &c.planned.ShareSpec)
	if err != nil {
		return status, err
	}
	if err := c.checkEarlierClients(ctx); err != nil {
		return status, err
	}
	status = client.ShareStatus{Share: c.share(), State: client.ShareUnserved, Reason: "it is not created yet"}
	status.Gateways, err = c.Gateways.Check(ctx, status.Share, c.q.Secret)
	switch {
	case err != nil:
		return status, err
	case len(status.Gateways) == 0 && c.q.Port != 0:
		return status, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: no gateway runs that serves shares with a port; the CSI driver's node plugin is such a gateway", replica.ErrRefused))
	case len(status.Gateways) == 0:
		return status, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: no gateway runs; on two hosts or more, type: systemctl enable --now blockrepl-shares", replica.ErrRefused))
	case len(status.Able()) == 0 && !c.q.Encrypted: // the gateways get the passphrase only when the share exists
		return status, fmt.Errorf("%w: no gateway can serve the share: %s", replica.ErrRefused, obstacles(status.Gateways))
	}
	return status, nil
}

// obstacles says why the gateways cannot serve a share. It names together the gateways that have the same reason.
func obstacles(gateways []client.ShareGateway) string {
	var reasons, parts []string
	names := map[string][]string{}
	for _, g := range gateways {
		if names[g.Obstacle] == nil {
			reasons = append(reasons, g.Obstacle)
		}
		names[g.Obstacle] = append(names[g.Obstacle], g.Name)
	}
	for _, reason := range reasons[:min(len(reasons), namesListedMax)] {
		parts = append(parts, fmt.Sprintf("on %s, %s", units.Some(names[reason], namesListedMax), reason))
	}
	return strings.Join(parts, "; ")
}

// store has a majority store the share. It reports whether another command has created the same share meanwhile.
func (c *creation) store(ctx context.Context) (already bool, err error) {
	force := c.q.NoMajority
	defer c.dir.Lock(ctx, creationLock)()
	if err := c.dir.CatchUp(ctx, force); err != nil {
		return false, err
	}
	if already, err := c.plan(ctx); err != nil || already { // try it first, so that a refused command stores nothing
		return already, err
	}
	entry := sharemeta.Share{Volume: c.v.UUID()}
	round, err := c.register(force).Promise(ctx, entry)
	if err != nil {
		return false, err
	}
	if already, err := c.plan(ctx); err != nil || already {
		return already, err
	}
	if dormant := sharemeta.DormantIn(c.dir.Metadata(), entry.Volume); dormant != nil {
		if err := c.noteWithdrawn(ctx, entry.Volume, dormant, force); err != nil {
			return false, err
		}
	}
	pending := entry
	pending.Pending = true
	pending.Definition = new(c.planned)
	if err := c.reserve(ctx, round, pending); err != nil {
		// The entry without a definition wins over the pending one. If too few servers store it now, it spreads later.
		round.Withdraw(ctx, entry)
		return false, err
	}
	entry.Definition = pending.Definition
	if dormant := sharemeta.EntryIn(c.dir.Metadata(), entry.Volume).Dormant; dormant.Share != nil {
		c.dormant = dormant.Share
		entry.Dormant.Version = dormant.Version + 1
	}
	err = round.Store(context.WithoutCancel(ctx), entry)
	if err != nil && sharemeta.EntryIn(c.dir.Metadata(), entry.Volume).Pending { // the majority was lost before anything was sent
		entry.Definition = nil
		entry.Dormant = sharemeta.DormantShare{}
		round.Withdraw(ctx, entry)
	}
	if err == nil {
		c.emit(client.EventShareCreated, c.share(), "the share was created")
	}
	return false, err
}

// reserve stores the share as pending, which holds its address and keeps new writers off the volume. It then repeats
// the checks that another command or a client may have raced with. Every error is a refusal.
func (c *creation) reserve(ctx context.Context, round *dirsync.Round[sharemeta.Share], pending sharemeta.Share) error {
	if err := round.Reserve(ctx, pending); err != nil {
		return err
	}
	if err := c.dir.CatchUp(ctx, c.q.NoMajority); err != nil {
		return err
	}
	return cmp.Or(c.checkProject(ctx), c.checkRivals(ctx), c.v.CheckConsistent(), checkUnused(ctx, c.v), c.checkEarlierClients(ctx))
}

// await waits until a gateway serves the share, unless the request says not to. If none does, it removes the share again,
// but only if this command has created it.
func (c *creation) await(ctx context.Context, created bool) (client.ShareStatus, error) {
	id := c.v.UUID()
	status, why, exists := c.awaitServed(ctx, id, c.q.NoWait || c.q.DryRun)
	switch {
	case !exists && created:
		return status, fmt.Errorf("%w: the share was created, but another command has removed it or its volume meanwhile", replica.ErrIncomplete)
	case !exists:
		return status, fmt.Errorf("%w: %s", replica.ErrRefused, why)
	case why == "":
		return status, nil
	case !created:
		return status, fault.Because(client.CauseExists, fmt.Errorf("%w: the share exists, but no gateway serves it: %s", replica.ErrRefused, why))
	}
	return status, c.undo(context.WithoutCancel(ctx), id, why)
}

// awaitServed waits until a gateway serves a share, or says why none does. With atOnce, the share need only exist.
func (s *Service) awaitServed(ctx context.Context, id record.VolumeID, atOnce bool) (status client.ShareStatus, why string, exists bool) {
	for began := s.host.Clock(); ; {
		status, exists = s.status(ctx, id)
		why = cmp.Or(status.Reason, "it is "+string(status.State))
		switch {
		case !exists:
			return status, "another command has removed the share or its volume meanwhile", false
		case status.State == client.ShareServed || atOnce:
			return status, "", true
		case status.State == client.ShareUnserved && len(status.Gateways) > 0 && len(status.Able()) == 0:
			why = obstacles(status.Gateways)
		case s.host.Clock().Sub(began) < servedWait && clock.Sleep(ctx, servedPoll):
			continue
		}
		return status, why, true
	}
}

// undo removes the share that no gateway has served, brings back the dormant share, and returns the command's error.
func (c *creation) undo(ctx context.Context, id record.VolumeID, why string) error {
	_, err := c.change(ctx, id, c.q.NoMajority, false, func(was *sharemeta.ShareDefinition) (*sharemeta.ShareDefinition, error) {
		if was.Serial != c.planned.Serial {
			return nil, relay.ErrNotFound
		}
		return nil, nil
	})
	if err == nil {
		c.Remember(id, c.dormant)
		c.emit(client.EventShareRemoved, c.share(), "the new share was removed again, because no gateway served it")
		err = c.awaitWithdrawal(ctx, id)
	}
	if err != nil && !errors.Is(err, relay.ErrNotFound) {
		return finding.Errorf("%w: no gateway serves the new share (%s), and it may not be removed completely: %v; see `%v`", replica.ErrIncomplete, why, err, finding.Run("share list"))
	}
	if c.formats && !c.isStillBlank(ctx) {
		return fmt.Errorf("%w: the share was not created, because no gateway served it: %s; a gateway may have left a new file system in volume %s", replica.ErrIncomplete, why, c.v.Name())
	}
	return fmt.Errorf("%w: the share was not created, because no gateway served it: %s", replica.ErrRefused, why)
}

// isStillBlank reports whether the volume is known to be all zeroes.
func (c *creation) isStillBlank(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, contentWait)
	defer cancel()
	var content sharespec.Content
	err := readContent(ctx, c.v, &content)
	return err == nil && content.AllZeroes
}

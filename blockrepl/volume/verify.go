package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/link/scrub"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: POST …/verify on a copy. Does: checks the request, and has the Scrubber scrub all copies. It also
// collects what scrubs have found on the other copies. Goes to: the VerifyReport; moves and member changes.

// Verify scrubs all copies now.
func (v *Volume) Verify(ctx context.Context, q client.VerifyRequest) (report client.VerifyReport, err error) {
	status, err := v.StatusSoon(ctx)
	switch {
	case err != nil:
		return report, err
	case v.Image == nil:
		return report, fmt.Errorf("%w: %w", replica.ErrRefused, v.closed())
	case !status.Serving && (status.Role != wire.RoleSlave || status.Resync != nil || status.Committed == 0 || status.Config.Master() == status.Self):
		why, _ := explain.Status(&status, nil)
		return report, fmt.Errorf("%w: this server does not follow a master now: %s", replica.ErrRefused, why)
	}
	choice, err := choiceOf(q, &status)
	if err != nil {
		return report, err
	}
	if q.DryRun {
		return v.planVerify(&status), nil
	}
	var accepted int64
	if choice.Always {
		if accepted, err = v.accept(ctx); err != nil {
			return report, fmt.Errorf("accept the image of volume %q: %w", v.Name(), err)
		}
	}
	work := v.BeginWork("verify", v.Image.Size())
	defer work.End()
	if report, err = v.Scrubber.Verify(ctx, scrub.VerifyOptions{Choice: choice, Reach: work.Reach}); err != nil {
		return report, fmt.Errorf("verify volume %q: %w", v.Name(), err)
	}
	report.Volume = v.Name()
	report.AcceptedBytes = accepted
	v.skipMisplacedImages(ctx, report.Copies)
	return report, nil
}

// misplacedImageRoute asks a server why its next start would not find the image of a volume. The answer is "" if the image is
// in place.
var misplacedImageRoute = relay.Route[record.VolumeID, string]{Path: "/v1/image-astray"}

func (h *Host) serveMisplacedImage(_ context.Context, id record.VolumeID) (string, error) {
	if v := h.ByID(id); v != nil {
		return v.whyImageMisplaced(), nil
	}
	return "", nil
}

// skipMisplacedImages marks each copy whose image is not at its path as skipped in a scrub's report. The scrub has read the
// open file, which says nothing about what the next start finds. The result of a server that does not answer stays as
// it is.
func (v *Volume) skipMisplacedImages(ctx context.Context, copies []client.VerifiedCopy) {
	var servers []record.ServerID
	for _, c := range copies {
		servers = append(servers, record.MustServerID(c.Server))
	}
	for i, r := range misplacedImageRoute.Within(findingsWait).All(ctx, v.host.Relay, servers, v.UUID()) {
		copies[i].Skipped = cmp.Or(copies[i].Skipped, r.Answer)
	}
}

// planVerify names the copies that a verify would check.
func (v *Volume) planVerify(status *replica.Status) client.VerifyReport {
	r := client.VerifyReport{Volume: status.Name, Source: status.Config.Master().String(), ComparedBytes: status.Size, Different: []client.DifferentExtent{}}
	for _, id := range status.Config.Copies() {
		c := client.VerifiedCopy{Server: id.String()}
		if m, _ := status.Config.Member(id); m.Role == roster.Copy && !status.Config.HasInSync(id) {
			c.Skipped = "it is not in sync"
		} else if id != status.Self && v.host.Links.To(id) == nil {
			c.Skipped = "there is no link to that server"
		}
		r.Copies = append(r.Copies, c)
	}
	return r
}

// choiceOf returns the copy that the operator has chosen as the right one, if any.
func choiceOf(q client.VerifyRequest, status *replica.Status) (repair.Choice, error) {
	copies := status.Config.Copies()
	name := cmp.Or(q.Accept, q.From)
	i := slices.IndexFunc(copies, func(id record.ServerID) bool { return id.String() == name })
	switch {
	case q.Accept != "" && q.From != "":
		return repair.Choice{}, fmt.Errorf("%w: use either --accept or --winner", relay.ErrBadRequest)
	case name != "" && i < 0:
		return repair.Choice{}, fmt.Errorf("%w: server %s has no copy of volume %s; the copies are on %s", relay.ErrBadRequest, name, status.Name, roster.Names(copies))
	case q.Accept != "" && copies[i] != status.Self:
		return repair.Choice{}, fmt.Errorf("%w: only server %s can accept its image: add --server %[2]s", relay.ErrBadRequest, name)
	case q.Accept != "":
		return repair.Choice{Server: status.Self, Always: true}, nil
	case q.From != "" && !q.Repair:
		return repair.Choice{}, fmt.Errorf("%w: --winner overwrites other copies, so it needs --repair", relay.ErrBadRequest)
	case q.From != "":
		return repair.Choice{Server: copies[i]}, nil
	case q.Repair && len(copies) == 2 && !status.Serving: // two copies have no majority, so a repair on the slave trusts the master
		return repair.Choice{Server: status.Config.Master()}, nil
	}
	return repair.Choice{}, nil
}

// accept makes changes that were made directly to the local image part of the volume. It writes the changed blocks
// through a connection, so that they get records and reach all copies. It returns their bytes.
func (v *Volume) accept(ctx context.Context) (bytes int64, err error) {
	c, err := v.ConnectSelf(ctx, InitIdentity)
	if err != nil {
		return 0, err
	}
	defer func() {
		err = errors.Join(err, c.Close())
		v.AwaitRelease(ctx)
	}()
	if c.readOnly {
		return 0, fault.Because(client.CauseInUse, fmt.Errorf("%w: a client holds the volume; detach it first", replica.ErrRefused))
	}
	return v.Scrubber.Accept(ctx, func(p []byte, off int64) error {
		done := make(chan error, 1)
		w := &Write{Kind: OpWrite, Off: off, Len: int64(len(p)), Data: c.Alloc(len(p)), Done: func(err error) { done <- err }}
		copy(w.Data, p)
		c.Submit(ctx, w)
		if err := <-done; err != nil {
			return err
		}
		return v.Applier.Reach(ctx, v.published.committed())
	})
}

// Findings returns, for each copy, the differences that a scrub has found and could not repair. Copies that cannot be
// reached are left out. If a reachable copy does not answer, Findings returns an error along with the findings of the
// rest.
func (v *Volume) Findings(ctx context.Context, r *roster.Roster) (map[record.ServerID]*client.VerifyFinding, error) {
	all, err := v.conditions(ctx, r.Copies())
	found := map[record.ServerID]*client.VerifyFinding{}
	for id, st := range all {
		if st.Verify != nil {
			found[id] = st.Verify
		}
	}
	return found, err
}

// RepairedLately returns those of the given servers whose copy needed a repair a short while ago. Servers that do not
// answer are left out.
func (v *Volume) RepairedLately(ctx context.Context, ids []record.ServerID) []record.ServerID {
	all, _ := v.conditions(ctx, ids)
	return slices.DeleteFunc(slices.Clone(ids), func(id record.ServerID) bool {
		return all[id] == nil || all[id].Scrub == nil || !all[id].Scrub.RepairedLately
	})
}

// Rotting returns the copies whose disks keep damaging blocks. Only the master knows them.
func (v *Volume) Rotting() []record.ServerID { return v.Scrubber.Rotting() }

// Vetted reports whether a planned move may copy this image. If the image has blocks without checksums, a recent scrub
// must have compared them with the other copies. If none has, Vetted starts one.
func (v *Volume) Vetted() bool { return v.Scrubber.Vetted() }

// conditions asks the reachable servers for the results of their scrubs.
func (v *Volume) conditions(ctx context.Context, ids []record.ServerID) (map[record.ServerID]*client.VolumeStatus, error) {
	found := map[record.ServerID]*client.VolumeStatus{}
	if slices.Contains(ids, v.host.ID) {
		found[v.host.ID] = &client.VolumeStatus{Verify: v.Scrubber.Finding(), Scrub: v.Scrubber.Status()}
	}
	peers := slices.DeleteFunc(slices.Clone(ids), func(id record.ServerID) bool { return id == v.host.ID || !v.host.Relay.Passes(id) })
	var failure error
	for _, r := range v.host.Conditions(ctx, peers, StatusQuery{Volume: v.Name()}, findingsWait) {
		found[r.From] = &r.Answer
		if r.Err != nil && failure == nil {
			failure = fmt.Errorf("ask server %s for its verify result: %w", r.From, r.Err)
		}
	}
	return found, failure
}

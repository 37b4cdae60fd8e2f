package server

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
)

// Comes from: POST …/verify on a slave. Does: compares its image with the master's, using package resync.
// Goes to: the VerifyReport and the status (verify_finding.go).

// Verify compares the whole image with the master's.
func (v *Volume) Verify(ctx context.Context, repair bool) (client.VerifyReport, error) {
	view, err := v.ViewSoon(ctx)
	if err != nil {
		return client.VerifyReport{}, err
	}
	master := view.Config.Master()
	switch {
	case v.img == nil:
		return client.VerifyReport{}, fmt.Errorf("%w: %w", replica.ErrRefused, v.closed())
	case master == v.s.opt.ID:
		return client.VerifyReport{}, fmt.Errorf("%w: this server is the master; ask the server whose image shall be compared with it", replica.ErrRefused)
	case view.Role != wire.RoleSlave || view.Resync != nil || view.Committed == 0:
		why, _ := explain.View(&view, nil)
		return client.VerifyReport{}, fmt.Errorf("%w: this server does not follow a master now: %s", replica.ErrRefused, why)
	}
	l := v.s.links.To(master)
	if l == nil {
		return client.VerifyReport{}, fmt.Errorf("%w: no link to the master %s", replica.ErrRefused, master)
	}
	end := v.finding.Begin()
	found, err := v.compare(ctx, &resync.Verification{Master: l, Epoch: view.Epoch, Repair: repair, Holes: l.Version() >= wire.HolesSince})
	report := client.VerifyReport{Volume: v.Name(), Source: master.String(), ComparedBytes: found.Compared,
		DifferentBytes: found.Bytes, Repaired: found.Repaired, Different: []client.DifferentExtent{}}
	for _, x := range found.Extents {
		report.Different = append(report.Different, client.DifferentExtent{Offset: x.Lo, Length: x.Hi - x.Lo})
	}
	end(v.findingOf(&report), err)
	if found.Bytes > 0 {
		n := &replica.Note{Text: "image differs from the master's", Warn: true, Args: []any{
			"master", master.String(), "bytes", found.Bytes, "first", found.Extents[0].Lo, "repaired", found.Repaired}}
		v.in.call(func() { v.note(n) }) // dropped if the volume is stopping
	}
	if err != nil {
		return report, fmt.Errorf("verify volume %q against server %s: %w", v.Name(), master, err)
	}
	return report, nil
}

// compare runs a verification and shows its progress.
func (v *Volume) compare(ctx context.Context, r *resync.Verification) (resync.Difference, error) {
	w := v.works.Begin("verify", v.img.Size())
	defer w.End()
	r.Volume, r.Image, r.Tag, r.Answers, r.Work, r.Log = resyncAdapter{v}, v.img, v.tag, &v.extents, w, v.logr
	return r.Run(ctx)
}

package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
)

// Command posts the event built by make and waits up to commandTimeout for its Result. It retries a transient
// refusal for transientRetry, because scripts issue a command while the previous one's change is still in
// progress. The error explains a refusal to the operator.
func (v *Volume) Command(ctx context.Context, make func(id uint64) replica.Event) (replica.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	again := time.NewTicker(transientRetry / 100)
	defer again.Stop()
	for tries := 0; ; tries++ {
		res, err := v.ask(ctx, make)
		if err == nil && res.Report == nil || tries == 100 || !isTransient(&res) {
			return res, err
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return res, err
		}
	}
}

func (v *Volume) ask(ctx context.Context, make func(id uint64) replica.Event) (replica.Result, error) {
	id, answer := v.results.Ask()
	defer v.results.Drop(id)
	v.in.post(make(id))
	select {
	case res := <-answer:
		return res, explain.Speaker{Volume: v.Name()}.Refusal(&res)
	case <-ctx.Done():
		return replica.Result{}, fmt.Errorf("volume %q: %w: no outcome: %w", v.Name(), replica.ErrTimeout, ctx.Err())
	}
}

// isTransient reports whether a command was refused only because another change of the volume is under way.
func isTransient(res *replica.Result) bool {
	why := res.Why
	if res.Report != nil {
		why = res.Report.Why
	}
	return len(why) > 0 && !slices.ContainsFunc(why, func(r health.Reason) bool {
		return r.Why != health.WhyChanging && r.Why != health.WhyHandsOver && r.Why != health.WhyEnding
	})
}

// Resolve keeps this server's side of a split brain. Unless forced, it fails while clients are attached on
// the other side, because the disk would change under their file systems.
func (v *Volume) Resolve(ctx context.Context, q client.ResolveRequest) (replica.Result, error) {
	if !q.Force && v.published.split.Load() {
		there, err := askLoop(ctx, v, v.rep.OtherSide)
		if err != nil {
			return replica.Result{}, err
		}
		var attached []string
		all, _ := v.timeline.AllBookmarks(ctx)
		for _, id := range there {
			if why, silent := all.Silent[id.String()]; silent && v.s.links.To(id) != nil { // a server without a link may be gone for good
				return replica.Result{}, fmt.Errorf("%w: server %v has a link, but did not say which clients are attached there (%s): type the same command again; or, if no client is attached there, add --force", replica.ErrRefused, id, why)
			}
			for _, name := range all.Clients[id.String()] {
				attached = append(attached, name+" at "+id.String())
			}
		}
		if len(attached) > 0 {
			slices.Sort(attached)
			return replica.Result{}, fmt.Errorf("%w: clients are attached on the side that is given up: %s; unmount and detach there; or, if these clients are gone for good, add --force",
				replica.ErrRefused, strings.Join(attached, ", "))
		}
	}
	return v.Command(ctx, func(id uint64) replica.Event { return replica.Resolve{ID: id, AcceptLoss: q.AcceptLoss} })
}

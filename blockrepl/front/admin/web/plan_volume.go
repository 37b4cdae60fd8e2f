package web

import (
	"context"
	"errors"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// This file has the planners of the commands for a volume or a snapshot.

func planCreate(ctx context.Context, in *input, p *plan) (err error) {
	name := in.newName()
	q := client.CreateRequest{SizeBytes: in.size()}
	option.Fill(&q, in.newOptions(option.Any, p))
	q.IgnoreSpace, q.NoMajority = in.checked(ignoreSpace.Name), in.checked(noMajority.Name)
	p.Command, p.Result = in.command("volume create", name, in.text("size")), link("volume", name)
	_, err = dryRun(ctx, in, p, in.api.at("").Create, name, &q, &q.DryRun)
	return err
}

func planGrow(ctx context.Context, in *input, p *plan) error {
	q := client.ResizeRequest{SizeBytes: in.size()}
	q.IgnoreSpace, q.NoMajority = in.checked(ignoreSpace.Name), in.checked(noMajority.Name)
	_, err := dryRun(ctx, in, p, in.api.at("").Resize, in.Volume.Name, &q, &q.DryRun)
	p.Command = in.command("volume resize", in.Volume.Name, in.text("size"))
	return err
}

func planSnapshot(ctx context.Context, in *input, p *plan) error {
	q := client.SnapshotRequest{Name: in.newName(), KeepSeconds: in.seconds(expireField)}
	p.Command = in.command("snapshot create", in.Volume.Name+"@"+q.Name)
	_, err := dryRun(ctx, in, p, in.byUUID().Snapshot, in.Volume.Name, &q, &q.DryRun)
	return err
}

// planOnSnapshot returns the plan for `snapshot VERB`, which sends q for an existing snapshot.
func planOnSnapshot(verb string, q client.SnapshotRequest) planner {
	return func(ctx context.Context, in *input, p *plan) error {
		q := q // copy the request, because all forms share this planner
		q.Name = in.text("snapshot")
		p.Command = in.command("snapshot "+verb, in.Volume.Name+"@"+q.Name)
		if q.Remove {
			p.Danger = "This cannot be undone: the volume can no longer go back to " + q.Name + "."
		}
		r, err := dryRun(ctx, in, p, in.byUUID().Snapshot, in.Volume.Name, &q, &q.DryRun)
		q.Seq = r.Snapshot.Seq // another snapshot may have taken the name when the operator confirms
		return err
	}
}

func planRemove(ctx context.Context, in *input, p *plan) error {
	q := client.RemoveRequest{Disconnect: in.checked(disconnect.Name), NoMajority: in.checked(noMajority.Name)}
	p.Result = "?removed"
	p.Danger = "This removes the volume and its snapshots from all servers."
	err := in.withLoss(p, &q.AcceptLoss, func() error {
		_, err := dryRun(ctx, in, p, in.byUUID().Remove, in.Volume.Name, &q, &q.DryRun)
		return err
	})
	p.Command = in.command("volume remove", in.Volume.Name)
	return err
}

func planUndelete(ctx context.Context, in *input, p *plan) error {
	q, name := client.RestoreRequest{NoMajority: in.checked(noMajority.Name)}, in.text("removed")
	p.Command = in.command("volume undelete", name)
	r, err := dryRun(ctx, in, p, in.api.at("").Restore, name, &q, &q.DryRun)
	p.Result = link("volume", r.Volume)
	return err
}

func planSet(ctx context.Context, in *input, p *plan) error {
	values := in.options(option.Settable, p)
	if len(values) == 0 {
		in.fail(errors.New("fill in at least one option"))
	}
	q := values.Set()
	set := func(ctx context.Context, volume string, q client.SetRequest) (option.Values, error) {
		_, err := in.byUUID().Set(ctx, volume, q)
		return values, err
	}
	err := in.withLoss(p, &q.AcceptLoss, func() error {
		_, err := dryRun(ctx, in, p, set, in.Volume.Name, &q, &q.DryRun)
		return err
	})
	if err == nil {
		p.Command = in.command("volume set", append([]string{in.Volume.Name}, values.Words()...)...)
	}
	return err
}

func planClone(ctx context.Context, in *input, p *plan) error {
	q := client.CloneRequest{At: in.moment(), To: in.newName(), DryRun: true}
	q.Options = option.Fill(&q, in.newOptions(option.Except(option.Image), p))
	q.IgnoreSpace, q.NoMajority = in.checked(ignoreSpace.Name), in.checked(noMajority.Name)
	if in.err != nil {
		return in.err
	}
	r, err := in.byUUID().Clone(ctx, in.Volume.Name, q, nil)
	// Clone the state that the dry run resolved, because a relative time would mean another state when the operator
	// confirms.
	q.At = r.Snapshot.Name
	q.AtSeq = r.Snapshot.Seq
	q.DryRun = false
	p.Report, p.Command, p.Result = r, in.command("volume clone", in.Volume.Name+"@"+q.At, q.To), link("volume", q.To)
	p.run = func(ctx context.Context, progress progressFunc) (any, error) {
		return in.byUUID().Clone(ctx, in.Volume.Name, q, progress)
	}
	return err
}

func planRollback(ctx context.Context, in *input, p *plan) error {
	q := client.RollbackRequest{To: in.moment()}
	q.Disconnect, q.IgnoreSpace = in.checked(disconnect.Name), in.checked(ignoreSpace.Name)
	r, err := dryRun(ctx, in, p, in.byUUID().Rollback, in.Volume.Name, &q, &q.DryRun)
	q.To = r.To.Name // roll back to the previewed state, however late the operator confirms
	q.ToSeq = r.To.Seq
	p.Command = in.command("snapshot rollback", in.Volume.Name+"@"+q.To) // without --yes, so that the command also asks for the volume's name
	p.Danger = "This discards everything written since then. The current state is kept as a snapshot while the disks have space."
	if len(r.Attached) > 0 && !q.Disconnect {
		p.Refusal = finding.Manual("Clients are attached. Unmount and detach them first.")
	}
	return err
}

func planPromote(ctx context.Context, in *input, p *plan) error {
	q := client.PromoteRequest{OldMasterDead: in.checked("old-master-dead"), AcceptLoss: in.checked("accept-loss")}
	c := in.api.at(in.flag("server", in.Values.Get("server")))
	promote := func(ctx context.Context, volume string, q client.PromoteRequest) (client.PromoteReport, error) {
		r, err := c.Promote(ctx, volume, q)
		if err == nil && !r.Allowed && !q.DryRun {
			err = &client.CommandError{Text: r.Reason, Code: client.CodeRefused}
		}
		return r, err
	}
	r, err := dryRun(ctx, in, p, promote, in.Volume.Name, &q, &q.DryRun)
	p.Command = in.command("volume promote", in.Volume.Name)
	if !r.Allowed {
		why := "Refused: " + r.Reason
		if r.Needs != "" && !strings.Contains(why, r.Needs) {
			why += "; to override that, add " + r.Needs
		}
		p.Refusal = in.explain(errors.New(why))
	}
	if q.OldMasterDead || q.AcceptLoss {
		p.Danger = "Completed writes may be lost. If another master still runs, this causes a split brain."
	}
	return err
}

func planAdmit(ctx context.Context, in *input, p *plan) error {
	q := client.AdmitRequest{Client: in.Values.Get("client")}
	p.Command = in.command("volume admit", in.Volume.Name, q.Client)
	p.Danger = "Stop the client's old VM or device first. If it still runs, it reconnects and overwrites newer data."
	_, err := dryRun(ctx, in, p, in.byUUID().Admit, in.Volume.Name, &q, &q.DryRun)
	return err
}

package clusterops

import (
	"context"
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: `volume promote`, `volume resolve`, and the handovers that other servers ask for. Does: sends the command to
// the volume's loop. Goes to: the report of the promotion.

// toCandidate forwards a promotion to the server that it names.
func toCandidate(ctx context.Context, in *operation.Input, next operation.Run) (any, error) {
	if !in.Query.Has("server") {
		return next(ctx, in)
	}
	id, err := operation.ParseServer(in.Query.Get("server"))
	if err != nil {
		return nil, err
	}
	in.AuditArguments["at_server"] = id.String()
	if id == in.Host.Server.ID() {
		return next(ctx, in)
	}
	return in.PassTo(id, ""), nil
}

// promote makes this server the volume's master. It returns a refusal in the report rather than as an error, so that
// the operator also sees the state of each server.
func (s *service) promote(ctx context.Context, v *volume.Volume, q client.PromoteRequest) (client.PromoteReport, error) {
	barred := v.Local().Verify.Suspect() && !q.AcceptDamage
	res, err := v.Command(ctx, func(id uint64) replica.Event {
		p := replica.Promote{ID: id, DryRun: q.DryRun || barred, OldMasterDead: q.OldMasterDead, AcceptLoss: q.AcceptLoss}
		if q.AcceptLoss {
			p.IfDistrusted = v.CheckNotSpared()
		}
		if !q.Automatic {
			p.Settings = follow.Promoted(v.State().Accepted.Settings, s.host.Server.ID())
		}
		return p
	})
	if err != nil && (res.Report == nil || res.Report.Allowed) {
		return client.PromoteReport{}, err
	}
	report := s.promoteReport(v, &res)
	if barred && report.Allowed && !report.Already {
		s.barPromotion(ctx, v, &report)
	}
	report.Cause = causeOfRefusal(&report)
	if report.Allowed && !q.DryRun && !q.Automatic {
		report.Warning = strings.Trim(report.Warning+"; "+s.keepPromoted(ctx, v), "; ")
	}
	return report, nil
}

func causeOfRefusal(r *client.PromoteReport) client.Cause {
	switch {
	case r.Allowed:
		return ""
	case r.Needs != "":
		return client.CauseNeedsOverride
	}
	return client.CauseState
}

func (s *service) resolve(ctx context.Context, v *volume.Volume, q client.ResolveRequest) (client.PromoteReport, error) {
	keep, err := operation.ParseServer(q.Keep)
	if err != nil {
		return client.PromoteReport{}, err
	}
	if keep != s.host.Server.ID() {
		return client.PromoteReport{}, &replica.ElsewhereError{Server: keep}
	}
	res, err := v.Resolve(ctx, q)
	if err != nil {
		return client.PromoteReport{}, err
	}
	if q.DryRun {
		return client.PromoteReport{Volume: v.Name(), Candidate: q.Keep, Allowed: true}, nil
	}
	return s.promoteReport(v, &res), nil
}

// promoteReport converts the state machine's result into a report for the operator.
func (s *service) promoteReport(v *volume.Volume, res *replica.Result) client.PromoteReport {
	here, r, say := v.Local(), res.Report, explain.Speaker{Volume: v.Name(), Self: s.host.Server.ID(), Passes: s.host.Server.Passes}
	out := client.PromoteReport{Volume: v.Name(), Candidate: s.host.Server.ID().String(), Servers: []client.PromoteServer{}, InSync: []string{}}
	if res.Err == nil {
		out.Warning = say.Reasons(res.Why)
	}
	out.Warning = addImageWarning(&here, v.Name(), out.Warning)
	if r == nil {
		return out
	}
	out.Graceful, out.Already, out.Allowed, out.Split, out.Reason = r.Graceful, r.Already, r.Allowed, r.Split, say.Reasons(r.Why)
	next := "; next: "
	if r.Needs != "" {
		out.Needs = "--" + r.Needs
		next = "; better: "
	}
	if len(r.Next) > 0 {
		out.Reason += next + say.Advice(r.Next)
	}
	for _, peer := range r.Servers {
		line := client.PromoteServer{Server: peer.Server.String(), Answers: peer.Answers, Last: uint64(peer.Last), Epoch: peer.Epoch.String(), InSync: peer.InSync}
		if peer.Answers {
			line.Role = explain.RoleName(peer.Role)
		}
		out.Servers = append(out.Servers, line)
	}
	out.MissingFirst = uint64(r.MissingFirst)
	out.MissingLast = uint64(r.MissingLast)
	if r.MissingFirst != 0 || out.Needs == "--accept-loss" {
		since, bytes := v.Loss(r)
		out.MissingSeconds = since.Seconds()
		out.MissingBytes = bytes
		if since < 0 {
			out.MissingSeconds = client.UnknownSeconds
		}
	}
	if !r.Epoch.IsZero() {
		out.Epoch = r.Epoch.String()
	}
	out.InSync = roster.Strings(r.InSync)
	if r.Already && here.JournalFull {
		out.Already = false
		out.Allowed = false
		out.Reason += ", and the volume is suspended: " + say.Text(explain.JournalFull) + "; " + say.Text(explain.MakeSpace, here.DataDir)
	}
	return out
}

// barPromotion turns the report of a possible promotion into a refusal, because the image is suspect.
func (s *service) barPromotion(ctx context.Context, v *volume.Volume, r *client.PromoteReport) {
	r.Allowed = false
	r.Needs = "--accept-damage"
	r.Warning = ""
	r.Reason = "verify found a difference in this server's image, and clients and new copies would get the differing bytes"
	if st := s.host.Describe(ctx, v); st.Verify != nil {
		r.Reason = fmt.Sprintf("%s: %s; better: %s", explain.Difference(st.Verify), explain.Verdict(st.Verify), explain.Remedy(&st, s.host.Server.ID(), st.Verify).Text)
	}
}

// addImageWarning appends doubts about the local image to the warning of a promotion or its dry run, because this image
// would become the reference for the others.
func addImageWarning(here *volume.Local, volume, warning string) string {
	var doubt string
	switch {
	case here.Verify.Suspect():
		doubt = "in the image of this server " + explain.Difference(here.Verify)
	case here.Scrub != nil && here.Scrub.RepairedLately:
		doubt = "this server's disk damaged blocks within the last day, which were repaired; check it again: " + finding.Run("volume scrub", volume).Text
	default:
		return warning
	}
	return strings.TrimPrefix(warning+"; "+doubt, "; ")
}

// keepPromoted stores in the volume's settings that the operator chose this server as the master, so that the master
// does not move to the writer again. The promotion's own roster lacks that note if the server was already the master,
// or was forced. keepPromoted returns a warning if it fails.
func (s *service) keepPromoted(ctx context.Context, v *volume.Volume) (warning string) {
	changes := follow.Promoted(v.State().Accepted.Settings, s.host.Server.ID())
	if changes == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	if _, err := v.Command(ctx, func(id uint64) replica.Event { return replica.SetOptions{ID: id, Settings: changes} }); err != nil {
		return fmt.Sprintf("the master may move again, because %s follows its writer; repeat the command when the volume is healthy", v.Name())
	}
	return ""
}

package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the verify command, and the findings that it leaves. Does: runs it here or on the volume's slaves,
// and explains a finding. Goes to: the report, the status, and the refusal of a promotion.

func (d *API) verify(ctx context.Context, v *server.Volume, q client.VerifyRequest) (client.VerifyReport, error) {
	r, err := v.Verify(ctx, q)
	if x := r.Left; x != nil && err == nil {
		t := d.diagnosisForAll(ctx, v)
		r.Reason, r.Next = t.verdict(x), t.remedy(x)
		if !x.Suspect() && v.Local().Verify == nil { // the source has stored its damage, and can repair it
			r.Next = t.typeAt(x.Source, "verify %s --repair")
		}
	}
	return r, err
}

func verdict(_ context.Context, v *server.Volume, q server.Verdict) (struct{}, error) {
	return struct{}{}, v.TakeVerdict(&q)
}

// diagnosisForAll returns a diagnosis whose texts can be read on any server.
func (d *API) diagnosisForAll(ctx context.Context, v *server.Volume) *diagnosis {
	st := d.volume(ctx, v)
	return &diagnosis{VolumeStatus: &st, say: explain.Speaker{Volume: v.Name(), Self: d.server.ID(), Passes: d.server.Passes, Away: true}}
}

// verifyElsewhere serves a verify on a server that has no copy of the volume, and reports whether it did. A
// request that names this server or a uuid is left to fail here.
func (d *API) verifyElsewhere(w http.ResponseWriter, r *http.Request, body []byte) bool {
	t := targetOf(r)
	name := t.name
	if r.URL.Query().Has(passed) || !t.id.IsZero() {
		return false
	}
	if st, ok := d.Volume(r.Context(), name); ok && (len(st.Roster) == 0 || slices.Contains(copies(st.Roster), d.server.ID().String())) {
		return false
	}
	survey := d.Survey(r.Context(), "")
	v := survey.ClusterVolume(name)
	if v == nil {
		return false
	}
	var q client.VerifyRequest
	var report client.VerifyReport
	err := readBody(bytes.NewReader(body), &q)
	if err == nil {
		report, err = d.verifySlaves(r.Context(), v, q)
	}
	answerOrRefuse(w, report, err)
	return true
}

// verifySlaves has each slave verify itself, since any one would leave the others unchecked.
func (d *API) verifySlaves(ctx context.Context, v *client.ClusterVolume, q client.VerifyRequest) (out client.VerifyReport, err error) {
	slaves := slices.DeleteFunc(copies(v.Roster), func(id string) bool { return id == v.Master })
	switch {
	case q.From != "":
		return out, fmt.Errorf("%w: --from needs --server, because server %s has no copy of volume %s", server.ErrBadRequest, d.server.ID(), v.Name)
	case len(slaves) == 0:
		return out, fmt.Errorf("volume %s has no slave, so there is nothing to compare", v.Name)
	}
	var reports []client.VerifyReport
	var failures []string
	t := target{name: v.Name}
	_ = t.id.UnmarshalText([]byte(v.UUID)) // without one, the name must do
	for _, name := range slaves {
		var r client.VerifyReport
		id, err := record.ParseServerID(name)
		if err == nil {
			r, err = relay.PostLong[client.VerifyReport](ctx, d.server.Relay, id, d.forwardedPath(t, "verify"), q)
		}
		if r.Server = name; err != nil {
			failures = append(failures, fmt.Sprintf("server %s was not verified: %v", name, err))
		} else {
			reports = append(reports, r)
		}
	}
	left := func(r client.VerifyReport) bool { return r.DifferentBytes > 0 && !r.Repaired }
	worst := slices.IndexFunc(reports, left)
	if worst < 0 && len(failures) > 0 {
		for i := range reports {
			failures = append(failures, fmt.Sprintf("%s equals %s", reports[i].Server, reports[i].Source))
		}
		return out, errors.New(strings.Join(failures, "; "))
	}
	worst = max(worst, 0)
	out = reports[worst]
	out.Others = slices.Delete(reports, worst, worst+1)
	if len(failures) > 0 {
		out.Reason = cmp.Or(out.Reason, "the images differ") + "; " + strings.Join(failures, "; ")
	}
	return out, nil
}

// copies returns the members that hold data.
func copies(roster []client.MemberStatus) (ids []string) {
	for _, m := range roster {
		if m.Role != client.RoleWitness {
			ids = append(ids, m.Server)
		}
	}
	return ids
}

// finding adds the differences that verify found to the status.
func (t *diagnosis) finding(x *client.VerifyFinding) {
	t.Verify = x
	if x == nil || t.State != client.StateHealthy && t.State != client.StateDegraded {
		return
	}
	t.State = client.StateDegraded
	t.add(t.say.Text("{at}%s: %s", found(x), t.verdict(x)), t.remedy(x))
}

func found(x *client.VerifyFinding) string {
	many := ""
	if len(x.Different) >= resync.ExtentsMax {
		many = "at least "
	}
	return fmt.Sprintf("verify found %s%d differing extents at number %d, %d bytes unlike server %s's, the first at %d",
		many, len(x.Different), x.Number, x.DifferentBytes, x.Source, x.Different[0].Offset)
}

// verdict names the damaged side.
func (t *diagnosis) verdict(x *client.VerifyFinding) string {
	var parts []string
	if x.DamagedBytes > 0 {
		parts = append(parts, fmt.Sprintf("the image of %s is outvoted and damaged", t.say.Self))
	}
	if x.SourceDamagedBytes > 0 {
		parts = append(parts, fmt.Sprintf("the image of %s is outvoted and damaged", x.Source))
	}
	switch {
	case len(x.Absent) > 0:
		parts = append(parts, "either image may be the damaged one, because "+strings.Join(x.Absent, " and ")+" did not vote")
	case x.UndecidedBytes > 0 || parts == nil:
		parts = append(parts, "no majority shows which image is damaged")
	}
	return strings.Join(parts, "; ")
}

// remedy returns the next step for a finding of this server. It advises a plain repair only on an outvoted side.
func (t *diagnosis) remedy(x *client.VerifyFinding) string {
	self := t.say.Self.String()
	again := t.typeAt(self, "verify %s")
	down := slices.DeleteFunc(slices.Clone(x.Absent), func(id string) bool {
		return !slices.ContainsFunc(t.Peers, func(p client.PeerStatus) bool { return p.Server == id && p.State == "down" })
	})
	switch {
	case x.DamagedBytes > 0 && x.UndecidedBytes < x.DifferentBytes: // otherwise a repair would meet the same tie
		return t.typeAt(self, "verify %s --repair")
	case len(down) > 0:
		return fmt.Sprintf("start %s, whose vote is missing; then %s", strings.Join(down, " and "), again)
	case len(x.Absent) > len(x.Silent), len(x.Voters) == 0, !slices.Contains(t.Members, x.Source):
		return again
	case len(x.Silent) > 0:
		return fmt.Sprintf("a copy votes only if it is in sync and runs this release: upgrade %s or let it catch up, then %s; or %s",
			strings.Join(x.Silent, " and "), again, t.byHand(x))
	case x.UndecidedBytes > 0:
		return t.byHand(x)
	}
	// The source could not store its damage. It may be of a release in which only slaves can be repaired.
	repair := t.typeAt(x.Source, "verify %s --repair") + "; then " + again
	if t.Master == x.Source && slices.Contains(t.InSync, self) {
		return t.typeAt(self, "promote %s") + "; then " + repair
	}
	return repair
}

// byHand returns the advice for a difference that no vote decides.
func (t *diagnosis) byHand(x *client.VerifyFinding) string {
	self := t.say.Self.String()
	return fmt.Sprintf("check the files through %s and through %s, since each serves its own copy; if those of %[1]s are damaged, %[3]s; if those of %[2]s are, %[4]s",
		self, x.Source, t.typeAt(self, "verify %s --repair --from "+x.Source), t.typeAt(x.Source, "verify %s --repair --from "+self))
}

// typeAt returns a command for the volume, with the server that must run it.
func (t *diagnosis) typeAt(server, format string) string {
	command := "blockrepl " + fmt.Sprintf(format, t.Name)
	if server == t.say.Self.String() {
		return t.say.Text("{on}%s", command)
	}
	return "on " + server + ": " + command
}

// barPromotion turns the report of a possible promotion into a refusal, because the image is suspect.
func (d *API) barPromotion(ctx context.Context, v *server.Volume, r *client.PromoteReport) {
	r.Allowed, r.Needs, r.Warning = false, "--accept-damage", ""
	r.Reason = "verify found a difference in its image, which clients and new copies would get"
	if t := d.diagnosisForAll(ctx, v); t.Verify != nil {
		r.Reason = fmt.Sprintf("%s: %s; better: promote another server, or %s", found(t.Verify), t.verdict(t.Verify), t.remedy(t.Verify))
	}
}

// warnOf appends a verify finding to the warning of a promotion or its dry run, because this image would
// become the reference for the others.
func warnOf(x *client.VerifyFinding, warning string) string {
	if !x.Suspect() {
		return warning
	}
	if warning != "" {
		warning += "; "
	}
	return warning + "in the image of this server " + found(x)
}

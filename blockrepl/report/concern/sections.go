package concern

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

// This file judges the sections of a status that report facts, and carry no findings of their own.

// OfCertificates returns the findings about the servers' certificates, the worst first.
func OfCertificates(servers []client.ServerStatus) (list finding.List) {
	for _, n := range wording.CertificateNotes(servers) {
		kind := finding.ExpiringCertificate
		switch {
		case n.OldClients:
			kind = finding.OldClients
		case n.State == client.CertificateEnded:
			kind = finding.ExpiredCertificate
		case n.State == client.CertificateDue:
			kind = finding.DueCertificate
		}
		list = append(list, finding.About(finding.New(kind, n.Reason, n.Advice), client.SubjectServer, n.Servers...))
	}
	return list
}

// OfShare returns the findings about a share. The one about its state comes first.
func OfShare(s *client.ShareStatus) finding.List {
	list := append(ofShareState(s), ofShareSpace(s)...)
	for _, n := range s.Notices {
		f := finding.New(finding.ShareTrouble, "gateway "+n.Gateway+" warns: "+n.Text, finding.Manual("see the log of gateway "+n.Gateway))
		list = append(list, finding.About(f, client.SubjectVolume, s.Volume))
	}
	return list
}

// ofShareState returns a finding if a share is not served, its gateway lacks a change, or it could not fail over.
func ofShareState(s *client.ShareStatus) finding.List {
	found := func(kind client.FindingKind, why string, next client.Advice) finding.List {
		return finding.List{finding.About(finding.New(kind, why, next), client.SubjectVolume, s.Volume)}
	}
	show := finding.Run("share show", s.Volume)
	look := finding.Advise("see why the other gateways cannot serve it: %v", show)
	evict := finding.Manual("take the share's address from that host; or, if it serves the volume at another site, remove the share here")
	switch {
	case s.State == client.ShareStopped:
		return found(finding.StoppedShare, "the share is stopped", finding.Advise("to serve it again: %v", finding.Run("share start", s.Volume)))
	case s.State == client.ShareUnserved && s.Stranger != "":
		return found(finding.UnservedShare, s.Reason, evict)
	case s.Stranger != "":
		return found(finding.ContestedShare, fmt.Sprintf("another host (%s) answers at the share's address too, so the share cannot fail over", s.Stranger), evict)
	case s.State == client.ShareUnserved && len(s.Gateways) == 0:
		return found(finding.UnservedShare, s.Reason, finding.Advise("check the volume, and the gateways' service blockrepl-shares: %v", finding.Run("status", s.Volume)))
	case s.State == client.ShareUnserved:
		return found(finding.UnservedShare, s.Reason, finding.Advise("see what keeps each gateway from serving it: %v", show))
	case s.State == client.ShareServed && s.Reason != "":
		return found(finding.OutdatedShare, s.Reason,
			finding.Advise("see the log of blockrepl-shares on gateway %s; or let another gateway try: %v", s.Gateway, finding.Run("share move", s.Volume)))
	case s.State != client.ShareServed || len(s.Able()) != 1:
		return nil
	case len(s.Gateways) == 1:
		look = finding.Manual("start a gateway on another host: systemctl enable --now blockrepl-shares")
	}
	return found(finding.LoneGateway, fmt.Sprintf("only gateway %s can serve the share, so it cannot fail over", s.Able()[0]), look)
}

// OfShares gathers the shares that have the same finding, for display. The advice is that for the first of them. The
// unserved shares come first.
func OfShares(shares []client.ShareStatus) finding.List {
	var list finding.List
	for i := range shares {
		for _, f := range OfShare(&shares[i]) {
			if at := slices.IndexFunc(list, func(o client.Finding) bool { return o.Kind == f.Kind && o.Text == f.Text }); at >= 0 {
				list[at].Subject.Names = append(list[at].Subject.Names, shares[i].Volume)
			} else {
				list = append(list, f)
			}
		}
	}
	return slices.Concat(list.Only(finding.UnservedShare, finding.ContestedShare), list.Only(finding.FullShare),
		list.Only(finding.OutdatedShare, finding.ShareTrouble), list.Only(finding.FillingShare, finding.LoneGateway, finding.StoppedShare))
}

// OfProject returns the findings about a project's quotas and bounds.
func OfProject(p *client.Project) finding.List {
	list := ofQuota(p)
	if a := p.Archived; a.IsExceeded() {
		f := finding.New(finding.OverQuota, fmt.Sprintf("the backups of project %s are paused, because they take %s and its bound is %s", p.Name, units.Bytes(a.Bytes), units.Bytes(a.BoundBytes)),
			finding.Advise("have an admin remove backups of the project, or raise its --max-archived; see: %v", finding.Run("backup status")))
		list = append(list, finding.About(f, client.SubjectProject, p.Name))
	}
	return list
}

// ofQuota returns a finding if a project is above one of its quotas, or if its snapshots exceed its bound.
func ofQuota(p *client.Project) finding.List {
	var parts []string
	for _, q := range p.Quota.Beside(p.Use) {
		if q.IsExceeded() {
			parts = append(parts, q.Quota+" "+BesideQuota(q))
		}
	}
	if r := p.Retained; r.IsExceeded() || len(r.Stopped) > 0 {
		parts = append(parts, fmt.Sprintf("its snapshots take %s on server %s, and its bound is %s", units.Bytes(r.SnapshotBytes), r.Server, units.Bytes(r.BoundBytes)))
	}
	if stopped := p.Retained.Stopped; len(stopped) > 0 {
		parts = append(parts, "and the writes to "+units.Some(stopped, 5)+" wait because of its snapshots")
	}
	if len(parts) == 0 {
		return nil
	}
	f := finding.New(finding.OverQuota, fmt.Sprintf("project %s is over its quota, and cannot grow: %s", p.Name, strings.Join(parts, ", ")),
		finding.Advise("remove volumes or snapshots of the project, or raise its quota; see: %v", finding.Run("project show", p.Name)))
	return finding.List{finding.About(f, client.SubjectProject, p.Name)}
}

// BesideBound is like BesideQuota, for a project's retained data.
func BesideBound(r client.ProjectRetained) string {
	return BesideQuota(client.QuotaUse{Quota: client.QuotaSize, Used: r.Bytes(), Limit: r.BoundBytes})
}

// BesideQuota returns a use with its limit, such as "3 of 10", or alone if there is no limit.
func BesideQuota(q client.QuotaUse) string {
	amount := func(n int64) string { return strconv.FormatInt(n, 10) }
	if q.Quota == client.QuotaSize {
		amount = units.Bytes
	}
	if q.Limit == 0 {
		return amount(q.Used)
	}
	return amount(q.Used) + " of " + amount(q.Limit)
}

func ofBackups(s *client.ClusterStatus) (list finding.List) {
	for _, n := range s.ArchiveNotes {
		kind := finding.DifferentArchive
		if n.Serious {
			kind = finding.UnmetArchiveSetting
		}
		list = append(list, finding.About(finding.New(kind, n.Reason, n.Advice), client.SubjectServer, n.Servers...))
	}
	for _, v := range s.MissingStandbys {
		list = append(list, finding.About(finding.New(finding.MissingStandby, v.Reason, finding.None), client.SubjectFollowed, v.Name))
	}
	return list
}

// ofCapacity returns the findings about space. c may be nil.
func ofCapacity(c *client.Capacity) (list finding.List) {
	if c == nil {
		return nil
	}
	for _, w := range c.Warnings {
		f := finding.New(finding.FillingDisk, w.Text, w.Advice)
		f.Disk = w.Disk
		list = append(list, finding.About(f, client.SubjectServer, w.Server))
	}
	for _, u := range c.Unhealable {
		list = append(list, finding.About(finding.New(finding.Unhealable, u.Reason, u.Advice), client.SubjectVolume, u.Volumes...))
	}
	return list
}

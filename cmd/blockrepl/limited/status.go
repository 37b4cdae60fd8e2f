package limited

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// visible returns the part of the cluster's status that a limited door (proxy) may see: its volumes, and whether
// their servers run. It copies a server's fields one by one, so that fields added later stay hidden.
func visible(all client.ClusterStatus, allows func(name string) bool) *client.ClusterStatus {
	out := &client.ClusterStatus{Servers: []client.ServerStatus{}, ClusterVolumes: []client.ClusterVolume{}}
	for _, v := range all.ClusterVolumes {
		if !allows(v.Name) {
			continue
		}
		list := slices.Clone(v.Findings)
		for i := range list {
			if f := &list[i]; f.Next.Text != "" {
				f.Next = finding.Advise("at a server, not at this door (proxy): %v", f.Next)
			}
		}
		finding.SetVolume(&v, list)
		out.ClusterVolumes = append(out.ClusterVolumes, v)
	}
	for _, s := range all.Servers {
		shown := client.ServerStatus{Server: s.Server, Answers: s.Answers, Linked: s.Linked, Version: s.Version, UpSeconds: s.UpSeconds, FreeBytes: s.FreeBytes, Links: []client.LinkStatus{}}
		for _, v := range out.ClusterVolumes {
			if slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return m.Server == s.Server }) {
				shown.Volumes++
			}
			if v.Master == s.Server {
				shown.Leads++
			}
		}
		if shown.Volumes > 0 {
			out.Servers = append(out.Servers, shown)
		}
	}
	return out
}

// doorStatus describes a limited door that runs.
func doorStatus(id, version string, upSeconds int64, limit cert.Limit, certs ...client.CertificateStatus) client.ServerStatus {
	return client.ServerStatus{Server: id, Answers: true, Version: version, UpSeconds: max(1, upSeconds), Links: []client.LinkStatus{},
		Door: true, OnlyVolumes: limit.Patterns, OnlyProjects: limit.Projects, Certificates: certs}
}

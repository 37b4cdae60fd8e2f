// Package concern collects the findings of a status. `blockrepl status`, its exit status, the API, the web page and the
// metrics all take them from here, so they cannot differ. It is pure, and also reads the status of an older release.
package concern

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Of returns the findings of a cluster or, if s has no servers, of the one server that has answered. It does not read
// s.Findings, so a caller may first narrow s.
func Of(s *client.ClusterStatus) (list finding.List) {
	if s.Servers == nil {
		list = OfCertificates([]client.ServerStatus{{Server: s.Server, Certificates: s.Certificates}})
		for i := range s.Volumes {
			v := &s.Volumes[i]
			list = append(list, OfVolume(&client.ClusterVolume{Name: v.Name, State: v.State, Findings: finding.OfCopy(v),
				ArchiveLate: v.Archive != nil && v.Archive.Late, Standby: v.Standby})...)
		}
	}
	list = append(list, OfCertificates(s.Servers)...)
	for i := range s.Servers {
		list = append(list, ofServer(&s.Servers[i])...)
	}
	for i := range s.ClusterVolumes {
		list = append(list, OfVolume(&s.ClusterVolumes[i])...)
	}
	for i := range s.Shares {
		list = append(list, OfShare(&s.Shares[i])...)
	}
	for i := range s.Projects {
		list = append(list, OfProject(&s.Projects[i])...)
	}
	return slices.Concat(list, ofBackups(s), ofCapacity(s.Capacity), OfIgnorance(s))
}

// NeedsOperator reports whether the findings make `blockrepl status` fail, and the page ask for the operator.
func NeedsOperator(list finding.List) bool { return list.Reaches(client.SeverityWarning) }

// OfVolume returns the findings of one volume. It adds those that a server of release 0.5.0 reports only as a field.
func OfVolume(v *client.ClusterVolume) finding.List {
	list := finding.OfVolume(v)
	explainsState := func(f client.Finding) bool { return finding.Describe(f.Kind).FollowsState }
	if v.State != client.StateHealthy && !slices.ContainsFunc(list, explainsState) {
		list = append(list, finding.New(finding.KindOfState(v.State), "the volume's state is "+string(v.State), finding.None))
	}
	if v.ArchiveLate {
		list = including(list, finding.LateArchive, finding.Run("backup status"))
	}
	if kind := finding.KindOfStandby(v.Standby); kind != finding.Note {
		list = including(list, kind, finding.None)
	}
	return list.AboutVolume(v.Name, v.State)
}

// ofServer is like OfVolume for a server.
func ofServer(s *client.ServerStatus) finding.List {
	list := finding.OfServer(s)
	if !s.Runs() && !list.Has(finding.ServerDown) {
		list = append(list, finding.New(finding.ServerDown, "the server does not answer", finding.None))
	}
	if s.IgnoresProjects {
		list = including(list, finding.IgnoredProjects, finding.None)
	}
	if s.IgnoresShares {
		list = including(list, finding.IgnoredShares, finding.None)
	}
	for i := range list {
		list[i] = finding.About(list[i], client.SubjectServer, s.Server)
	}
	return list
}

// including adds a finding of that kind, unless the list has one.
func including(list finding.List, kind client.FindingKind, next client.Advice) finding.List {
	if list.Has(kind) {
		return list
	}
	return append(list, finding.New(kind, finding.Describe(kind).Summary, next))
}

// OfIgnorance returns a finding if the status may lack volumes.
func OfIgnorance(s *client.ClusterStatus) finding.List {
	if s.Incomplete == "" {
		return nil
	}
	f := finding.New(finding.Incomplete, fmt.Sprintf("server %s cannot know all volumes: %s", s.Server, s.Incomplete), finding.None)
	return finding.List{finding.About(f, client.SubjectCluster, s.Cluster)}
}

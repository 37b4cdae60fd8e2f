// Package concern collects the findings of a status. `blockrepl status`, its exit status, the API, the web page and the
// metrics all take them from here, so they cannot differ. It is pure.
package concern

import (
	"cmp"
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
			list = append(list, ofVolume(v.Name, v.State, v.Findings)...)
		}
	}
	list = append(list, OfCertificates(s.Servers)...)
	for i := range s.Servers {
		list = append(list, OfServer(&s.Servers[i])...)
	}
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		list = append(list, ofVolume(v.Name, v.State, v.Findings)...)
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

// ofVolume returns a volume's findings. A volume that is not healthy always has one with the severity of its state, so
// that the exit status cannot miss it.
func ofVolume(name string, state client.VolumeState, list finding.List) finding.List {
	explainsState := func(f client.Finding) bool { return finding.Describe(f.Kind).FollowsState }
	if state != client.StateHealthy && !slices.ContainsFunc(list, explainsState) {
		list = append(slices.Clip(list), finding.New(finding.KindOfState(state), "the volume's state is "+string(state), finding.None))
	}
	return list.AboutVolume(name, state)
}

// OfServer returns a server's findings. A team or a limited door is not shown those, so it gets one that says only
// whether the server answers, or has a problem.
func OfServer(s *client.ServerStatus) finding.List {
	if len(s.Findings) > 0 || s.Runs() && s.Reason == "" {
		return s.Findings
	}
	f := finding.New(finding.KindOfServer(s), cmp.Or(s.Reason, "the server does not answer"), finding.Manual(s.Next))
	return finding.List{finding.About(f, client.SubjectServer, s.Server)}
}

// OfIgnorance returns a finding if the status may lack volumes.
func OfIgnorance(s *client.ClusterStatus) finding.List {
	if s.Incomplete == "" {
		return nil
	}
	f := finding.New(finding.Incomplete, fmt.Sprintf("server %s cannot know all volumes: %s", s.Server, s.Incomplete), finding.None)
	return finding.List{finding.About(f, client.SubjectCluster, s.Cluster)}
}

package backup

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the hooks of the plug. Does: adds the archive and the standbys to the status and the list of volumes.

// addStandby adds the standby's state to a volume's status, and returns its findings.
func (s *service) addStandby(v *volume.Volume, st *client.VolumeStatus) (list []client.Finding) {
	status, why, next := s.standby.Status(v)
	st.Standby = status
	for _, text := range why {
		list = append(list, finding.New(finding.KindOfStandby(status), text, next))
	}
	return list
}

func (s *service) addToStatus(st *client.Status) {
	st.MissingStandbys = s.standby.Missing()
	st.HeldRemovals = s.host.Server.Uploader().HeldRemovals()
}

func (s *service) addToReport(r *overview.Report) {
	r.Archive = new(s.host.Server.ArchiveSetting().Use())
	if why, next := s.standby.Trouble(); why != "" {
		finding.AddToServer(&r.Server, finding.New(finding.FailingFollow, why, next))
	}
	for _, f := range s.standby.SettingsFindings() {
		finding.AddToServer(&r.Server, f)
	}
	if err := s.settings.Trouble(); err != nil {
		finding.AddToServer(&r.Server, finding.New(finding.UnsavedSettings, "this server cannot back up the projects, the revocations and the audit trail: "+err.Error(),
			finding.Manual("remove the cause; the keys need the same rights in settings/ of the archive as in heads/")))
	}
}

func (s *service) addToLine(v *volume.Volume, line *client.VolumeLine) {
	status, _, _ := s.standby.Status(v)
	line.Standby = status.StateOrNone()
}

package backup

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

func (s *service) export(e operation.Metrics, st *client.Status) {
	e.Gauge("archive_setting_unmet", operation.OneIf(s.failsArchiveSetting()), "1 if this server cannot use the cluster's archive setting, or its file names another archive or key.")
	e.Gauge("standbys_missing", float64(len(st.MissingStandbys)), "Volumes of the followed archives that have no standby in this cluster.")
	for i := range st.Volumes {
		ExportVolume(e.With("volume", st.Volumes[i].Name), &st.Volumes[i])
	}
}

// ExportVolume exports the metrics of one volume's backup, and those of a standby.
func ExportVolume(e operation.Metrics, v *client.VolumeStatus) {
	exportArchive(e, v.Archive)
	exportStandby(e, v.Standby)
}

// exportStandby exports the state of a standby or a superseded volume. s is nil for any other volume.
func exportStandby(e operation.Metrics, s *client.StandbyStatus) {
	if s == nil {
		return
	}
	superseded := s.State == client.StandbySuperseded
	e.Gauge("volume_superseded", operation.OneIf(superseded), "1 if another cluster has activated a standby of the volume; 0 for a standby.")
	if superseded {
		return
	}
	e.Gauge("standby_moment_timestamp_seconds", operation.Timestamp(s.Time), "The time of the source's state that the standby holds; 0: the standby's first copy is not complete.")
	exportProof(e, s.Proof)
	if s.Measured {
		e.Gauge("standby_lag_seconds", s.LagSeconds, "How far the standby is behind its source's last report in the archive; only the standby's master reports it.")
		e.Gauge("standby_silent_seconds", s.SilentSeconds, "How long ago the standby's source last reported to the archive. An idle source reports once a minute.")
		e.Gauge("standby_late", operation.OneIf(s.Late), "1 if the standby has been behind, failing or without word from its source for five minutes, lacks its source's name, or its source has two branches in the archive.")
	}
}

// exportArchive exports the state of a volume's archive, if it has one.
func exportArchive(e operation.Metrics, a *client.ArchiveStatus) {
	if a == nil || a.LeftOut != "" {
		return
	}
	if d := a.Description; d != nil {
		e.Gauge("archive_description_lag_seconds", d.LagSeconds, "For how long the archive has lacked the volume's options or a named snapshot.")
	}
	e.Gauge("archive_lag_seconds", a.LagSeconds, "For how long the volume's archive has lacked records.")
	e.Gauge("archive_lag_records", float64(a.LagRecords), "Records that the volume's archive lacks.")
	e.Gauge("archive_baseless_seconds", a.BaselessSeconds, "For how long nothing of the volume could be restored from the archive; 0 while a base (full backup) is being made.")
	e.Gauge("archive_oldest_timestamp_seconds", operation.Timestamp(a.Oldest), "The earliest moment to which the archive can restore the volume; 0: there is none.")
	e.Gauge("archive_expired_bases", float64(a.ExpiredBases), "Bases (full backups) that have expired and are still in the archive.")
	if l := a.Lock; l != nil {
		e.Gauge("archive_locked_until_timestamp_seconds", operation.Timestamp(l.Until), "When the object lock of the volume's backups ends unless it is extended; 0: not known yet.")
		e.Gauge("archive_lock_problem", operation.OneIf(l.Problem != ""), "1 if the object lock of the volume's backups is missing or about to lapse.")
		e.Counter("archive_lock_requests_total", float64(l.Requests), "Requests that have extended the object lock of the volume's backups.")
	}
	exportProof(e, a.Proof)
	e.Counter("archive_failures_total", float64(a.Failures), "Failed attempts to send the volume's records to the archive.")
	e.Counter("archive_gaps_total", float64(a.Gaps), "Times that records were lost before they reached the archive.")
}

// exportProof exports whether a volume's backup, or the standby that the volume is, was proven right.
func exportProof(e operation.Metrics, p *client.Proof) {
	if p == nil {
		return
	}
	e.Gauge("proof_timestamp_seconds", operation.Timestamp(p.Time), "When the backup or the standby was last proven equal to its volume; 0: never.")
	e.Gauge("proof_overdue", operation.OneIf(p.Overdue), "1 if the backup or the standby was last proven equal to its volume more than 26 hours ago.")
	e.Gauge("proof_differs", operation.OneIf(p.Unmended()), "1 while the backup or the standby is known to differ from its volume.")
	e.Gauge("proof_differences", float64(len(p.Differences)), "The differences between the backup or the standby and its volume that the status lists, mended ones included.")
}

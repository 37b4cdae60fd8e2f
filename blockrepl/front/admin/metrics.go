package admin

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// metrics is a collector that derives its values from one Status per scrape.
type metrics struct{ d *API }

func metric(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("blockrepl_"+name, help, labels, nil)
}

var (
	descState         = metric("volume_state", "1 for the state that the volume is in on this server.", "volume", "state")
	descLabel         = metric("volume_info", "1, with the volume's label, which may be empty.", "volume", "label")
	descMaster        = metric("volume_master", "1 where this server is the volume's master.", "volume")
	descSize          = metric("volume_size_bytes", "The volume's size.", "volume")
	descNumber        = metric("volume_number", "Numbers: last, durable, committed, applied, checkpoint, first_kept.", "volume", "what")
	descInSync        = metric("volume_in_sync_servers", "Servers whose acknowledgement a write waits for.", "volume")
	descMembers       = metric("volume_member_servers", "Servers that hold the volume.", "volume")
	descHistory       = metric("volume_history_seconds", "How far back one can go: wanted; to automatic snapshots; to any moment.", "volume", "to")
	descLacked        = metric("volume_bookmarks_missing", "Named snapshots whose content is missing or damaged on this server.", "volume")
	descLostSnapshots = metric("volume_bookmarks_lost", "Named snapshots whose content no copy has.", "volume")
	descJournal       = metric("volume_journal_bytes", "Bytes of kept records.", "volume")
	descClients       = metric("volume_clients", "Connected clients.", "volume")
	descCounter       = metric("volume_events_total", "What happened to the volume here, by kind.", "volume", "kind")
	descClientOps     = metric("volume_client_requests", "Requests of the present connections.", "volume", "kind")
	descResync        = metric("volume_resync_done_bytes", "Bytes of the image compared by the resync that runs.", "volume")
	descDiffer        = metric("volume_verify_different_bytes", "Bytes that differ from another copy, and that no scrub could repair.", "volume")
	descChecked       = metric("volume_scrubbed_timestamp_seconds", "When the last scrub of this copy ended; 0: never.", "volume")
	descRepaired      = metric("volume_repaired_blocks_total", "Blocks of this copy that were damaged, and fetched from another.", "volume")
	descLostBytes     = metric("volume_lost_bytes", "Damaged bytes that no copy in sync has.", "volume")
	descRotting       = metric("volume_rotting", "1 while this copy's disk keeps damaging blocks.", "volume")
	descPeerUp        = metric("peer_live", "1 where the peer is live, as this server sees it.", "volume", "peer", "state")
	descPeerLag       = metric("peer_lag_records", "Records that the peer lacks; the master knows.", "volume", "peer")
	descPeerLagB      = metric("peer_lag_bytes", "Their bytes.", "volume", "peer")
	descLagTime       = metric("peer_lag_seconds", "Age of the oldest record that the peer lacks.", "volume", "peer")
	descRead          = metric("volume_read_bytes_total", "Bytes that clients here have read.", "volume")
	descReflinked     = metric("volume_cloned_bytes_total", "Bytes that the image took from the journal without writing them again.", "volume")
	descWritten       = metric("volume_written_bytes_total", "Bytes that clients here have written.", "volume")
	descResynced      = metric("volume_resync_sent_bytes_total", "Bytes of this server's image that were sent to servers in resync.", "volume")
	descCert          = metric("certificate_left_days", "Days until the first certificate of this door ends.", "door")
	descWait          = metric("server_wait_seconds", "How long writes waited for the server's journal in the last minute; the master knows.", "volume", "server", "quantile")
	descWaitMean      = metric("server_wait_mean_seconds", "The same, on average.", "volume", "server")
	descLost          = metric("lost_volumes", "Volumes that this server held before it came back empty, and still lacks.")
	descRing          = metric("ring_bytes", "Memory that holds recent records.")
	descSnapshotBytes = metric("bookmarks_bytes", "Old contents that the named snapshots of all volumes take.")
	descAtRisk        = metric("bookmarks_at_risk", "1 if the journal's disk has little space left for named snapshots.")
	descFree          = metric("journal_free_bytes", "Bytes that the journal may still promise.")
	descFlaps         = metric("peer_link_flaps_total", "Links to the peer that broke soon after they were up.", "peer")
	descArchLag       = metric("archive_lag_seconds", "For how long the volume's archive has lacked records.", "volume")
	descArchRecs      = metric("archive_lag_records", "Records that it lacks.", "volume")
	descArchBase      = metric("archive_baseless_seconds", "For how long nothing could be restored from it; 0 while a base is being made.", "volume")
	descArchOld       = metric("archive_oldest_timestamp_seconds", "The first moment at which it can restore the volume; 0: there is none.", "volume")
	descArchFail      = metric("archive_failures_total", "Attempts to bring it records that failed.", "volume")
	descArchGaps      = metric("archive_gaps_total", "Times at which records were lost for it.", "volume")
	descDisk          = metric("journal_disk_bytes", "Bytes that the journal takes on disk.")
	volumeStates      = []client.VolumeState{client.StateHealthy, client.StateDegraded, client.StateCatchingUp, client.StateResyncing, client.StateSuspended, client.StateDiverged, client.StateSplitBrain, client.StateFailed, client.StateUnreachable}
)

func (d *API) metrics() http.Handler {
	reg := prometheus.NewRegistry()
	// One Prometheus watches several clusters, whose volumes may have the same names.
	prometheus.WrapRegistererWith(prometheus.Labels{"cluster": d.server.Cluster()}, reg).MustRegister(metrics{d}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return promhttp.HandlerFor(reg, promhttp.HandlerOpts{})
}

// Describe implements prometheus.Collector. It sends nothing, which makes the collector unchecked:
// the descriptors of the histograms come and go with the volumes.
func (metrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m metrics) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	st := m.d.Status(context.Background())
	unreachable := m.d.outOfReach()
	for i := range st.Volumes {
		if v := &st.Volumes[i]; unreachable[v.Name] { // a namesake, such as a table that awaits the volume
			v.State = client.StateUnreachable
			delete(unreachable, v.Name)
		}
		m.volume(&st.Volumes[i], gauge, ch)
		waits(&st.Volumes[i], st.Server, gauge)
		archived(&st.Volumes[i], gauge, ch)
		limited(&st.Volumes[i], gauge, ch)
	}
	for name := range unreachable {
		gauge(descState, 1, name, string(client.StateUnreachable))
	}
	m.d.exportCordons(gauge)
	gauge(descLost, float64(len(membership.Lost(m.d.server.Directory().Table())[m.d.server.ID()])))
	for _, v := range m.d.server.Volumes() {
		v.CollectTimings(ch)
		read, written, resynced := v.Traffic()
		for d, n := range map[*prometheus.Desc]uint64{descRead: read, descWritten: written, descResynced: resynced, descReflinked: v.Reflinked()} {
			ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), v.Name())
		}
	}
	for _, door := range []string{"nbd", "peers"} {
		if end := client.FirstEnd(st.Certificates, door); !end.IsZero() {
			gauge(descCert, time.Until(end).Hours()/24, door)
		}
	}
	use := m.d.server.Usage()
	for id, n := range use.LinkFlaps {
		ch <- prometheus.MustNewConstMetric(descFlaps, prometheus.CounterValue, float64(n), id.String())
	}
	m.d.exportCapacity(context.Background(), gauge)
	snapshots := m.d.server.Storage().SnapshotSpace()
	gauge(descSnapshotBytes, float64(snapshots.Named))
	gauge(descAtRisk, truth(snapshots.AtRisk()))
	gauge(descRing, float64(use.RingBytes))
	gauge(descFree, float64(use.JournalFree))
	gauge(descDisk, float64(use.JournalDisk))
}

func (m metrics) volume(v *client.VolumeStatus, gauge func(*prometheus.Desc, float64, ...string), ch chan<- prometheus.Metric) {
	for _, s := range volumeStates {
		gauge(descState, truth(v.State == s), v.Name, string(s))
	}
	gauge(descLabel, 1, v.Name, v.Label)
	gauge(descMaster, truth(v.Role == "master"), v.Name)
	gauge(descSize, float64(v.SizeBytes), v.Name)
	for what, n := range map[string]uint64{"last": v.Last, "durable": v.Durable, "committed": v.Committed,
		"applied": v.Applied, "checkpoint": v.Checkpoint, "first_kept": v.FirstKept} {
		gauge(descNumber, float64(n), v.Name, what)
	}
	gauge(descInSync, float64(len(v.InSync)), v.Name)
	gauge(descMembers, float64(len(v.Members)), v.Name)
	if h := v.History; h == nil {
		gauge(descHistory, 0, v.Name, "wanted")
	} else {
		gauge(descHistory, float64(h.WantedSeconds), v.Name, "wanted")
		for to, since := range map[string]time.Time{"bookmarks": h.Since, "any": h.ExactSince} {
			reach := 0.0
			if !since.IsZero() {
				reach = max(0, time.Since(since).Seconds())
			}
			gauge(descHistory, reach, v.Name, to)
		}
	}
	lacked := cmp.Or(v.Bookmarks, &client.BookmarkStatus{})
	gauge(descLacked, float64(lacked.Missing), v.Name)
	gauge(descLostSnapshots, float64(len(lacked.Lost)), v.Name)
	gauge(descJournal, float64(v.JournalBytes), v.Name)
	gauge(descClients, float64(len(v.Clients)), v.Name)
	var reads, writes uint64
	for _, c := range v.Clients {
		reads += c.Reads
		writes += c.Writes
	}
	gauge(descClientOps, float64(reads), v.Name, "read")
	gauge(descClientOps, float64(writes), v.Name, "write")
	for kind, n := range v.Counters {
		ch <- prometheus.MustNewConstMetric(descCounter, prometheus.CounterValue, float64(n), v.Name, kind)
	}
	if v.Resync != nil {
		gauge(descResync, float64(v.Resync.DoneBytes), v.Name)
	}
	var differ int64
	if v.Verify != nil {
		differ = v.Verify.DifferentBytes
	}
	gauge(descDiffer, float64(differ), v.Name)
	if s := v.Scrub; s != nil {
		gauge(descChecked, float64(max(0, s.Checked.Unix())), v.Name)
		gauge(descLostBytes, float64(s.LostBytes), v.Name)
		gauge(descRotting, truth(s.Rotting), v.Name)
		ch <- prometheus.MustNewConstMetric(descRepaired, prometheus.CounterValue, float64(s.RepairedBlocks), v.Name)
	}
	for _, p := range v.Peers {
		gauge(descPeerUp, truth(p.State == "live"), v.Name, p.Server, p.State)
		if v.Role != "master" || p.Role == client.RoleWitness { // only the master knows the lag, and a witness gets no records
			continue
		}
		gauge(descPeerLag, float64(p.LagRecords), v.Name, p.Server)
		gauge(descPeerLagB, float64(p.LagBytes), v.Name, p.Server)
		gauge(descLagTime, p.LagSeconds, v.Name, p.Server)
	}
}

// waits exports how long writes waited for each server, as measured by the master.
func waits(v *client.VolumeStatus, self string, gauge func(*prometheus.Desc, float64, ...string)) {
	one := func(server string, w *client.WaitStatus) {
		if w != nil {
			gauge(descWait, w.MedianMilli/1000, v.Name, server, "0.5")
			gauge(descWait, w.P99Milli/1000, v.Name, server, "0.99")
			gauge(descWaitMean, w.MeanMilli/1000, v.Name, server)
		}
	}
	one(self, v.Waits)
	for i := range v.Peers {
		one(v.Peers[i].Server, v.Peers[i].Waits)
	}
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// archived exports the state of a volume's archive, if it has one.
func archived(v *client.VolumeStatus, gauge func(*prometheus.Desc, float64, ...string), ch chan<- prometheus.Metric) {
	a := v.Archive
	if a == nil {
		return
	}
	gauge(descArchLag, a.LagSeconds, v.Name)
	gauge(descArchRecs, float64(a.LagRecords), v.Name)
	gauge(descArchBase, a.BaselessSeconds, v.Name)
	oldest := 0.0
	if !a.Oldest.IsZero() {
		oldest = float64(a.Oldest.Unix())
	}
	gauge(descArchOld, oldest, v.Name)
	for d, n := range map[*prometheus.Desc]uint64{descArchFail: a.Failures, descArchGaps: a.Gaps} {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), v.Name)
	}
}

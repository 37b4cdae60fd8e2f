# Prometheus alerts. "for" allows time for restarts and promotions.
# The scrapes' job is called blockrepl.
groups:
  - name: blockrepl
    rules:
      # The findings of `blockrepl status`, which several servers export.
      - record: blockrepl:finding
        expr: max by (cluster, kind, level, subject, name) (blockrepl_findings)
      - record: blockrepl:volume_finding
        expr: label_replace(blockrepl:finding{subject="volume"}, "volume", "$1", "name", "(.*)")
      # The volumes with each kind of trouble. Beside the findings, each server's own figures count, because a
      # scrape omits the findings if the poll of the cluster takes too long.
      - record: blockrepl:trouble
        labels: {kind: split-brain}
        expr: >
          max by (cluster, volume) (blockrepl_volume_state{state="split-brain"}) == 1
          or max by (cluster, volume) (blockrepl:volume_finding{kind="split-brain"})
      # A server that is cut off sees every other volume as unreachable, so a copy that is scraped overrules it.
      - record: blockrepl:trouble
        labels: {kind: unreachable}
        expr: >
          (max by (cluster, volume) (blockrepl_volume_state{state="unreachable"}) == 1
          or max by (cluster, volume) (blockrepl:volume_finding{kind="unreachable"}))
          unless on (cluster, volume) blockrepl_volume_number{what="last"} > 0
      - record: blockrepl:trouble
        labels: {kind: waiting}
        expr: >
          max by (cluster, volume) (blockrepl_volume_state{state=~"suspended|failed|diverged"}) == 1
          or max by (cluster, volume) (blockrepl:volume_finding{kind=~"suspended|failed|diverged", level="error"})
      - record: blockrepl:trouble
        labels: {kind: no-master}
        expr: max by (cluster, volume) (blockrepl_volume_master) == 0
      - record: blockrepl:trouble
        labels: {kind: degraded}
        expr: >
          max by (cluster, volume) (blockrepl_volume_state{state=~"degraded|resyncing|catching-up"}) == 1
          or max by (cluster, volume) (blockrepl:volume_finding{kind=~"degraded|resyncing|catching-up|out-of-sync|disk|image-unavailable|no-space|rollback|damage|snapshot-missing|files-missing|name-conflict|replacement", level="error"})
          unless on (cluster, volume) blockrepl:trouble{kind=~"unreachable|waiting"}
      - record: blockrepl:trouble
        labels: {kind: bookmark-lost}
        expr: max by (cluster, volume) (blockrepl_volume_bookmarks_lost) > 0
      - record: blockrepl:trouble
        labels: {kind: archive-unlocked}
        expr: max by (cluster, volume) (blockrepl_archive_lock_problem) == 1
      # A difference may be mended between two scrapes, so a new entry in the list counts too.
      - record: blockrepl:trouble
        labels: {kind: backup-differs}
        expr: >
          max by (cluster, volume) (blockrepl_proof_differs) == 1
          or (max by (cluster, volume) (blockrepl_proof_differences) > 0
          unless max by (cluster, volume) (blockrepl_proof_differences) <= max by (cluster, volume) (max_over_time(blockrepl_proof_differences[1h] offset 1h)))
      - record: blockrepl:trouble
        labels: {kind: backup-unproven}
        expr: max by (cluster, volume) (blockrepl_proof_overdue) == 1
      - record: blockrepl:trouble
        labels: {kind: archive-late}
        expr: >
          min by (cluster, volume) (blockrepl_archive_lag_seconds) > 300
          or min by (cluster, volume) (blockrepl_archive_baseless_seconds) > 300
          or min by (cluster, volume) (blockrepl_archive_description_lag_seconds) > 300
          or max by (cluster, volume) (blockrepl:volume_finding{kind="archive-late"})
          unless on (cluster, volume) blockrepl:trouble{kind=~"archive-unlocked|backup-differs|backup-unproven"}
      - record: blockrepl:trouble
        labels: {kind: standby-silent}
        expr: max by (cluster, volume) (blockrepl_standby_late == 1 and blockrepl_standby_silent_seconds > 300)
      - record: blockrepl:trouble
        labels: {kind: standby-late}
        expr: >
          max by (cluster, volume) (blockrepl_standby_late == 1 unless blockrepl_standby_silent_seconds > 300)
          or max by (cluster, volume) (blockrepl:volume_finding{kind="standby-late"})
          unless on (cluster, volume) blockrepl:trouble{kind="standby-silent"}
      - record: blockrepl:trouble
        labels: {kind: superseded}
        expr: >
          max by (cluster, volume) (blockrepl_volume_superseded) == 1
          or max by (cluster, volume) (blockrepl:volume_finding{kind="superseded"})
      # A server that is cut off sees no share served, so the volume's master overrules it.
      - record: blockrepl:trouble
        labels: {kind: share-unserved}
        expr: >
          max by (cluster, volume) (blockrepl_share_served) == 0
          or max by (cluster, volume) (blockrepl:volume_finding{kind="share-unserved"})
          unless on (cluster, volume) blockrepl_share_served == 1
      - record: blockrepl:trouble
        labels: {kind: share-alone}
        expr: >
          max by (cluster, volume) (blockrepl_share_gateways) == 1
          or max by (cluster, volume) (blockrepl:volume_finding{kind="share-alone"})
      - record: blockrepl:trouble
        labels: {kind: share-full}
        expr: max by (cluster, volume) (blockrepl:volume_finding{kind="share-full"})
      - record: blockrepl:trouble
        labels: {kind: share-filling}
        expr: max by (cluster, volume) (blockrepl:volume_finding{kind="share-filling"})
      # What more than three volumes of a cluster have at once has one reason, and is one alert, without
      # the label "volume"; the annotation "volumes" lists them. Up to three have an alert each, so that none
      # that was silenced hides the next.
      - record: blockrepl:alarm
        expr: >
          blockrepl:trouble unless on (cluster, kind) count by (cluster, kind) (blockrepl:trouble) > 3
          or count by (cluster, kind) (blockrepl:trouble) > 3

      # The alerts below stay silent if all servers are down. A server that is down exports no cluster
      # label, so the label comes from its last scrapes.
      - alert: BlockreplServerDown
        expr: >
          (up{job="blockrepl"} == 0) + on (instance) group_left (cluster) 0 * topk by (instance) (1, count_over_time(blockrepl_ring_bytes[1d]))
          or on (instance) up{job="blockrepl"} == 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}{{ $labels.instance }} does not answer; run blockrepl status on another server"}
      - alert: BlockreplSplitBrain
        expr: blockrepl:alarm{kind="split-brain"}
        labels: {severity: page}
        annotations:
          volumes: &volumes "{{ range printf `blockrepl:trouble{cluster=%q,kind=%q}` $labels.cluster $labels.kind | query | sortByLabel `volume` }}{{ .Labels.volume }} {{ end }}"
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: two masterships both continued; stop the clients and see split-brain in docs/operation.md"
      - alert: BlockreplUnreachable
        expr: blockrepl:alarm{kind="unreachable"}
        for: 1m
        labels: {severity: page}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: no server that answers has a copy; run blockrepl status"
      - alert: BlockreplWaiting
        expr: blockrepl:alarm{kind="waiting"}
        for: 30s
        labels: {severity: page}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: writes wait, or a server is out; run blockrepl status"
      - alert: BlockreplNoMaster
        expr: blockrepl:alarm{kind="no-master"}
        for: 30s
        labels: {severity: page}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: no master; see docs/operation.md, Make another server the master"
      - alert: BlockreplDegraded
        expr: blockrepl:alarm{kind="degraded"}
        for: 15m
        labels: {severity: ticket}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: a member or a snapshot has been missing or unusable for 15 minutes, or verify found an image that differs"
      - alert: BlockreplBookmarksAtRisk
        expr: blockrepl_bookmarks_at_risk == 1
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: {{ $labels.instance }} has little space left for its snapshots; run blockrepl status"}
      - alert: BlockreplProjectNearQuota
        expr: >
          max by (cluster, project) (blockrepl_project_size_bytes / blockrepl_project_quota_size_bytes) >= 0.9
          or max by (cluster, project) (blockrepl_project_volumes / blockrepl_project_quota_volumes) >= 0.9
          or max by (cluster, project) (blockrepl_project_snapshots / blockrepl_project_quota_snapshots) >= 0.9
          or max by (cluster, project) (blockrepl_project_retained_bytes{kind="snapshots"} / ignoring (kind) blockrepl_project_retained_bound_bytes) >= 0.9
          or max by (cluster, project) (blockrepl_project_archived_bytes / blockrepl_project_archived_bound_bytes) >= 0.9
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: project {{ $labels.project }} uses {{ $value | humanizePercentage }} of a quota; run blockrepl project show {{ $labels.project }}"}
      - alert: BlockreplBookmarkLost
        expr: blockrepl:alarm{kind="bookmark-lost"}
        for: 1m
        labels: {severity: ticket}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: no copy has the content of a snapshot; run blockrepl status"
      - alert: BlockreplDiskRots
        expr: count by (cluster, instance) (blockrepl_volume_rotting == 1 or increase(blockrepl_volume_repaired_blocks_total[1d]) > 0)
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: {{ $labels.instance }}: its disk has damaged blocks, which were repaired; check the disk, and see docs/servers/damage.md"}
      - alert: BlockreplBlocksLost
        expr: max by (cluster, volume) (blockrepl_volume_lost_bytes) > 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.cluster }}: {{ $labels.volume }}: no copy has {{ $value }} damaged bytes, and reads of them fail; see docs/servers/damage.md"}
      - alert: BlockreplSlowServer
        expr: max by (cluster, server) (histogram_quantile(0.99, sum by (le, cluster, volume, server) (rate(blockrepl_server_ack_seconds_bucket[5m])))) > 0.5
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: writes wait half a second and more for server {{ $labels.server }}; check its disk and the network to it"}
      - alert: BlockreplCertificateEnds
        expr: min by (cluster, instance, door) (blockrepl_certificate_left_days) < 30
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: {{ $labels.instance }}: a certificate of {{ $labels.door }} ends in {{ $value | printf \"%.0f\" }} days; run blockrepl cert renew where the CA is"}
      - alert: BlockreplCertificateEnded
        expr: min by (cluster, instance, door) (blockrepl_certificate_left_days) < 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.cluster }}: {{ $labels.instance }}: a certificate of {{ $labels.door }} has ended, and new connections fail; run blockrepl cert renew where the CA is"}
      - alert: BlockreplArchiveLate
        expr: blockrepl:alarm{kind="archive-late"}
        for: 1m
        labels: {severity: ticket}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: the archive has lacked records, a base, options or a snapshot for 5 minutes, or a backup has another problem; run blockrepl backup status"
      - alert: BlockreplArchiveUnlocked
        expr: blockrepl:alarm{kind="archive-unlocked"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: the object lock of the backups is missing or about to end; run blockrepl backup status"
      - alert: BlockreplBackupDiffers
        expr: blockrepl:alarm{kind="backup-differs"}
        for: 1m
        labels: {severity: ticket}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: the backup or the standby differs from its volume, or did in the last hour; run blockrepl backup status, or blockrepl status at a standby site"
      - alert: BlockreplBackupUnproven
        expr: blockrepl:alarm{kind="backup-unproven"}
        for: 15m
        labels: {severity: ticket}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: the backup or the standby has not been proven equal to its volume for a day; run blockrepl status"
      - alert: BlockreplArchiveSettingUnmet
        expr: blockrepl_archive_setting_unmet == 1
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: {{ $labels.instance }}: the server does not use the cluster's archive setting, so volumes may lose their backups in a failover; run blockrepl backup archive show"}
      - alert: BlockreplStandbyLate
        expr: blockrepl:alarm{kind="standby-late"}
        for: 1m
        labels: {severity: ticket}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: the standby has been behind its source, or unable to follow it, for 5 minutes; run blockrepl status"
      - alert: BlockreplStandbySourceSilent
        expr: blockrepl:alarm{kind="standby-silent"}
        for: 1m
        labels: {severity: page}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: the standby has had no word from its source for 5 minutes, so the archive or the other site may be down; run blockrepl status"
      - alert: BlockreplStandbyMissing
        expr: max by (cluster) (blockrepl_standbys_missing) > 0
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: {{ $value }} followed volumes have no standby here, so this site could not take them over; run blockrepl status"}
      - alert: BlockreplSuperseded
        expr: blockrepl:alarm{kind="superseded"}
        for: 1m
        labels: {severity: page}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: another cluster has activated a standby of it, so it takes no new writers; run blockrepl status"
      - alert: BlockreplShareUnserved
        expr: blockrepl:alarm{kind="share-unserved"}
        for: 1m
        labels: {severity: page}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: no gateway serves the share, so its clients wait; run blockrepl share list"
      - alert: BlockreplShareCannotFailOver
        expr: blockrepl:alarm{kind="share-alone"}
        for: 1h
        labels: {severity: ticket}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: only one gateway can serve the share; run blockrepl share list"
      - alert: BlockreplShareFull
        expr: blockrepl:alarm{kind="share-full"}
        for: 5m
        labels: {severity: page}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: the share's file system is out of bytes or inodes; run blockrepl share list"
      - alert: BlockreplShareFilling
        expr: blockrepl:alarm{kind="share-filling"}
        for: 30m
        labels: {severity: ticket}
        annotations:
          volumes: *volumes
          summary: "{{ $labels.cluster }}: {{ with $labels.volume }}{{ . }}{{ else }}{{ $value }} volumes{{ end }}: the share's file system is 90% full; run blockrepl share list"
      - alert: BlockreplJournalSpace
        expr: blockrepl_journal_free_bytes < 2 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: {{ $labels.instance }}: less than 2 GiB left for the journal; at zero writes wait for space"}
      - alert: BlockreplDiskFull
        expr: 100 * (1 - blockrepl_disk_free_bytes / blockrepl_disk_size_bytes) >= 85
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: {{ $labels.instance }}: disk {{ $labels.disk }} is at least 85% full; run blockrepl disk list"}
      - alert: BlockreplDiskFillsUp
        expr: 7 * blockrepl_disk_growth_bytes > blockrepl_disk_free_bytes
        for: 30m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: {{ $labels.instance }}: the last day's growth fills disk {{ $labels.disk }} within a week; run blockrepl disk list"}
      # The findings of `blockrepl status` that no rule above reports. A server that is cut off finds all others
      # down, so BlockreplServerDown relies on the scrapes alone.
      - alert: BlockreplFinding
        expr: >
          max by (cluster, kind, subject, name) (blockrepl:finding{level!="hint",
          kind!~"server-down|server-not-asked|split-brain|unreachable|suspended|failed|diverged|archive-late|standby-late|superseded|share-unserved|share-full",
          kind!~"degraded|resyncing|catching-up|out-of-sync|disk|image-unavailable|no-space|rollback|damage|snapshot-missing|files-missing|name-conflict|replacement"}
          unless (blockrepl:finding{kind="disk-full"} and on (cluster) ALERTS{alertname="BlockreplDiskFull"})
          unless (blockrepl:finding{kind="snapshots-at-risk"} and on (cluster) ALERTS{alertname="BlockreplBookmarksAtRisk"})
          unless (blockrepl:finding{kind="archive-setting-unmet"} and on (cluster) ALERTS{alertname="BlockreplArchiveSettingUnmet"})
          unless (blockrepl:finding{kind="standby-missing"} and on (cluster) ALERTS{alertname=~"BlockreplStandby(Missing|Late)"})
          unless (blockrepl:finding{kind="certificate-expired"} and on (cluster) ALERTS{alertname="BlockreplCertificateEnded"})
          unless (blockrepl:finding{kind="certificate-due"} and on (cluster) ALERTS{alertname="BlockreplCertificateEnds"})
          unless (blockrepl:finding{kind="over-quota"} and on (cluster) ALERTS{alertname="BlockreplProjectNearQuota"}))
        for: 15m
        labels: {severity: ticket}
        annotations: {summary: "{{ $labels.cluster }}: {{ $labels.subject }} {{ $labels.name }}: {{ $labels.kind }}; run blockrepl status"}

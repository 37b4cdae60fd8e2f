# What the alerts say of clusters in trouble, for `promtool test rules`.
rule_files: [../../../../deploy/grafana/alerts.yaml]
evaluation_interval: 15s
tests:
  - name: one dead server is one alert, and what its volumes lack is another one; a test cluster hides nothing
    interval: 15s
    input_series:
      - {series: 'up{job="blockrepl",instance="a"}', values: '1x100'}
      - {series: 'up{job="blockrepl",instance="c"}', values: '1x10 0x90'}
      - {series: 'up{job="blockrepl",instance="never"}', values: '0x100'}
      - {series: 'blockrepl_ring_bytes{cluster="production",instance="a"}', values: '5x100'}
      - {series: 'blockrepl_ring_bytes{cluster="production",instance="c"}', values: '5x10 stale'}
      - {series: 'blockrepl_volume_state{cluster="production",instance="a",volume="v1",state="degraded"}', values: '0x10 1x90'}
      - {series: 'blockrepl_volume_state{cluster="production",instance="a",volume="v2",state="degraded"}', values: '0x10 1x90'}
      - {series: 'blockrepl_volume_state{cluster="production",instance="a",volume="v3",state="degraded"}', values: '0x10 1x90'}
      - {series: 'blockrepl_volume_state{cluster="production",instance="a",volume="v4",state="degraded"}', values: '0x10 1x90'}
      - {series: 'blockrepl_volume_state{cluster="test",instance="t",volume="v1",state="degraded"}', values: '1x100'}
      - {series: 'blockrepl_volume_state{cluster="test",instance="t",volume="v2",state="degraded"}', values: '1x100'}
    alert_rule_test:
      - eval_time: 5m
        alertname: BlockreplServerDown
        exp_alerts:
          - exp_labels: {severity: page, job: blockrepl, instance: c, cluster: production}
            exp_annotations: {summary: "production: c does not answer; run blockrepl status on another server"}
          - exp_labels: {severity: page, job: blockrepl, instance: never}
            exp_annotations: {summary: "never does not answer; run blockrepl status on another server"}
      - eval_time: 20m
        alertname: BlockreplDegraded
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: production, kind: degraded}
            exp_annotations:
              summary: "production: 4 volumes: a member or a snapshot has been missing or unusable for 15 minutes, or verify found an image that differs"
              volumes: "v1 v2 v3 v4 "
          - exp_labels: {severity: ticket, cluster: test, kind: degraded, volume: v1}
            exp_annotations:
              summary: "test: v1: a member or a snapshot has been missing or unusable for 15 minutes, or verify found an image that differs"
              volumes: "v1 v2 "
          - exp_labels: {severity: ticket, cluster: test, kind: degraded, volume: v2}
            exp_annotations:
              summary: "test: v2: a member or a snapshot has been missing or unusable for 15 minutes, or verify found an image that differs"
              volumes: "v1 v2 "
  - name: an unreachable volume raises an alert, unless only a server that is cut off says so
    interval: 15s
    input_series:
      - {series: 'blockrepl_volume_state{cluster="production",instance="a",volume="v1",state="unreachable"}', values: '1x20'}
      - {series: 'blockrepl_volume_state{cluster="production",instance="a",volume="v2",state="unreachable"}', values: '1x20'}
      - {series: 'blockrepl_volume_number{cluster="production",instance="b",volume="v2",what="last"}', values: '7x20'}
    alert_rule_test:
      - eval_time: 2m
        alertname: BlockreplUnreachable
        exp_alerts:
          - exp_labels: {severity: page, cluster: production, kind: unreachable, volume: v1}
            exp_annotations:
              summary: "production: v1: no server that answers has a copy; run blockrepl status"
              volumes: "v1 "
  - name: a volume without a master is told although another cluster's of that name has one
    interval: 15s
    input_series:
      - {series: 'blockrepl_volume_master{cluster="production",instance="a",volume="v1"}', values: '0x20'}
      - {series: 'blockrepl_volume_master{cluster="production",instance="b",volume="v1"}', values: '0x20'}
      - {series: 'blockrepl_volume_master{cluster="test",instance="t",volume="v1"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 2m
        alertname: BlockreplNoMaster
        exp_alerts:
          - exp_labels: {severity: page, cluster: production, kind: no-master, volume: v1}
            exp_annotations:
              summary: "production: v1: no master; see docs/operation.md, Make another server the master"
              volumes: "v1 "
  - name: a lost bookmark is one alert, however many servers report it
    interval: 15s
    input_series:
      - {series: 'blockrepl_volume_bookmarks_lost{cluster="production",instance="a",volume="v1"}', values: '1x20'}
      - {series: 'blockrepl_volume_bookmarks_lost{cluster="production",instance="b",volume="v1"}', values: '1x20'}
      - {series: 'blockrepl_volume_bookmarks_lost{cluster="production",instance="a",volume="v2"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 3m
        alertname: BlockreplBookmarkLost
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: production, kind: bookmark-lost, volume: v1}
            exp_annotations:
              summary: "production: v1: no copy has the content of a snapshot; run blockrepl status"
              volumes: "v1 "
  - name: one disk is nearly full, one fills up, and one stays just below both marks
    interval: 15s
    input_series:
      - {series: 'blockrepl_disk_size_bytes{cluster="production",instance="a",disk="full"}', values: '1000x200'}
      - {series: 'blockrepl_disk_free_bytes{cluster="production",instance="a",disk="full"}', values: '150x200'}
      - {series: 'blockrepl_disk_growth_bytes{cluster="production",instance="a",disk="full"}', values: '0x200'}
      - {series: 'blockrepl_disk_size_bytes{cluster="production",instance="a",disk="growing"}', values: '1000x200'}
      - {series: 'blockrepl_disk_free_bytes{cluster="production",instance="a",disk="growing"}', values: '600x200'}
      - {series: 'blockrepl_disk_growth_bytes{cluster="production",instance="a",disk="growing"}', values: '90x200'}
      - {series: 'blockrepl_disk_size_bytes{cluster="production",instance="a",disk="calm"}', values: '1000x200'}
      - {series: 'blockrepl_disk_free_bytes{cluster="production",instance="a",disk="calm"}', values: '160x200'}
      - {series: 'blockrepl_disk_growth_bytes{cluster="production",instance="a",disk="calm"}', values: '22x200'}
    alert_rule_test:
      - eval_time: 6m
        alertname: BlockreplDiskFull
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: production, instance: a, disk: full}
            exp_annotations: {summary: "production: a: disk full is at least 85% full; run blockrepl disk list"}
      - eval_time: 31m
        alertname: BlockreplDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: production, instance: a, disk: growing}
            exp_annotations: {summary: "production: a: the last day's growth fills disk growing within a week; run blockrepl disk list"}
  - name: the backups of one volume are locked, and those of another are not
    interval: 15s
    input_series:
      - {series: 'blockrepl_archive_lock_problem{cluster="production",instance="a",volume="safe"}', values: '0x40'}
      - {series: 'blockrepl_archive_lock_problem{cluster="production",instance="a",volume="open"}', values: '1x40'}
    alert_rule_test:
      - eval_time: 8m
        alertname: BlockreplArchiveUnlocked
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: production, kind: archive-unlocked, volume: open}
            exp_annotations:
              summary: "production: open: the object lock of the backups is missing or about to end; run blockrepl backup status"
              volumes: "open "
  - name: one backup has differed between two scrapes, and another lacks a proof
    interval: 1m
    input_series:
      - {series: 'blockrepl_proof_differences{cluster="production",instance="a",volume="db"}', values: '0x10 1x80'}
      - {series: 'blockrepl_proof_overdue{cluster="production",instance="a",volume="web"}', values: '1x90'}
    alert_rule_test:
      - eval_time: 20m
        alertname: BlockreplBackupDiffers
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: production, kind: backup-differs, volume: db}
            exp_annotations:
              summary: "production: db: the backup or the standby differs from its volume, or did in the last hour; run blockrepl backup status, or blockrepl status at a standby site"
              volumes: "db "
      - eval_time: 20m
        alertname: BlockreplBackupUnproven
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: production, kind: backup-unproven, volume: web}
            exp_annotations:
              summary: "production: web: the backup or the standby has not been proven equal to its volume for a day; run blockrepl status"
              volumes: "web "
      - {eval_time: 80m, alertname: BlockreplBackupDiffers, exp_alerts: []}
  - name: one share is unserved, one has a single gateway, and two followed volumes lack a standby
    interval: 1m
    input_series:
      - {series: 'blockrepl_share_served{cluster="main",instance="a",volume="files",protocol="nfs"}', values: '0x70'}
      - {series: 'blockrepl_share_gateways{cluster="main",instance="a",volume="files",protocol="nfs"}', values: '0x70'}
      - {series: 'blockrepl_share_served{cluster="main",instance="b",volume="vm1",protocol="iscsi"}', values: '1x70'}
      - {series: 'blockrepl_share_gateways{cluster="main",instance="b",volume="vm1",protocol="iscsi"}', values: '1x70'}
      - {series: 'blockrepl_standbys_missing{cluster="main",instance="a"}', values: '2x70'}
      - {series: 'blockrepl_standbys_missing{cluster="main",instance="b"}', values: '2x70'}
    alert_rule_test:
      - eval_time: 3m
        alertname: BlockreplShareUnserved
        exp_alerts:
          - exp_labels: {severity: page, cluster: main, kind: share-unserved, volume: files}
            exp_annotations:
              summary: "main: files: no gateway serves the share, so its clients wait; run blockrepl share list"
              volumes: "files "
      - eval_time: 65m
        alertname: BlockreplShareCannotFailOver
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: main, kind: share-alone, volume: vm1}
            exp_annotations:
              summary: "main: vm1: only one gateway can serve the share; run blockrepl share list"
              volumes: "vm1 "
      - eval_time: 20m
        alertname: BlockreplStandbyMissing
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: main}
            exp_annotations:
              summary: "main: 2 followed volumes have no standby here, so this site could not take them over; run blockrepl status"
  - name: one standby has an idle source, one is behind, one hears nothing, and one volume is superseded
    interval: 15s
    input_series:
      - {series: 'blockrepl_standby_late{cluster="second",instance="a",volume="idle"}', values: '0x40'}
      - {series: 'blockrepl_standby_silent_seconds{cluster="second",instance="a",volume="idle"}', values: '50x40'}
      - {series: 'blockrepl_standby_late{cluster="second",instance="a",volume="slow"}', values: '1x40'}
      - {series: 'blockrepl_standby_silent_seconds{cluster="second",instance="a",volume="slow"}', values: '20x40'}
      - {series: 'blockrepl_standby_late{cluster="second",instance="a",volume="deaf"}', values: '1x40'}
      - {series: 'blockrepl_standby_silent_seconds{cluster="second",instance="a",volume="deaf"}', values: '400x40'}
      - {series: 'blockrepl_volume_superseded{cluster="second",instance="a",volume="old"}', values: '1x40'}
    alert_rule_test:
      - eval_time: 3m
        alertname: BlockreplStandbyLate
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: second, kind: standby-late, volume: slow}
            exp_annotations:
              summary: "second: slow: the standby has been behind its source, or unable to follow it, for 5 minutes; run blockrepl status"
              volumes: "slow "
      - eval_time: 3m
        alertname: BlockreplStandbySourceSilent
        exp_alerts:
          - exp_labels: {severity: page, cluster: second, kind: standby-silent, volume: deaf}
            exp_annotations:
              summary: "second: deaf: the standby has had no word from its source for 5 minutes, so the archive or the other site may be down; run blockrepl status"
              volumes: "deaf "
      - eval_time: 3m
        alertname: BlockreplSuperseded
        exp_alerts:
          - exp_labels: {severity: page, cluster: second, kind: superseded, volume: old}
            exp_annotations:
              summary: "second: old: another cluster has activated a standby of it, so it takes no new writers; run blockrepl status"
              volumes: "old "
  - name: a finding that several servers export is one alert, unless its kind has an alert of its own
    interval: 15s
    input_series:
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="clock-wrong",level="notice",subject="server",name="c"}', values: '1x100'}
      - {series: 'blockrepl_findings{cluster="lab",instance="b",kind="clock-wrong",level="notice",subject="server",name="c"}', values: '1x100'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="server-down",level="notice",subject="server",name="d"}', values: '1x100'}
    alert_rule_test:
      - eval_time: 20m
        alertname: BlockreplFinding
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: lab, kind: clock-wrong, subject: server, name: c}
            exp_annotations: {summary: "lab: server c: clock-wrong; run blockrepl status"}
  - name: a finding raises one alert although no server's own figures show it
    interval: 1m
    input_series:
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="split-brain",level="critical",subject="volume",name="v0"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="unreachable",level="error",subject="volume",name="v1"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="suspended",level="error",subject="volume",name="v2"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="name-conflict",level="error",subject="volume",name="v3"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="archive-late",level="warning",subject="volume",name="v4"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="standby-late",level="warning",subject="volume",name="v5"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="superseded",level="error",subject="volume",name="v6"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="share-unserved",level="error",subject="volume",name="v7"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="share-alone",level="hint",subject="volume",name="v8"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="share-full",level="warning",subject="volume",name="files1"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="share-filling",level="hint",subject="volume",name="files2"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="certificate-expired",level="error",subject="server",name="door"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="of-a-later-release",level="warning",subject="server",name="c"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="damage",level="hint",subject="volume",name="healthy"}', values: '1x70'}
    promql_expr_test:
      - expr: count by (alertname, volume, name) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="BlockreplSplitBrain",volume="v0"}', value: 1}
          - {labels: '{alertname="BlockreplUnreachable",volume="v1"}', value: 1}
          - {labels: '{alertname="BlockreplWaiting",volume="v2"}', value: 1}
          - {labels: '{alertname="BlockreplDegraded",volume="v3"}', value: 1}
          - {labels: '{alertname="BlockreplArchiveLate",volume="v4"}', value: 1}
          - {labels: '{alertname="BlockreplStandbyLate",volume="v5"}', value: 1}
          - {labels: '{alertname="BlockreplSuperseded",volume="v6"}', value: 1}
          - {labels: '{alertname="BlockreplShareUnserved",volume="v7"}', value: 1}
          - {labels: '{alertname="BlockreplShareCannotFailOver",volume="v8"}', value: 1}
          - {labels: '{alertname="BlockreplShareFull",volume="files1"}', value: 1}
          - {labels: '{alertname="BlockreplShareFilling",volume="files2"}', value: 1}
          - {labels: '{alertname="BlockreplFinding",name="door"}', value: 1}
          - {labels: '{alertname="BlockreplFinding",name="c"}', value: 1}
  - name: a finding raises no second alert, and none if only a server that is cut off has it
    interval: 1m
    input_series:
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="unreachable",level="error",subject="volume",name="far"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="share-unserved",level="error",subject="volume",name="far"}', values: '1x70'}
      - {series: 'blockrepl_volume_number{cluster="lab",instance="b",volume="far",what="last"}', values: '1x70'}
      - {series: 'blockrepl_share_served{cluster="lab",instance="b",volume="far"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="archive-late",level="warning",subject="volume",name="open"}', values: '1x70'}
      - {series: 'blockrepl_archive_lock_problem{cluster="lab",instance="b",volume="open"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="no-space",level="error",subject="volume",name="full"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="suspended",level="error",subject="volume",name="full"}', values: '1x70'}
      - {series: 'blockrepl_volume_state{cluster="lab",instance="b",volume="full",state="suspended"}', values: '1x70'}
      - {series: 'blockrepl_findings{cluster="lab",instance="a",kind="certificate-due",level="warning",subject="server",name="b"}', values: '1x70'}
      - {series: 'blockrepl_certificate_left_days{cluster="lab",instance="b",door="peers"}', values: '5x70'}
    promql_expr_test:
      - expr: count by (alertname, volume, name) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="BlockreplArchiveUnlocked",volume="open"}', value: 1}
          - {labels: '{alertname="BlockreplWaiting",volume="full"}', value: 1}
          - {labels: '{alertname="BlockreplCertificateEnds"}', value: 1}

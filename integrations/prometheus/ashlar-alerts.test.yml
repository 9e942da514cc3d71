# Run with `promtool test rules ashlar-alerts.test.yml`. Series have one value a minute.
# Each alert is checked at the last minute before it fires, and at the first minute in which it does.
rule_files: [ashlar-alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="DATA_LOST",subject="default",severity="error",muted="false"}
        values: _ 1x1
    alert_rule_test:
      - { alertname: AshlarDataDamaged, eval_time: 0m, exp_alerts: [] }
      - alertname: AshlarDataDamaged
        eval_time: 1m
        exp_alerts:
          - exp_labels: { cluster: c, code: DATA_LOST, subject: default, severity: critical }
            exp_annotations:
              summary: "Data is damaged, lost or outdated: default"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#data_lost

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="DISK_MEDIA_ERRORS",subject="osd.2",severity="warning",muted="false"}
        values: _ 1x1
    alert_rule_test:
      - { alertname: AshlarDiskFailing, eval_time: 0m, exp_alerts: [] }
      - alertname: AshlarDiskFailing
        eval_time: 1m
        exp_alerts:
          - exp_labels: { cluster: c, code: DISK_MEDIA_ERRORS, subject: osd.2, severity: warning }
            exp_annotations:
              summary: "A disk is failing: osd.2"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#disk_media_errors

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="DAEMON_DUPLICATED",subject="10.0.0.4",severity="warning",muted="false"}
        values: _ 1x1
    alert_rule_test:
      - { alertname: AshlarDaemonDuplicated, eval_time: 0m, exp_alerts: [] }
      - alertname: AshlarDaemonDuplicated
        eval_time: 1m
        exp_alerts:
          - exp_labels: { cluster: c, code: DAEMON_DUPLICATED, subject: 10.0.0.4, severity: warning }
            exp_annotations:
              summary: "A daemon runs on a second machine: 10.0.0.4"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#daemon_duplicated

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="DAEMON_CRASHING",subject="osd.2",severity="warning",muted="false"}
        values: _ 1x1
    alert_rule_test:
      - { alertname: AshlarDaemonCrashing, eval_time: 0m, exp_alerts: [] }
      - alertname: AshlarDaemonCrashing
        eval_time: 1m
        exp_alerts:
          - exp_labels: { cluster: c, code: DAEMON_CRASHING, subject: osd.2, severity: warning }
            exp_annotations:
              summary: "A daemon keeps crashing: osd.2"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#daemon_crashing

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="DAEMON_STARVED",subject="host-3",severity="warning",muted="false"}
        values: _ 1x6
    alert_rule_test:
      - { alertname: AshlarDaemonStarved, eval_time: 5m, exp_alerts: [] }
      - alertname: AshlarDaemonStarved
        eval_time: 6m
        exp_alerts:
          - exp_labels: { cluster: c, code: DAEMON_STARVED, subject: host-3, severity: warning }
            exp_annotations:
              summary: "Daemons lack CPU time: host-3"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#daemon_starved

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="HOST_DOWN",subject="host-3",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarHostDown, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarHostDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: HOST_DOWN, subject: host-3, severity: warning }
            exp_annotations:
              summary: "A host is unavailable: host-3"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#host_down

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="OSD_DOWN",subject="osd.1",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarOsdDown, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarOsdDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: OSD_DOWN, subject: osd.1, severity: warning }
            exp_annotations:
              summary: "An OSD is unavailable: osd.1"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#osd_down

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="MDS_DOWN",subject="mds.2",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarMetadataNodeDown, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarMetadataNodeDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: MDS_DOWN, subject: mds.2, severity: warning }
            exp_annotations:
              summary: "A metadata node is unavailable: mds.2"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#mds_down

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="SITES_UNEQUAL",subject="west",severity="warning",muted="false"}
        values: _ 1x16
    alert_rule_test:
      - { alertname: AshlarSitesUnequal, eval_time: 15m, exp_alerts: [] }
      - alertname: AshlarSitesUnequal
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: c, code: SITES_UNEQUAL, subject: west, severity: warning }
            exp_annotations:
              summary: "A site is much smaller than the other: west"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#sites_unequal

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="SITE_LINK_SLOW",subject="sites",severity="warning",muted="false"}
        values: _ 1x16
    alert_rule_test:
      - { alertname: AshlarSiteLinkSlow, eval_time: 15m, exp_alerts: [] }
      - alertname: AshlarSiteLinkSlow
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: c, code: SITE_LINK_SLOW, subject: sites, severity: warning }
            exp_annotations:
              summary: "A link of a stretched cluster is slow: sites"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#site_link_slow

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="SITE_BEHIND",subject="west",severity="warning",muted="false"}
        values: _ 1x16
    alert_rule_test:
      - { alertname: AshlarSiteFailoverAtRisk, eval_time: 15m, exp_alerts: [] }
      - alertname: AshlarSiteFailoverAtRisk
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: c, code: SITE_BEHIND, subject: west, severity: warning }
            exp_annotations:
              summary: "The loss of a site could stop I/O: west"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#site_behind

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="WITNESS_DOWN",subject="host-3",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarWitnessDown, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarWitnessDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: WITNESS_DOWN, subject: host-3, severity: warning }
            exp_annotations:
              summary: "The witness is unavailable: host-3"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#witness_down

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="SITE_DOWN",subject="west",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarSiteDown, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarSiteDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: SITE_DOWN, subject: west, severity: warning }
            exp_annotations:
              summary: "A site is unavailable: west"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#site_down

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="GATEWAY_DOWN",subject="host-2",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarGatewayDown, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarGatewayDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: GATEWAY_DOWN, subject: host-2, severity: warning }
            exp_annotations:
              summary: "A gateway is unavailable: host-2"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#gateway_down

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="API_DOWN",subject="host-1",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarApiDown, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarApiDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: API_DOWN, subject: host-1, severity: warning }
            exp_annotations:
              summary: "An API instance is unavailable: host-1"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#api_down

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="API_DEGRADED",subject="host-1",severity="warning",muted="false"}
        values: _ 1x6
    alert_rule_test:
      - { alertname: AshlarApiDegraded, eval_time: 5m, exp_alerts: [] }
      - alertname: AshlarApiDegraded
        eval_time: 6m
        exp_alerts:
          - exp_labels: { cluster: c, code: API_DEGRADED, subject: host-1, severity: warning }
            exp_annotations:
              summary: "An API instance lacks a file or a port: host-1"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#api_degraded

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="AGENT_DOWN",subject="host-1",severity="warning",muted="false"}
        values: _ 1x16
    alert_rule_test:
      - { alertname: AshlarAgentDown, eval_time: 15m, exp_alerts: [] }
      - alertname: AshlarAgentDown
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: c, code: AGENT_DOWN, subject: host-1, severity: warning }
            exp_annotations:
              summary: "A disk agent is unavailable: host-1"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#agent_down

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="NETWORK_PARTITION",subject="osd.4",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarNetworkPartition, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarNetworkPartition
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: NETWORK_PARTITION, subject: osd.4, severity: warning }
            exp_annotations:
              summary: "OSDs cannot reach each other: osd.4"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#network_partition

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="NETWORK_MTU_MISMATCH",subject="a,b",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarMtuMismatch, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarMtuMismatch
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: NETWORK_MTU_MISMATCH, subject: "a,b", severity: warning }
            exp_annotations:
              summary: "A path drops large packets: a,b"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#network_mtu_mismatch

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="REQUESTS_STUCK",subject="db",severity="error",muted="false"}
        values: _ 1x1
    alert_rule_test:
      - { alertname: AshlarRequestsStuck, eval_time: 0m, exp_alerts: [] }
      - alertname: AshlarRequestsStuck
        eval_time: 1m
        exp_alerts:
          - exp_labels: { cluster: c, code: REQUESTS_STUCK, subject: db, severity: critical }
            exp_annotations:
              summary: "Requests of a volume are stuck: db"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#requests_stuck

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="PG_UNAVAILABLE",subject="default",severity="error",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarPoolUnavailable, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarPoolUnavailable
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: PG_UNAVAILABLE, subject: default, severity: critical }
            exp_annotations:
              summary: "A pool cannot serve all requests: default"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#pg_unavailable

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="POOL_FULL",subject="default",severity="error",muted="false"}
        values: _ 1x1
    alert_rule_test:
      - { alertname: AshlarStorageFull, eval_time: 0m, exp_alerts: [] }
      - alertname: AshlarStorageFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: { cluster: c, code: POOL_FULL, subject: default, severity: critical }
            exp_annotations:
              summary: "Storage is full: default"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#pool_full

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="POOL_NEARLY_FULL",subject="default",severity="warning",muted="false"}
        values: _ 1x6
    alert_rule_test:
      - { alertname: AshlarStorageNearlyFull, eval_time: 5m, exp_alerts: [] }
      - alertname: AshlarStorageNearlyFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: { cluster: c, code: POOL_NEARLY_FULL, subject: default, severity: warning }
            exp_annotations:
              summary: "Storage is nearly full: default"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#pool_nearly_full

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="OSD_SLOW",subject="osd.5",severity="warning",muted="false"}
        values: _ 1x6
    alert_rule_test:
      - { alertname: AshlarOsdSlow, eval_time: 5m, exp_alerts: [] }
      - alertname: AshlarOsdSlow
        eval_time: 6m
        exp_alerts:
          - exp_labels: { cluster: c, code: OSD_SLOW, subject: osd.5, severity: warning }
            exp_annotations:
              summary: "An OSD is slow: osd.5"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#osd_slow

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="CLOCK_SKEW",subject="host-2",severity="warning",muted="false"}
        values: _ 1x6
    alert_rule_test:
      - { alertname: AshlarClockSkew, eval_time: 5m, exp_alerts: [] }
      - alertname: AshlarClockSkew
        eval_time: 6m
        exp_alerts:
          - exp_labels: { cluster: c, code: CLOCK_SKEW, subject: host-2, severity: warning }
            exp_annotations:
              summary: "A clock is wrong: host-2"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#clock_skew

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="CERTIFICATE_EXPIRING",subject="host-1",severity="warning",muted="false"}
        values: _ 1x6
    alert_rule_test:
      - { alertname: AshlarCertificateExpiring, eval_time: 5m, exp_alerts: [] }
      - alertname: AshlarCertificateExpiring
        eval_time: 6m
        exp_alerts:
          - exp_labels: { cluster: c, code: CERTIFICATE_EXPIRING, subject: host-1, severity: warning }
            exp_annotations:
              summary: "A certificate or token is about to expire: host-1"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#certificate_expiring

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="PG_DEGRADED",subject="default",severity="warning",muted="false"}
        values: _ 1x16
    alert_rule_test:
      - { alertname: AshlarPoolDegraded, eval_time: 15m, exp_alerts: [] }
      - alertname: AshlarPoolDegraded
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: c, code: PG_DEGRADED, subject: default, severity: warning }
            exp_annotations:
              summary: "A pool has reduced redundancy: default"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#pg_degraded

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="JOB_STALLED",subject="job.7",severity="warning",muted="false"}
        values: _ 1x16
    alert_rule_test:
      - { alertname: AshlarOperationStalled, eval_time: 15m, exp_alerts: [] }
      - alertname: AshlarOperationStalled
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: c, code: JOB_STALLED, subject: job.7, severity: warning }
            exp_annotations:
              summary: "An operation cannot finish: job.7"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#job_stalled

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="POOL_FILLING",subject="default",severity="warning",muted="false"}
        values: _ 1x61
    alert_rule_test:
      - { alertname: AshlarCapacityShortage, eval_time: 60m, exp_alerts: [] }
      - alertname: AshlarCapacityShortage
        eval_time: 61m
        exp_alerts:
          - exp_labels: { cluster: c, code: POOL_FILLING, subject: default, severity: warning }
            exp_annotations:
              summary: "A pool will run out of space: default"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#pool_filling

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="POOL_TOO_FEW_DOMAINS",subject="default",severity="warning",muted="false"}
        values: _ 1x61
    alert_rule_test:
      - { alertname: AshlarSetupIncomplete, eval_time: 60m, exp_alerts: [] }
      - alertname: AshlarSetupIncomplete
        eval_time: 61m
        exp_alerts:
          - exp_labels: { cluster: c, code: POOL_TOO_FEW_DOMAINS, subject: default, severity: warning }
            exp_annotations:
              summary: "The setup is incomplete: default"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#pool_too_few_domains

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="KEY_STORE_FAILING",subject="",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarKeyStoreFailing, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarKeyStoreFailing
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: KEY_STORE_FAILING, severity: warning }
            exp_annotations:
              summary: "The master key cannot be used"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#key_store_failing

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="SEALING_KEY_FAILING",subject="mds.2",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarSealingKeyFailing, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarSealingKeyFailing
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: SEALING_KEY_FAILING, subject: mds.2, severity: warning }
            exp_annotations:
              summary: "The sealing key cannot be used: mds.2"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#sealing_key_failing

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="ATTACHMENT_OPEN",subject="db",severity="warning",muted="false"}
        values: _ 1x61
    alert_rule_test:
      - { alertname: AshlarAttachmentOpen, eval_time: 60m, exp_alerts: [] }
      - alertname: AshlarAttachmentOpen
        eval_time: 61m
        exp_alerts:
          - exp_labels: { cluster: c, code: ATTACHMENT_OPEN, subject: db, severity: warning }
            exp_annotations:
              summary: "An attachment is open to every host: db"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#attachment_open

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="KEY_NOT_BACKED_UP",subject="",severity="warning",muted="false"}
        values: _ 1x61
    alert_rule_test:
      - { alertname: AshlarMasterKeyNotBackedUp, eval_time: 60m, exp_alerts: [] }
      - alertname: AshlarMasterKeyNotBackedUp
        eval_time: 61m
        exp_alerts:
          - exp_labels: { cluster: c, code: KEY_NOT_BACKED_UP, severity: warning }
            exp_annotations:
              summary: "The master key has no verified backup"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#key_not_backed_up

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="METADATA_BACKUP_STALE",subject="",severity="warning",muted="false"}
        values: _ 1x61
    alert_rule_test:
      - { alertname: AshlarMetadataBackupStale, eval_time: 60m, exp_alerts: [] }
      - alertname: AshlarMetadataBackupStale
        eval_time: 61m
        exp_alerts:
          - exp_labels: { cluster: c, code: METADATA_BACKUP_STALE, severity: warning }
            exp_annotations:
              summary: "The metadata has no recent backup"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#metadata_backup_stale

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="SCRUB_OVERDUE",subject="default",severity="warning",muted="false"}
        values: _ 1x61
    alert_rule_test:
      - { alertname: AshlarScrubOverdue, eval_time: 60m, exp_alerts: [] }
      - alertname: AshlarScrubOverdue
        eval_time: 61m
        exp_alerts:
          - exp_labels: { cluster: c, code: SCRUB_OVERDUE, subject: default, severity: warning }
            exp_annotations:
              summary: "Scrubs are overdue in a pool: default"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#scrub_overdue

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="OSD_STARTING",subject="osd.1",severity="warning",muted="false"}
        values: _ 1x16
    alert_rule_test:
      - { alertname: AshlarOsdStartingSlowly, eval_time: 15m, exp_alerts: [] }
      - alertname: AshlarOsdStartingSlowly
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: c, code: OSD_STARTING, subject: osd.1, severity: warning }
            exp_annotations:
              summary: "An OSD takes long to start: osd.1"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#osd_starting

  - interval: 1m
    input_series:
      - series: up{job="ashlar",cluster="c"}
        values: 1x5
      - series: ashlar_health_status{cluster="c"}
        values: 0 0 stale
    alert_rule_test:
      - { alertname: AshlarMetadataUnavailable, eval_time: 2m, exp_alerts: [] }
      - alertname: AshlarMetadataUnavailable
        eval_time: 3m
        exp_alerts:
          - exp_labels: { cluster: c, severity: critical }
            exp_annotations:
              summary: "The metadata service has no leader that Prometheus can reach"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#mds_no_leader

  - interval: 1m
    input_series:
      - series: up{job="ashlar"}
        values: 1 stale
    alert_rule_test:
      - { alertname: AshlarNoTargets, eval_time: 5m, exp_alerts: [] }
      - alertname: AshlarNoTargets
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: ashlar, severity: critical }
            exp_annotations:
              summary: "Prometheus has discovered no Ashlar daemon"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarnotargets

  - interval: 1m
    input_series:
      - series: up{job="ashlar",cluster="c",instance="osd.1"}
        values: 0x15
      - series: ashlar_health_status{cluster="c"}
        values: 1 1 0x13
      - series: ashlar_health_check{cluster="c",code="HOST_DOWN"}
        values: 1 1 stale
    alert_rule_test:
      - { alertname: AshlarScrapeFailing, eval_time: 11m, exp_alerts: [] }
      - alertname: AshlarScrapeFailing
        eval_time: 12m
        exp_alerts:
          - exp_labels: { cluster: c, instance: osd.1, severity: warning }
            exp_annotations:
              summary: "Prometheus cannot scrape osd.1"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarscrapefailing

  - interval: 1m
    input_series:
      - series: ashlar_pool_failures_to_spare{cluster="c",pool="ec"}
        values: 1 0x6
      - series: ashlar_pgs{cluster="c",pool="ec",state="degraded"}
        values: 8x7
      - series: ashlar_pool_failures_to_spare{cluster="c",pool="single"}
        values: 0x7
      - series: ashlar_pgs{cluster="c",pool="single",state="degraded"}
        values: 0x7
    alert_rule_test:
      - { alertname: AshlarNoRedundancyLeft, eval_time: 5m, exp_alerts: [] }
      - alertname: AshlarNoRedundancyLeft
        eval_time: 6m
        exp_alerts:
          - exp_labels: { cluster: c, pool: ec, severity: critical }
            exp_annotations:
              summary: "One more failure loses data in pool ec"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarnoredundancyleft

  - interval: 1m
    input_series:
      - series: process_start_time_seconds{job="ashlar",cluster="c",instance="osd.1"}
        values: 0 60 120 120 240
    alert_rule_test:
      - { alertname: AshlarDaemonRestarting, eval_time: 3m, exp_alerts: [] }
      - alertname: AshlarDaemonRestarting
        eval_time: 4m
        exp_alerts:
          - exp_labels: { cluster: c, instance: osd.1, severity: warning }
            exp_annotations:
              summary: "osd.1 has restarted three times in 30 minutes"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlardaemonrestarting

  - interval: 1m
    input_series:
      - series: ashlar_volume_errors_total{cluster="c",volume="db"}
        values: 4 4 4 5
    alert_rule_test:
      - { alertname: AshlarVolumeErrors, eval_time: 2m, exp_alerts: [] }
      - alertname: AshlarVolumeErrors
        eval_time: 3m
        exp_alerts:
          - exp_labels: { cluster: c, volume: db, severity: warning }
            exp_annotations:
              summary: "Requests to volume db fail"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarvolumeerrors

  - interval: 1m
    input_series:
      - series: ashlar_volume_request_duration_seconds_bucket{cluster="c",volume="db",le="0.524288"}
        values: 0+980x12
      - series: ashlar_volume_request_duration_seconds_bucket{cluster="c",volume="db",le="2.097152"}
        values: 0+1000x12
      - series: ashlar_volume_request_duration_seconds_bucket{cluster="c",volume="db",le="+Inf"}
        values: 0+1000x12
      - series: ashlar_volume_request_duration_seconds_bucket{cluster="c",volume="fast",le="0.524288"}
        values: 0+1000x12
      - series: ashlar_volume_request_duration_seconds_bucket{cluster="c",volume="fast",le="2.097152"}
        values: 0+1000x12
      - series: ashlar_volume_request_duration_seconds_bucket{cluster="c",volume="fast",le="+Inf"}
        values: 0+1000x12
      - series: ashlar_volume_request_duration_seconds_bucket{cluster="c",volume="limited",le="0.524288"}
        values: 0+0x12
      - series: ashlar_volume_request_duration_seconds_bucket{cluster="c",volume="limited",le="2.097152"}
        values: 0+1000x12
      - series: ashlar_volume_request_duration_seconds_bucket{cluster="c",volume="limited",le="+Inf"}
        values: 0+1000x12
      - series: ashlar_volume_throttled_requests_total{cluster="c",volume="limited"}
        values: 0+9x12
    alert_rule_test:
      - { alertname: AshlarVolumeSlow, eval_time: 10m, exp_alerts: [] }
      - alertname: AshlarVolumeSlow
        eval_time: 11m
        exp_alerts:
          - exp_labels: { cluster: c, volume: db, severity: warning }
            exp_annotations:
              summary: "Over 1% of the requests to volume db take more than a second"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarvolumeslow

  - interval: 1m
    input_series:
      - series: ashlar_api_requests_total{cluster="c",instance="api.a",status="200"}
        values: 0+94x12
      - series: ashlar_api_requests_total{cluster="c",instance="api.a",status="503"}
        values: 0+6x12
      - series: ashlar_api_requests_total{cluster="c",instance="api.b",status="404"}
        values: 0+96x12
      - series: ashlar_api_requests_total{cluster="c",instance="api.b",status="500"}
        values: 0+4x12
    alert_rule_test:
      - { alertname: AshlarApiErrors, eval_time: 10m, exp_alerts: [] }
      - alertname: AshlarApiErrors
        eval_time: 11m
        exp_alerts:
          - exp_labels: { cluster: c, instance: api.a, severity: warning }
            exp_annotations:
              summary: "Over 5% of the requests to api.a fail"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarapierrors

  - interval: 1m
    input_series:
      - series: ashlar_notifications_delay_seconds{cluster="c",instance="api.a"}
        values: 0+60x12
      - series: ashlar_notifications_dropped_total{cluster="c",instance="api.a"}
        values: 5x10 7 7
    alert_rule_test:
      - { alertname: AshlarNotificationsDelayed, eval_time: 10m, exp_alerts: [] }
      - alertname: AshlarNotificationsDelayed
        eval_time: 11m
        exp_alerts:
          - exp_labels: { cluster: c, severity: warning }
            exp_annotations:
              summary: "Notifications have waited over ten minutes for RabbitMQ"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarnotificationsdelayed
      - { alertname: AshlarNotificationsDropped, eval_time: 10m, exp_alerts: [] }
      - alertname: AshlarNotificationsDropped
        eval_time: 11m
        exp_alerts:
          - exp_labels: { cluster: c, severity: critical }
            exp_annotations:
              summary: "Notifications were dropped because their backlog is full"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarnotificationsdropped

  - interval: 1m
    input_series:
      - series: ashlar_project_usage{cluster="c",project="web",resource="volumes"}
        values: 90 91x61
      - series: ashlar_project_quota{cluster="c",project="web",resource="volumes"}
        values: 100x62
      - series: ashlar_project_usage{cluster="c",project="web",resource="backups"}
        values: 1x62
      - series: ashlar_project_quota{cluster="c",project="web",resource="backups"}
        values: 0x62
    alert_rule_test:
      - { alertname: AshlarQuotaNearlyUsed, eval_time: 60m, exp_alerts: [] }
      - alertname: AshlarQuotaNearlyUsed
        eval_time: 61m
        exp_alerts:
          - exp_labels: { cluster: c, project: web, resource: volumes, severity: info }
            exp_annotations:
              summary: "Project web uses over 90% of its quota of volumes"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarquotanearlyused

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="MIRROR_RPO_MISSED",subject="west",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarMirrorRpoMissed, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarMirrorRpoMissed
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: MIRROR_RPO_MISSED, subject: west, severity: warning }
            exp_annotations:
              summary: "Mirrors with a peer miss their RPO: west"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#mirror_rpo_missed

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="MIRROR_PEER_UNREACHABLE",subject="west",severity="warning",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarMirrorInterrupted, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarMirrorInterrupted
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: MIRROR_PEER_UNREACHABLE, subject: west, severity: warning }
            exp_annotations:
              summary: "Mirroring with a peer is interrupted: west"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#mirror_peer_unreachable

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="MIRROR_SPLIT_BRAIN",subject="west",severity="error",muted="false"}
        values: _ 1x2
    alert_rule_test:
      - { alertname: AshlarMirrorConflict, eval_time: 1m, exp_alerts: [] }
      - alertname: AshlarMirrorConflict
        eval_time: 2m
        exp_alerts:
          - exp_labels: { cluster: c, code: MIRROR_SPLIT_BRAIN, subject: west, severity: critical }
            exp_annotations:
              summary: "Mirrors with a peer need an operator's decision: west"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#mirror_split_brain

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="SCHEDULE_FAILING",subject="nightly",severity="warning",muted="false"}
        values: _ 1x16
    alert_rule_test:
      - { alertname: AshlarScheduleFailing, eval_time: 15m, exp_alerts: [] }
      - alertname: AshlarScheduleFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: c, code: SCHEDULE_FAILING, subject: nightly, severity: warning }
            exp_annotations:
              summary: "A schedule fails or is overdue: nightly"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#schedule_failing

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="PROTECTION_LOST",severity="warning",muted="false"}
        values: _ 1x16
    alert_rule_test:
      - { alertname: AshlarProtectionLost, eval_time: 15m, exp_alerts: [] }
      - alertname: AshlarProtectionLost
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: c, code: PROTECTION_LOST, severity: warning }
            exp_annotations:
              summary: "Volumes are not protected as intended"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#protection_lost

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="ADMIN_UNCONFIRMED",subject="ab12",severity="warning",muted="false"}
        values: _ 1x61
    alert_rule_test:
      - { alertname: AshlarAdminUnconfirmed, eval_time: 60m, exp_alerts: [] }
      - alertname: AshlarAdminUnconfirmed
        eval_time: 61m
        exp_alerts:
          - exp_labels: { cluster: c, code: ADMIN_UNCONFIRMED, subject: ab12, severity: warning }
            exp_annotations:
              summary: "A project's admin has kept power over the cluster: ab12"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#admin_unconfirmed

  - interval: 1m
    input_series:
      - series: ashlar_health_check{cluster="c",code="NOTIFICATION_FAILING",subject="ops",severity="warning",muted="false"}
        values: _ 1x16
    alert_rule_test:
      - { alertname: AshlarNotificationFailing, eval_time: 15m, exp_alerts: [] }
      - alertname: AshlarNotificationFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: { cluster: c, code: NOTIFICATION_FAILING, subject: ops, severity: warning }
            exp_annotations:
              summary: "A notification target fails: ops"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#notification_failing

  - interval: 1m
    input_series:
      - series: ashlar_mirror_peer_rpo_missed{cluster="c",peer="west"}
        values: 0 1 0 2 0 1 0
      - series: ashlar_mirror_peer_rpo_missed{cluster="c",peer="one-outage"}
        values: 0 9 7 5 3 0 0
    alert_rule_test:
      - { alertname: AshlarMirrorRpoUnstable, eval_time: 5m, exp_alerts: [] }
      - alertname: AshlarMirrorRpoUnstable
        eval_time: 6m
        exp_alerts:
          - exp_labels: { cluster: c, peer: west, severity: warning }
            exp_annotations:
              summary: "Mirrors with peer west have missed their RPO three times in 30 minutes"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarmirrorrpounstable

  - interval: 1m
    input_series:
      - series: ashlar_osd_connections_refused_total{cluster="c",instance="osd.1"}
        values: 0+9x7
      - series: ashlar_osd_connections_refused_total{cluster="c",instance="osd.2"}
        values: 0 9x6
    alert_rule_test:
      - { alertname: AshlarConnectionsRefused, eval_time: 5m, exp_alerts: [] }
      - alertname: AshlarConnectionsRefused
        eval_time: 6m
        exp_alerts:
          - exp_labels: { cluster: c, instance: osd.1, severity: warning }
            exp_annotations:
              summary: "osd.1 refuses connections"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarconnectionsrefused

  - interval: 4m
    input_series:
      - series: ashlar_osd_extents_per_mib{cluster="c",instance="osd.1"}
        values: 200x1100
      - series: ashlar_osd_extents_per_mib{cluster="c",instance="osd.2"}
        values: 200x700 4x400
    alert_rule_test:
      - { alertname: AshlarDataScattered, eval_time: 71h, exp_alerts: [] }
      - alertname: AshlarDataScattered
        eval_time: 73h
        exp_alerts:
          - exp_labels: { cluster: c, instance: osd.1, severity: warning }
            exp_annotations:
              summary: "The background rewrite of osd.1 does not keep up"
              runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlardatascattered

  - name: a problem outlasts an election, and ends when it is muted
    interval: 1m
    input_series:
      - series: up{job="ashlar",cluster="c"}
        values: 1x12
      - series: ashlar_health_status{cluster="c"}
        values: 1 stale _x8 0 0
      - series: ashlar_health_check{cluster="c",code="OSD_DOWN",muted="false"}
        values: 1 stale
      - series: ashlar_health_check{cluster="c",code="OSD_DOWN",muted="true"}
        values: _x10 1 1
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="AshlarOsdDown",alertstate="firing"})', eval_time: 9m, exp_samples: [value: 1] }
      - { expr: 'count(ALERTS{alertname="AshlarOsdDown"})', eval_time: 10m, exp_samples: [] }

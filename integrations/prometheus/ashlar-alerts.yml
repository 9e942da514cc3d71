# Alert rules for Ashlar. docs/reference/alerts.md describes them, and ashlar-alerts.test.yml tests them.
groups:
  # These follow `ashlar health`, which reports causes: a dead host raises one alert, not one for each OSD.
  - name: ashlar-health
    rules:
      # Only the leader reports health. Without one, the last result stays, so that no alert resolves by mistake.
      - record: ashlar:problems
        expr: |
          label_replace(
            max by (cluster, code, subject, severity) (ashlar_health_check{muted="false"}),
            "severity", "critical", "severity", "error"
          )
          or (ashlar:problems unless on (cluster) ashlar_health_status) and on (cluster) up{job="ashlar"}

      - alert: AshlarDataDamaged
        expr: ashlar:problems{code=~"DATA_LOST|DATA_INCONSISTENT|DATA_DAMAGED|STATE_OUTDATED|KEY_LOST"}
        annotations:
          summary: "Data is damaged, lost or outdated{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: &runbook file:///usr/share/doc/ashlar/docs/reference/health.md#{{ $labels.code | toLower }}

      - alert: AshlarDiskFailing
        expr: ashlar:problems{code=~"DISK_MEDIA_ERRORS|DISK_SMART_FAILED|CACHE_FAILING|CACHE_WORN"}
        annotations:
          summary: "A disk is failing{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarSiteDown
        expr: ashlar:problems{code="SITE_DOWN"}
        for: 1m
        annotations:
          summary: "A site is unavailable{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarWitnessDown
        expr: ashlar:problems{code="WITNESS_DOWN"}
        for: 1m
        annotations:
          summary: "The witness is unavailable{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarSiteFailoverAtRisk
        expr: ashlar:problems{code=~"SITE_BEHIND|SITE_NO_FAILOVER|WITNESS_IN_SITE|HOST_MISPLACED"}
        for: 15m
        annotations:
          summary: "The loss of a site could stop I/O{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarSiteLinkSlow
        expr: ashlar:problems{code="SITE_LINK_SLOW"}
        for: 15m
        annotations:
          summary: "A link of a stretched cluster is slow{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarSitesUnequal
        expr: ashlar:problems{code="SITES_UNEQUAL"}
        for: 15m
        annotations:
          summary: "A site is much smaller than the other{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarHostDown
        expr: ashlar:problems{code=~"HOST_DOWN|HOST_CUT_OFF"}
        for: 1m
        annotations:
          summary: "A host is unavailable{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarOsdDown
        expr: ashlar:problems{code=~"OSD_DOWN|OSD_STOPPED|OSD_HUNG|OSD_CUT_OFF|DRIVE_DOWN"}
        for: 1m
        annotations:
          summary: "An OSD is unavailable{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarMetadataNodeDown
        expr: ashlar:problems{code=~"MDS_DOWN|MDS_HUNG|MDS_CUT_OFF"}
        for: 1m
        annotations:
          summary: "A metadata node is unavailable{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarGatewayDown
        expr: ashlar:problems{code=~"GATEWAY_DOWN|GATEWAY_HUNG|GATEWAY_CUT_OFF"}
        for: 1m
        annotations:
          summary: "A gateway is unavailable{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarApiDown
        expr: ashlar:problems{code="API_DOWN"}
        for: 1m
        annotations:
          summary: "An API instance is unavailable{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarApiDegraded
        expr: ashlar:problems{code="API_DEGRADED"}
        for: 5m
        annotations:
          summary: "An API instance lacks a file or a port{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarAgentDown
        expr: ashlar:problems{code="AGENT_DOWN"}
        for: 15m
        annotations:
          summary: "A disk agent is unavailable{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarDaemonDuplicated
        expr: ashlar:problems{code="DAEMON_DUPLICATED"}
        annotations:
          summary: "A daemon runs on a second machine{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarDaemonCrashing
        expr: ashlar:problems{code="DAEMON_CRASHING"}
        annotations:
          summary: "A daemon keeps crashing{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarDaemonStarved
        expr: ashlar:problems{code="DAEMON_STARVED"}
        for: 5m
        annotations:
          summary: "Daemons lack CPU time{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarNetworkPartition
        expr: ashlar:problems{code="NETWORK_PARTITION"}
        for: 1m
        annotations:
          summary: "OSDs cannot reach each other{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarMtuMismatch
        expr: ashlar:problems{code="NETWORK_MTU_MISMATCH"}
        for: 1m
        annotations:
          summary: "A path drops large packets{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarRequestsStuck
        expr: ashlar:problems{code="REQUESTS_STUCK"}
        annotations:
          summary: "Requests of a volume are stuck{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarPoolUnavailable
        expr: ashlar:problems{code=~"PG_UNAVAILABLE|PG_READ_ONLY"}
        for: 1m
        annotations:
          summary: "A pool cannot serve all requests{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarStorageFull
        expr: ashlar:problems{code=~"POOL_FULL|OSD_FULL"}
        annotations:
          summary: "Storage is full{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarStorageNearlyFull
        expr: ashlar:problems{code=~"POOL_NEARLY_FULL|OSD_NEARLY_FULL|HOST_SPACE_LOW|RESERVATION_SHORT"}
        for: 5m
        annotations:
          summary: "Storage is nearly full{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarOsdSlow
        expr: ashlar:problems{code=~"OSD_SLOW|OSD_SLOW_LINK"}
        for: 5m
        annotations:
          summary: "An OSD is slow{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarClockSkew
        expr: ashlar:problems{code="CLOCK_SKEW"}
        for: 5m
        annotations:
          summary: "A clock is wrong{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarCertificateExpiring
        expr: ashlar:problems{code=~"CERTIFICATE_EXPIRING|KEY_CREDENTIAL_EXPIRING"}
        for: 5m
        annotations:
          summary: "A certificate or token is about to expire{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarPoolDegraded
        expr: ashlar:problems{code="PG_DEGRADED"}
        for: 15m
        annotations:
          summary: "A pool has reduced redundancy{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarOperationStalled
        expr: ashlar:problems{code=~"JOB_STALLED|BARRIER_PENDING|MERGE_STALLED|WIPE_WAITING|WIPE_UNVERIFIED|CA_REPLACEMENT_WAITING|UPGRADE_STALLED"}
        for: 15m
        annotations:
          summary: "An operation cannot finish{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarCapacityShortage
        expr: ashlar:problems{code=~"POOL_FILLING|POOL_OVER_COMMITTED"}
        for: 60m
        annotations:
          summary: "A pool will run out of space{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarSetupIncomplete
        expr: ashlar:problems{code=~"POOL_TOO_FEW_DOMAINS|DRIVE_SHARED|NO_OSDS|NO_POOL|OSD_NEVER_STARTED"}
        for: 60m
        annotations:
          summary: "The setup is incomplete{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarMetadataBackupStale
        expr: ashlar:problems{code="METADATA_BACKUP_STALE"}
        for: 60m
        annotations:
          summary: "The metadata has no recent backup"
          runbook_url: *runbook

      - alert: AshlarKeyStoreFailing
        expr: ashlar:problems{code="KEY_STORE_FAILING"}
        for: 1m
        annotations:
          summary: "The master key cannot be used"
          runbook_url: *runbook

      - alert: AshlarSealingKeyFailing
        expr: ashlar:problems{code="SEALING_KEY_FAILING"}
        for: 1m
        annotations:
          summary: "The sealing key cannot be used{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarAttachmentOpen
        expr: ashlar:problems{code="ATTACHMENT_OPEN"}
        for: 60m
        annotations:
          summary: "An attachment is open to every host{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarMasterKeyNotBackedUp
        expr: ashlar:problems{code="KEY_NOT_BACKED_UP"}
        for: 60m
        annotations:
          summary: "The master key has no verified backup"
          runbook_url: *runbook

      - alert: AshlarScrubOverdue
        expr: ashlar:problems{code="SCRUB_OVERDUE"}
        for: 60m
        annotations:
          summary: "Scrubs are overdue in a pool{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarOsdStartingSlowly
        expr: ashlar:problems{code="OSD_STARTING"}
        for: 15m
        annotations:
          summary: "An OSD takes long to start{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarMirrorRpoMissed
        expr: ashlar:problems{code="MIRROR_RPO_MISSED"}
        for: 1m
        annotations:
          summary: "Mirrors with a peer miss their RPO{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarMirrorInterrupted
        expr: ashlar:problems{code=~"MIRROR_PEER_UNREACHABLE|MIRROR_NOT_RUNNING|MIRROR_FAILING"}
        for: 1m
        annotations:
          summary: "Mirroring with a peer is interrupted{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarMirrorConflict
        expr: ashlar:problems{code=~"MIRROR_SPLIT_BRAIN|MIRROR_NO_PRIMARY|MIRROR_DIVERGED|MIRROR_ORPHANED"}
        for: 1m
        annotations:
          summary: "Mirrors with a peer need an operator's decision{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarScheduleFailing
        expr: ashlar:problems{code=~"SCHEDULE_FAILING|SCHEDULE_OVERDUE"}
        for: 15m
        annotations:
          summary: "A schedule fails or is overdue{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarProtectionLost
        expr: ashlar:problems{code=~"PROTECTION_LOST|SCHEDULE_INEFFECTIVE"}
        for: 15m
        annotations:
          summary: "Volumes are not protected as intended{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarAdminUnconfirmed
        expr: ashlar:problems{code="ADMIN_UNCONFIRMED"}
        for: 60m
        annotations:
          summary: "A project's admin has kept power over the cluster{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

      - alert: AshlarNotificationFailing
        expr: ashlar:problems{code="NOTIFICATION_FAILING"}
        for: 15m
        annotations:
          summary: "A notification target fails{{ with $labels.subject }}: {{ . }}{{ end }}"
          runbook_url: *runbook

  # These cover what a health check cannot see.
  - name: ashlar-metrics
    rules:
      - alert: AshlarMetadataUnavailable
        expr: group by (cluster) (up{job="ashlar"}) unless on (cluster) ashlar_health_status
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The metadata service has no leader that Prometheus can reach"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/health.md#mds_no_leader

      - alert: AshlarNoTargets
        expr: absent(up{job="ashlar"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus has discovered no Ashlar daemon"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarnotargets

      # An outage that the health checks report has its own alert.
      - alert: AshlarScrapeFailing
        expr: |
          max by (cluster, instance) (up{job="ashlar"}) == 0
          and on (cluster) ashlar_health_status
          unless on (cluster) ashlar_health_check{code=~".*_(DOWN|STOPPED|HUNG|CUT_OFF|MAINTENANCE)"}
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarscrapefailing

      # The second line excludes pools that were created without redundancy.
      - alert: AshlarNoRedundancyLeft
        expr: |
          max by (cluster, pool) (ashlar_pool_failures_to_spare) == 0
          and on (cluster, pool) ashlar_pgs{state=~"degraded|below_min_size"} > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "One more failure loses data in pool {{ $labels.pool }}"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarnoredundancyleft

      - alert: AshlarDaemonRestarting
        expr: max by (cluster, instance) (changes(process_start_time_seconds{job="ashlar"}[30m])) >= 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has restarted three times in 30 minutes"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlardaemonrestarting

      - alert: AshlarVolumeErrors
        expr: sum by (cluster, volume) (rate(ashlar_volume_errors_total[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Requests to volume {{ $labels.volume }} fail"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarvolumeerrors

      # A volume at its QoS limit is slow on purpose.
      - alert: AshlarVolumeSlow
        expr: |
          histogram_quantile(0.99, sum by (cluster, volume, le) (rate(ashlar_volume_request_duration_seconds_bucket[5m]))) > 1
          unless on (cluster, volume) rate(ashlar_volume_throttled_requests_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 1% of the requests to volume {{ $labels.volume }} take more than a second"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarvolumeslow

      # The lag drops with each delivered point, so a slow link may never miss the RPO for a whole minute.
      - alert: AshlarMirrorRpoUnstable
        expr: resets((max by (cluster, peer) (ashlar_mirror_peer_rpo_missed) > bool 0)[30m:15s]) >= 3
        labels: { severity: warning }
        annotations:
          summary: "Mirrors with peer {{ $labels.peer }} have missed their RPO three times in 30 minutes"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarmirrorrpounstable

      - alert: AshlarConnectionsRefused
        expr: sum by (cluster, instance) (rate(ashlar_osd_connections_refused_total[2m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses connections"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarconnectionsrefused

      - alert: AshlarDataScattered
        expr: max by (cluster, instance) (ashlar_osd_extents_per_mib) > 64
        for: 3d
        labels: { severity: warning }
        annotations:
          summary: "The background rewrite of {{ $labels.instance }} does not keep up"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlardatascattered

      - alert: AshlarApiErrors
        expr: |
          sum by (cluster, instance) (rate(ashlar_api_requests_total{status=~"5.."}[5m]))
          / sum by (cluster, instance) (rate(ashlar_api_requests_total[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 5% of the requests to {{ $labels.instance }} fail"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarapierrors

      - alert: AshlarNotificationsDelayed
        expr: max by (cluster) (ashlar_notifications_delay_seconds) > 600
        labels: { severity: warning }
        annotations:
          summary: "Notifications have waited over ten minutes for RabbitMQ"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarnotificationsdelayed

      - alert: AshlarNotificationsDropped
        expr: max by (cluster) (increase(ashlar_notifications_dropped_total[1h])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Notifications were dropped because their backlog is full"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarnotificationsdropped

      - alert: AshlarQuotaNearlyUsed
        expr: max by (cluster, project, resource) (ashlar_project_usage / (ashlar_project_quota > 0)) > 0.9
        for: 60m
        labels: { severity: info }
        annotations:
          summary: "Project {{ $labels.project }} uses over 90% of its quota of {{ $labels.resource }}"
          runbook_url: file:///usr/share/doc/ashlar/docs/reference/alerts.md#ashlarquotanearlyused

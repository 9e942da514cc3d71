//! For each health check, the test that makes its fault and follows its advice, or the reason why none does.

use ashlar_health::Code::{self, *};
use std::path::Path;

/// A file, a test in it, and the codes whose advice the test follows. It runs a command as it is printed, and does the
/// equivalent of advice that needs hands, such as repairing a cable.
const FOLLOWED: &[(&str, &str, &[Code])] = &[
    ("health_faults.rs", "a_killed_a_stopped_and_a_suspended_osd_are_told_apart", &[OsdDown, OsdHung, OsdStopped]),
    ("health_faults.rs", "a_gateway_that_runs_with_a_wrong_clock_is_not_called_dead", &[GatewayCutOff]),
    (
        "health_faults.rs",
        "a_suspended_gateway_a_killed_gateway_and_a_killed_api_instance_are_named",
        &[GatewayHung, GatewayDown, ApiDown],
    ),
    ("health_faults.rs", "a_stuck_request_is_named_with_its_volume_and_gateway", &[RequestsStuck]),
    ("health_faults.rs", "a_hung_metadata_service_is_named", &[MdsNoLeader]),
    (
        "health_faults.rs",
        "a_rotten_disk_is_named_although_it_was_repaired_and_everything_restarted",
        &[DiskMediaErrors],
    ),
    ("health_faults.rs", "a_pool_that_grows_every_day_is_named_before_it_is_full", &[PoolFilling]),
    ("health_faults.rs", "a_wrong_clock_and_an_old_metadata_backup_are_named", &[ClockSkew, MetadataBackupStale]),
    ("health_faults.rs", "overdue_scrubs_are_named_and_catch_up_when_their_window_opens", &[ScrubOverdue]),
    ("health_faults.rs", "a_certificate_near_its_end_is_named", &[CertificateExpiring]),
    (
        "health_faults.rs",
        "each_fault_of_a_host_or_the_network_is_one_problem",
        &[HostDown, HostCutOff, OsdCutOff, MdsCutOff, MdsDown, MdsHung, NetworkPartition],
    ),
    ("health_faults.rs", "a_path_that_drops_jumbo_frames_is_avoided_and_named", &[NetworkMtuMismatch]),
    (
        "health_faults/repairs.rs",
        "the_osd_with_all_writes_is_named_and_serves_when_the_last_one_is_lost",
        &[PgUnavailable],
    ),
    ("health_faults/repairs.rs", "a_lower_min_size_brings_the_writes_back", &[PgReadOnly]),
    (
        "health_faults/repairs.rs",
        "a_maintenance_ends_and_a_lost_osd_is_rebuilt_and_removed",
        &[HostMaintenance, PgDegraded],
    ),
    (
        "health_faults/repairs.rs",
        "another_osd_makes_room_in_a_pool_that_is_nearly_full_and_then_full",
        &[OsdNearlyFull, PoolNearlyFull, OsdFull, PoolFull],
    ),
    (
        "health_faults/repairs.rs",
        "a_new_cluster_is_completed_and_its_mistakes_are_undone",
        &[NoOsds, NoPool, DriveShared, OsdNeverStarted],
    ),
    (
        "health_faults/repairs.rs",
        "drives_that_predict_their_failure_are_drained",
        &[DiskSmartFailed, CacheWorn, CacheFailing],
    ),
    (
        "health_faults/repairs.rs",
        "a_key_is_backed_up_and_a_schedule_resumes_after_the_clock_was_ahead",
        &[KeyNotBackedUp, ScheduleOverdue],
    ),
    (
        "health_faults/repairs.rs",
        "a_mirror_gets_a_primary_ends_a_split_brain_and_outlives_its_source",
        &[MirrorNoPrimary, MirrorSplitBrain, MirrorOrphaned],
    ),
    (
        "admin_api/users.rs",
        "admins_of_projects_keep_their_power_at_level_8_until_the_operator_decides",
        &[AdminUnconfirmed],
    ),
    ("api.rs", "a_missing_password_file_stops_only_the_notifications", &[ApiDegraded]),
    ("encryption/master_key.rs", "a_backup_right_after_a_creation_has_the_key_or_fails_its_check", &[KeyLost]),
    ("encryption/master_key.rs", "a_rotation_saves_the_keys_in_memory_when_the_master_key_is_lost", &[KeyStoreFailing]),
    ("erasure.rs", "an_outdated_member_saves_all_but_what_it_missed_when_a_second_disk_is_lost", &[DataLost]),
    ("flash.rs", "the_osds_of_a_lost_ssd_are_rebuilt_under_a_writer", &[DriveDown]),
    ("full_host.rs", "volumes_that_fill_the_host_get_enospc_and_deleting_one_makes_room", &[HostSpaceLow]),
    ("hosts/ca.rs", "hosts_are_waited_for_and_kills_in_every_phase_lose_nothing", &[CaReplacementWaiting]),
    (
        "hosts/sites.rs",
        "two_hosts_survive_the_loss_of_either_or_of_the_link_or_the_witness",
        &[SiteDown, SiteBehind, WitnessDown],
    ),
    (
        "hosts/sites/existing.rs",
        "three_voters_are_stretched_in_two_commands_and_each_weakness_is_reported",
        &[SiteNoFailover, SiteLinkSlow, SitesUnequal, AgentDown],
    ),
    (
        "hosts/sites/existing.rs",
        "a_pool_is_stretched_only_if_it_fits_and_a_replaced_host_stays_its_site",
        &[HostMisplaced],
    ),
    (
        "hosts/sites/sealing.rs",
        "volumes_open_after_the_sealing_key_is_lost_and_targets_stay_closed_until_it_is_found",
        &[SealingKeyFailing],
    ),
    ("iscsi/defaults.rs", "what_was_open_at_level_7_stays_until_the_advice_of_health_closes_it", &[AttachmentOpen]),
    ("jobs.rs", "a_flatten_that_finds_no_room_waits_for_it", &[JobStalled]),
    (
        "mirror_health.rs",
        "an_rpo_is_missed_while_the_peer_is_down_and_met_again_afterwards",
        &[MirrorNotRunning, MirrorPeerUnreachable, MirrorRpoMissed],
    ),
    ("mirrors/full_pools.rs", "a_point_that_does_not_fit_frees_its_space_and_is_replaced", &[MirrorFailing]),
    ("mirrors/roles.rs", "a_primary_keeps_its_unsent_writes_when_old_metadata_is_restored", &[MirrorDiverged]),
    ("notifications.rs", "a_problem_and_its_all_clear_arrive_and_a_failing_target_is_reported", &[NotificationFailing]),
    ("placement.rs", "what_would_move_and_why_is_told_by_the_code_that_decides", &[PoolTooFewDomains]),
    ("provision.rs", "a_pool_promises_no_more_than_it_is_allowed_to", &[PoolOverCommitted]),
    ("rollbacks.rs", "old_disks_are_refused_until_the_current_ones_are_back", &[StateOutdated]),
    (
        "schedules.rs",
        "protection_follows_a_restore_and_reports_backups_that_vanish",
        &[ScheduleIneffective, ProtectionLost],
    ),
    ("schedules.rs", "a_lower_retention_makes_room_in_a_full_directory_of_metadata_backups", &[ScheduleFailing]),
    ("scrub.rs", "damage_that_no_copy_can_mend_fails_the_scrub_and_shows_in_status", &[DataDamaged]),
    ("snapshots.rs", "a_snapshot_that_cannot_be_finished_says_what_it_waits_for", &[BarrierPending]),
    (
        "wipes.rs",
        "an_osd_that_was_away_wipes_when_it_is_back_and_one_that_dies_in_the_middle_begins_anew",
        &[WipeWaiting],
    ),
];

const NOT_FOLLOWED: &[(Code, &str)] = &[
    (OsdStarting, "the advice is to wait"),
    (DaemonCrashing, "the advice is to read the log, and the warning ends only after 15 minutes"),
    (DaemonStarved, "the advice is to look for the load, and this fault would starve the other tests too"),
    (DaemonDuplicated, "the advice is to power off a machine, and no process test clones a running host"),
    (WitnessInSite, "the advice is to move a machine; hosts/sites/existing.rs only raises the warning"),
    (OsdSlow, "no process test has a slow disk; its `osd drain` is that of DISK_SMART_FAILED"),
    (OsdSlowLink, "the advice is to inspect a link, and no process test slows the link of one OSD"),
    (KeyCredentialExpiring, "the repair is done at the key server, and no process test has an expiring credential"),
    (DataInconsistent, "it needs copies that differ and pass their checksums, which no command makes"),
    (WipeUnverified, "it needs a disk that drops writes, and the advice is to destroy that disk"),
    (ReservationShort, "commands refuse a reservation that does not fit, so no process test makes the fault"),
    (UpgradeStalled, "it needs hosts with systemd; tests/installation/upgrade_hosts.py follows its advice"),
    (MergeStalled, "it is reported only after 15 minutes without progress"),
];

#[test]
fn the_advice_of_each_check_is_followed_by_a_test_or_has_a_reason_why_not() {
    let followed = FOLLOWED.iter().flat_map(|(.., codes)| codes.iter().copied());
    let listed: Vec<Code> = followed.chain(NOT_FOLLOWED.iter().map(|(code, _)| *code)).collect();
    for code in Code::ALL {
        assert_eq!(listed.iter().filter(|it| *it == code).count(), 1, "{code} needs one entry in {}", file!());
    }
    for (file, test, codes) in FOLLOWED {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/process").join(file);
        let source = std::fs::read_to_string(path).expect(file);
        assert!(source.contains(&format!("#[test]\nfn {test}(")), "{file} has no test {test}");
        for code in *codes {
            assert!(source.contains(&format!("\"{code}\"")), "{file} does not look for {code}");
        }
    }
}

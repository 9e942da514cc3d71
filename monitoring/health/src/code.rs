//! The stable codes of the health checks. docs/reference/health.md has a runbook entry for each.

use serde::{Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// Lists each code once, so that the enum, its names and [`Code::ALL`] cannot drift apart.
macro_rules! codes {
    ($($variant:ident = $name:literal,)*) => {
        /// Identifies a check. Problems of equal severity are listed in this order, likely causes first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $($variant,)*
        }

        impl Code {
            pub const ALL: &'static [Code] = &[$(Code::$variant,)*];

            /// The name that mutes, metrics and alert rules use. It never changes.
            pub fn name(self) -> &'static str {
                match self {
                    $(Code::$variant => $name,)*
                }
            }
        }
    };
}

/// The URL of a check's runbook entry in the manual at `manual`, which ends with a slash.
pub fn runbook_url(manual: &str, code: &str) -> String {
    format!("{manual}reference/health.html#{}", code.to_ascii_lowercase())
}

codes! {
    StateOutdated = "STATE_OUTDATED",
    MdsNoLeader = "MDS_NO_LEADER",
    DataLost = "DATA_LOST",
    DataInconsistent = "DATA_INCONSISTENT",
    DataDamaged = "DATA_DAMAGED",
    KeyLost = "KEY_LOST",
    SiteDown = "SITE_DOWN",
    HostDown = "HOST_DOWN",
    HostCutOff = "HOST_CUT_OFF",
    HostMaintenance = "HOST_MAINTENANCE",
    DriveDown = "DRIVE_DOWN",
    OsdHung = "OSD_HUNG",
    OsdCutOff = "OSD_CUT_OFF",
    OsdDown = "OSD_DOWN",
    OsdStopped = "OSD_STOPPED",
    OsdStarting = "OSD_STARTING",
    WitnessDown = "WITNESS_DOWN",
    MdsHung = "MDS_HUNG",
    MdsCutOff = "MDS_CUT_OFF",
    MdsDown = "MDS_DOWN",
    GatewayHung = "GATEWAY_HUNG",
    GatewayCutOff = "GATEWAY_CUT_OFF",
    GatewayDown = "GATEWAY_DOWN",
    ApiDown = "API_DOWN",
    ApiDegraded = "API_DEGRADED",
    AgentDown = "AGENT_DOWN",
    NetworkMtuMismatch = "NETWORK_MTU_MISMATCH",
    DaemonDuplicated = "DAEMON_DUPLICATED",
    DaemonCrashing = "DAEMON_CRASHING",
    DaemonStarved = "DAEMON_STARVED",
    NetworkPartition = "NETWORK_PARTITION",
    DiskSmartFailed = "DISK_SMART_FAILED",
    DiskMediaErrors = "DISK_MEDIA_ERRORS",
    CacheFailing = "CACHE_FAILING",
    CacheWorn = "CACHE_WORN",
    HostSpaceLow = "HOST_SPACE_LOW",
    PoolFull = "POOL_FULL",
    OsdFull = "OSD_FULL",
    PoolNearlyFull = "POOL_NEARLY_FULL",
    OsdNearlyFull = "OSD_NEARLY_FULL",
    ClockSkew = "CLOCK_SKEW",
    CertificateExpiring = "CERTIFICATE_EXPIRING",
    KeyStoreFailing = "KEY_STORE_FAILING",
    KeyCredentialExpiring = "KEY_CREDENTIAL_EXPIRING",
    SealingKeyFailing = "SEALING_KEY_FAILING",
    CaReplacementWaiting = "CA_REPLACEMENT_WAITING",
    AttachmentOpen = "ATTACHMENT_OPEN",
    NoOsds = "NO_OSDS",
    NoPool = "NO_POOL",
    PoolTooFewDomains = "POOL_TOO_FEW_DOMAINS",
    SiteNoFailover = "SITE_NO_FAILOVER",
    WitnessInSite = "WITNESS_IN_SITE",
    HostMisplaced = "HOST_MISPLACED",
    SitesUnequal = "SITES_UNEQUAL",
    SiteLinkSlow = "SITE_LINK_SLOW",
    DriveShared = "DRIVE_SHARED",
    OsdSlow = "OSD_SLOW",
    OsdSlowLink = "OSD_SLOW_LINK",
    OsdNeverStarted = "OSD_NEVER_STARTED",
    PgUnavailable = "PG_UNAVAILABLE",
    PgReadOnly = "PG_READ_ONLY",
    RequestsStuck = "REQUESTS_STUCK",
    SiteBehind = "SITE_BEHIND",
    PgDegraded = "PG_DEGRADED",
    MirrorSplitBrain = "MIRROR_SPLIT_BRAIN",
    MirrorNoPrimary = "MIRROR_NO_PRIMARY",
    MirrorNotRunning = "MIRROR_NOT_RUNNING",
    MirrorPeerUnreachable = "MIRROR_PEER_UNREACHABLE",
    MirrorDiverged = "MIRROR_DIVERGED",
    MirrorOrphaned = "MIRROR_ORPHANED",
    MirrorFailing = "MIRROR_FAILING",
    MirrorRpoMissed = "MIRROR_RPO_MISSED",
    ScheduleIneffective = "SCHEDULE_INEFFECTIVE",
    ScheduleFailing = "SCHEDULE_FAILING",
    ScheduleOverdue = "SCHEDULE_OVERDUE",
    ProtectionLost = "PROTECTION_LOST",
    NotificationFailing = "NOTIFICATION_FAILING",
    AdminUnconfirmed = "ADMIN_UNCONFIRMED",
    ReservationShort = "RESERVATION_SHORT",
    PoolFilling = "POOL_FILLING",
    PoolOverCommitted = "POOL_OVER_COMMITTED",
    WipeUnverified = "WIPE_UNVERIFIED",
    WipeWaiting = "WIPE_WAITING",
    UpgradeStalled = "UPGRADE_STALLED",
    JobStalled = "JOB_STALLED",
    BarrierPending = "BARRIER_PENDING",
    MergeStalled = "MERGE_STALLED",
    KeyNotBackedUp = "KEY_NOT_BACKED_UP",
    MetadataBackupStale = "METADATA_BACKUP_STALE",
    ScrubOverdue = "SCRUB_OVERDUE",
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a health code; `ashlar health` shows the code of each problem, such as OSD_DOWN")]
pub struct UnknownCode(String);

impl FromStr for Code {
    type Err = UnknownCode;

    fn from_str(text: &str) -> Result<Code, UnknownCode> {
        let found = Code::ALL.iter().find(|code| code.name().eq_ignore_ascii_case(text));
        found.copied().ok_or_else(|| UnknownCode(text.to_owned()))
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

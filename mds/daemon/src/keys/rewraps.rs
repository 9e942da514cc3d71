//! Orders metadata backups and rotations for `key destroy`, which needs a backup from after the last rewrap. A backup is
//! not recorded if keys were rewrapped while it was taken, because the leader would take a later reading for it.
//!
//! The rest is for level 6, whose state does not record what a backup needs. The numbers of the audit trail then say
//! which came last. Rewraps are not in the trail, so one that follows a backup within one rotation is dated so that
//! [`Rewraps::may_follow`] holds, whatever the clock says.

use ashlar_mds_core::state::AuditChange;
use ashlar_types::audit::AuditEntry;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::encryption::KeyStatus;

/// At most what one reply holds.
const PAGE_ENTRIES: u64 = 1000;
/// A backup can be dated this much before a rotation that it follows.
const STAMP_LAG_SECONDS: u64 = 3;

/// Changes with every rewrap. The time alone would miss those within the same second.
#[derive(Debug, PartialEq, Eq)]
pub struct Rewraps {
    last_at: Option<u64>,
    keys_left: u64,
}

impl From<KeyStatus> for Rewraps {
    fn from(status: KeyStatus) -> Rewraps {
        let keys_left = status.versions.iter().rev().skip(1).map(|(_, keys)| keys).sum();
        Rewraps { last_at: status.rewrapped_at, keys_left }
    }
}

impl Rewraps {
    /// Whether a backup was recorded after the newest version was created. `None` if the trail has neither any more.
    pub async fn is_backup_after_rotation<E, F: Future<Output = Result<ControlReply, E>>>(
        ask: impl Fn(ControlRequest) -> F,
    ) -> Result<Option<bool>, E> {
        // The first page is empty, and tells where the trail ends.
        let mut after = u64::MAX;
        loop {
            let reply = ask(ControlRequest::AuditList { after }).await?;
            let ControlReply::Audit(page) = reply else { return Ok(None) };
            // The later of the two may have been dropped in a gap, so nothing before one counts.
            let unbroken = page.entries.chunk_by(|one, next| one.number + 1 == next.number).last().unwrap_or_default();
            let found = is_backup_last(unbroken);
            if found.is_some() || after == 0 || unbroken.first().is_some_and(|first| first.number - 1 > after) {
                return Ok(found);
            }
            after = after.min(page.newest).saturating_sub(PAGE_ENTRIES);
        }
    }

    /// Whether the last rewrap may follow a backup that was recorded after the newest version was created.
    pub fn may_follow(backup_at: u64, created_at: u64, rewrapped_at: u64) -> bool {
        backup_at == rewrapped_at || (created_at.saturating_sub(STAMP_LAG_SECONDS)..rewrapped_at).contains(&backup_at)
    }
}

/// The date of a rewrap. `backup_at` is that of the last backup, if it is from this rotation.
pub(super) fn date(now: u64, created_at: u64, backup_at: Option<u64>) -> u64 {
    backup_at.filter(|at| !Rewraps::may_follow(*at, created_at, now)).unwrap_or(now)
}

fn is_backup_last(entries: &[AuditEntry]) -> Option<bool> {
    entries.iter().rev().filter(|entry| !entry.refused).find_map(|entry| {
        match serde_json::from_str::<AuditChange>(&entry.what).ok()?.action.as_str() {
            "MdsBackupDone" => Some(true),
            "MasterKeyRotate" => Some(false),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::audit::AuditPage;
    use ashlar_types::encryption::{KeyStore, MasterKey, MasterKeyState};

    fn rewraps(at: u64, keys_by_version: &[u64]) -> Rewraps {
        let (store, name, state) = (KeyStore::File, String::new(), MasterKeyState::Live);
        let master = MasterKey { version: 0, store, name, probe: Vec::new(), created_at: 0, is_backed_up: true, state };
        let versions =
            (1..).zip(keys_by_version).map(|(version, keys)| (MasterKey { version, ..master.clone() }, *keys));
        KeyStatus { versions: versions.collect(), rewrapped_at: Some(at), ..KeyStatus::default() }.into()
    }

    /// In a trail with these actions, and then several pages of others.
    async fn order(actions: &[&str]) -> Option<bool> {
        let mut trail: Vec<AuditEntry> = Vec::new();
        for action in actions.iter().copied().chain(std::iter::repeat_n("Attach", 2500)) {
            let what = serde_json::json!({"action": action, "args": {}}).to_string();
            let entry = AuditEntry::after(trail.last(), 0, String::new(), what, false);
            trail.push(entry);
        }
        let found = Rewraps::is_backup_after_rotation(|request| {
            let ControlRequest::AuditList { after } = request else { panic!("only the trail is read") };
            let entries = trail.iter().filter(|entry| entry.number > after).take(1000).cloned().collect();
            std::future::ready(Ok::<_, ()>(ControlReply::Audit(AuditPage { entries, newest: trail.len() as u64 })))
        });
        found.await.unwrap()
    }

    #[tokio::test]
    async fn the_trail_orders_backups_and_rotations() {
        assert_eq!(order(&["MdsBackupDone", "MasterKeyRotate"]).await, Some(false));
        assert_eq!(order(&["MasterKeyRotate", "MdsBackupDone"]).await, Some(true));
        assert_eq!(order(&[]).await, None);
    }

    #[test]
    fn a_rewrap_follows_a_backup_from_its_rotation_whatever_the_clock_says() {
        assert_eq!([None, Some(150)].map(|backup_at| date(200, 100, backup_at)), [200, 200]);
        for (now, backup_at) in [(200, 50), (200, 150), (200, 200), (200, 7400), (20, 150), (20, 10)] {
            assert!(Rewraps::may_follow(backup_at, 100, date(now, 100, Some(backup_at))), "{now} {backup_at}");
        }
    }

    #[test]
    fn a_rotation_or_its_end_overtakes_a_backup_but_a_new_volume_does_not() {
        assert_ne!(rewraps(1, &[0, 5]), rewraps(9, &[0, 0, 5]));
        assert_ne!(rewraps(1, &[2, 3]), rewraps(1, &[0, 5]));
        assert_eq!(rewraps(1, &[0, 5]), rewraps(1, &[0, 6]));
    }
}

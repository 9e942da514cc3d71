//! The keys of encrypted volumes: stores that fail, keys that are lost, and key files without a backup.

use crate::text::name_some;
use crate::{Code, Problem};
use ashlar_types::encryption::{KeyStatus, KeyStore, KeyTrouble, MasterKeyState};
use std::collections::BTreeMap;

const STATUS: &str = "ashlar key status";
/// The seconds that an operator gets to back up a new version, so that a rotation raises no alert.
const BACKUP_GRACE: u64 = 60 * 60;

/// `now` is in seconds since 1970.
pub(super) fn check(status: &KeyStatus, now: u64) -> Vec<Problem> {
    let mut by_version: BTreeMap<u32, Vec<&KeyTrouble>> = BTreeMap::new();
    for trouble in &status.troubles {
        by_version.entry(trouble.version).or_default().push(trouble);
    }
    let failing = by_version.into_iter().map(|(version, troubles)| failing(status, version, &troubles));
    failing.chain(lost(status)).chain(not_backed_up(status, now)).collect()
}

/// The leader's trouble comes first.
fn failing(status: &KeyStatus, version: u32, troubles: &[&KeyTrouble]) -> Problem {
    let nodes = name_some(troubles.iter().map(|trouble| &trouble.node));
    let problem = Problem::new(Code::KeyStoreFailing, version, format!("{nodes}: {}", troubles[0].cause));
    let is_destroyed =
        status.versions.iter().any(|(master, _)| master.version == version && master.state != MasterKeyState::Live);
    let problem = match (is_destroyed, troubles[0].is_leader) {
        (true, _) => problem.means("the erasure of deleted volumes stays pending"),
        (false, true) => problem.error().means(
            "encrypted volumes cannot be newly attached, backed up or moved; those that are attached work only \
             while their keys are in memory",
        ),
        (false, false) => problem.means("encrypted volumes cannot be newly attached if such a node becomes the leader"),
    };
    // Overwriting the file would destroy the versions that are newer than its backup.
    let repair = "bring the key store back, or add the missing lines to the key file from its backup";
    if is_destroyed {
        return problem.advice("resolve what the message names; the leader then finishes by itself").command(STATUS);
    }
    if !troubles[0].is_leader {
        return problem.advice(repair).command(STATUS);
    }
    let is_newest = status.versions.last().is_none_or(|(master, _)| master.version == version);
    let rescue = if is_newest {
        "run `ashlar key rotate`, or `ashlar key rotate --file` if its server is gone, to save the keys in memory"
    } else {
        "the leader saves the keys in its memory; if it was restarted, let a node lead that was not"
    };
    let warning = "do not restart metadata nodes or gateways, whose memory may hold the last copies of volume keys";
    problem.advice(format!("{warning}; {repair}. If the master key is lost for good, {rescue}")).command(STATUS)
}

fn lost(status: &KeyStatus) -> Option<Problem> {
    (!status.lost.is_empty()).then(|| {
        Problem::new(
            Code::KeyLost,
            "",
            format!("the restored metadata has no key for {}", name_some(status.lost.iter())),
        )
        .error()
        .means("the data of these volumes cannot be decrypted")
        .advice("restore a newer metadata backup, or delete the volumes and restore them from their backups")
        .command(STATUS)
    })
}

fn not_backed_up(status: &KeyStatus, now: u64) -> Option<Problem> {
    let in_use = status.versions.iter().filter(|(master, keys)| *keys > 0 && master.store == KeyStore::File);
    let (master, _) =
        in_use.rev().find(|(master, _)| !master.is_backed_up && now.abs_diff(master.created_at) >= BACKUP_GRACE)?;
    let file = status.file.as_ref().map_or_else(|| "credentials/master-keys".to_owned(), |it| it.display().to_string());
    let what = format!("version {} of the master key has no verified backup", master.version);
    let problem = Problem::new(Code::KeyNotBackedUp, "", what)
        .means("if the metadata hosts are lost, so are all encrypted volumes, even with a metadata backup")
        .advice(format!(
            "copy {file} from a metadata host to a safe place outside the cluster, and run `ashlar key check COPY`"
        ));
    Some(problem.command(STATUS))
}

//! `ashlar protection`: the newest copies of each volume, and the volumes that have none or have lost theirs.

use crate::args::{ProtectionAction, ProtectionArgs, StandingArg};
use crate::commands::snapshot::lock;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use crate::style;
use ashlar_health::text::name_some;
use ashlar_schedule::Service;
use ashlar_schedule_core::protection;
use ashlar_schedule_types::protection::{Coverage, Standing};
use ashlar_trust::unix_now;
use ashlar_types::{Name, rounded_duration};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

const STANDINGS: [(StandingArg, Standing); 4] = [
    (StandingArg::Lost, Standing::Lost),
    (StandingArg::None, Standing::None),
    (StandingArg::Manual, Standing::Manual),
    (StandingArg::Protected, Standing::Protected),
];

pub async fn run(control: &Control, args: ProtectionArgs) -> Result<Output, CliError> {
    let service = &Service(control.client().clone());
    match args.action {
        None => list(service, &existing(control, args.volumes).await?, &args.state).await,
        Some(_) if !args.volumes.is_empty() || !args.state.is_empty() => {
            Err(CliError::Usage { what: "--volumes and --state apply only to the list".to_owned() })
        }
        Some(ProtectionAction::Accept { volumes, all }) => {
            let names = existing(control, volumes).await?;
            let accepted = protection::accept(service, (!all).then_some(&names), unix_now()).await?;
            let text = match accepted.is_empty() {
                true => "there is no loss to accept".to_owned(),
                false => format!("accepted the losses of {}", name_some(accepted.iter())),
            };
            Ok(Output::new(text, AcceptedJson { accepted }))
        }
    }
}

async fn existing(control: &Control, names: Vec<Name>) -> Result<BTreeSet<Name>, CliError> {
    for name in &names {
        control.volume(name.clone()).await?;
    }
    Ok(names.into_iter().collect())
}

async fn list(service: &Service, names: &BTreeSet<Name>, states: &[StandingArg]) -> Result<Output, CliError> {
    let now = unix_now();
    let assessment = protection::list(service, now).await?;
    let mut volumes: Vec<Coverage> = assessment.volumes.into_iter().map(|volume| volume.coverage).collect();
    volumes.retain(|volume| {
        let has_state = states.iter().any(|state| STANDINGS.contains(&(*state, volume.state)));
        (names.is_empty() || names.contains(&volume.name)) && (states.is_empty() || has_state)
    });
    let counts = STANDINGS.map(|(_, state)| (state.word(), volumes.iter().filter(|it| it.state == state).count()));

    let mut head = vec!["VOLUME", "STATE", "SNAPSHOT", "BACKUP", "VERIFIED BACKUP", "MIRROR POINT", "COVERED BY"];
    let has_locks = volumes.iter().any(|volume| volume.snapshot_lock.or(volume.backup_lock).is_some());
    head.extend(has_locks.then_some("LOCKED"));
    let mut table = Table::new(&head);
    let mut lines = Vec::new();
    for volume in &volumes {
        let word = volume.state.word();
        let state = if volume.state == Standing::Lost { style::bad(word) } else { word.to_owned() };
        let ages =
            [volume.snapshot_at, volume.backup_at, volume.verified_backup_at, volume.mirror_point_at].map(|at| {
                at.map_or_else(|| "-".to_owned(), |at| format!("{} ago", rounded_duration(now.saturating_sub(at))))
            });
        let mut covers: Vec<String> = volume.schedules.iter().map(Name::to_string).collect();
        covers.extend(volume.mirror_peer.iter().map(|peer| format!("mirror with {peer}")));
        let covers = if covers.is_empty() { "-".to_owned() } else { covers.join(", ") };
        table.row(
            [volume.name.to_string(), state]
                .into_iter()
                .chain(ages)
                .chain([covers])
                .chain(has_locks.then(|| locked(volume))),
        );
        lines.extend(volume.source.iter().map(|source| {
            format!(
                "volume {} is not yet protected by the cluster's redundancy: it is still being imported from {source}",
                volume.name
            )
        }));
        lines.extend(volume.losses.iter().map(|loss| format!("volume {}: {loss}", volume.name)));
    }
    let ineffective = assessment.summary.ineffective.into_iter();
    let ineffective: BTreeMap<Name, String> =
        ineffective.map(|(name, flaw)| (name, format!("{}: {}", flaw.subject, flaw.reason))).collect();
    lines.extend(ineffective.iter().map(|(name, flaw)| format!("schedule {name} is ineffective for {flaw}")));
    lines.push(counts.map(|(word, count)| format!("{word}: {count}")).join(", "));
    let text = format!("{}\n\n{}", table.render().trim_end(), lines.join("\n"));
    Ok(Output::new(text, ListJson { volumes, counts: counts.into(), ineffective_schedules: ineffective }))
}

/// Names the lock that ends last.
fn locked(volume: &Coverage) -> String {
    let locks = [("snapshot", volume.snapshot_lock), ("backup", volume.backup_lock)];
    let last = locks.into_iter().filter_map(|(copy, lock)| Some((copy, lock?))).max_by_key(|(_, lock)| lock.until);
    last.map_or_else(|| "-".to_owned(), |(copy, lock)| format!("{copy} {}", lock::describe(lock)))
}

#[derive(Serialize)]
struct ListJson {
    volumes: Vec<Coverage>,
    /// The listed volumes by state.
    counts: BTreeMap<&'static str, usize>,
    ineffective_schedules: BTreeMap<Name, String>,
}

#[derive(Serialize)]
struct AcceptedJson {
    accepted: Vec<Name>,
}

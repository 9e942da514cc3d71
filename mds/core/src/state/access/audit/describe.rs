//! Turns commands into the `what` of audit entries: JSON with an action and its arguments (docs/guide/audit.md).

use crate::state::Command;
use ashlar_types::control::ControlRequest as R;
use ashlar_types::encryption::EncryptionRequest as E;
use ashlar_types::mirror::{MirrorAction, WORKER_PREFIX};
use ashlar_types::records::{Condition, RecordsChange, TASK_PREFIX};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

const WHAT_BYTES_MAX: usize = 2048;

/// What an audit entry records. Its `what` is this structure as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuditChange {
    pub action: String,
    pub args: Map<String, Value>,
    /// Whether lists or strings in the arguments were shortened.
    #[serde(default, skip_serializing_if = "ashlar_types::tagged::is_default")]
    pub truncated: bool,
}

impl AuditChange {
    fn named(action: &str) -> AuditChange {
        AuditChange { action: action.to_owned(), args: Map::new(), truncated: false }
    }

    /// Uses the names under which the log stores the variant and its fields, which never change.
    fn of(variant: &impl Serialize) -> AuditChange {
        let (action, fields) = match to_value(variant) {
            Value::Object(tagged) => tagged.into_iter().next().unwrap_or_default(),
            unit => return AuditChange::named(unit.as_str().unwrap_or_default()),
        };
        match fields {
            Value::Object(args) => AuditChange { action, args, truncated: false },
            value => AuditChange::named(&action).with("value", value),
        }
    }

    fn with(mut self, key: &str, value: impl Serialize) -> AuditChange {
        self.args.insert(key.to_owned(), to_value(&value));
        self
    }

    /// Shortens lists and strings until the text fits, so that it stays valid JSON.
    fn into_text(mut self) -> String {
        let mut items_max = 256;
        loop {
            let text = serde_json::to_string(&self).expect("JSON values always encode");
            if text.len() <= WHAT_BYTES_MAX || items_max == 0 {
                return text;
            }
            items_max /= 2;
            self.args.values_mut().for_each(|value| shorten(value, items_max));
            self.truncated = true;
        }
    }
}

fn to_value(value: &impl Serialize) -> Value {
    // A command that JSON cannot express must not stop the leader.
    serde_json::to_value(value).unwrap_or_else(|error| error.to_string().into())
}

fn shorten(value: &mut Value, items_max: usize) {
    match value {
        // A name has up to 255 characters, and stays whole for as long as lists can shrink instead.
        Value::String(text) => *text = text.chars().take(if items_max == 0 { 32 } else { 255 }).collect(),
        Value::Array(items) => {
            items.truncate(items_max);
            items.iter_mut().for_each(|item| shorten(item, items_max));
        }
        Value::Object(fields) => fields.values_mut().for_each(|field| shorten(field, items_max)),
        _ => {}
    }
}

pub(in crate::state) fn restore_text(backup_revision: u64, losses: usize) -> String {
    AuditChange::named("MdsRestore").with("backup_revision", backup_revision).with("losses", losses).into_text()
}

/// A mirror's notes contain tenants' data, so their values stay out of the trail like those of records.
fn describe_request(request: &R) -> AuditChange {
    let mut change = match request {
        R::MirrorChange(change) => change.clone(),
        R::Encrypt(request) => return AuditChange::of(request).with("encrypt", true),
        R::SnapshotLock { snapshots, rule, .. } => {
            let snapshots = Vec::from_iter(snapshots.iter().map(ToString::to_string));
            let change = AuditChange::named("SnapshotLock").with("snapshots", snapshots);
            return change.with("mode", rule.mode).with("seconds", rule.seconds);
        }
        // The name of a backup's export is a secret.
        R::SourceImport(import) => {
            let change = AuditChange::named("SourceImport").with("name", &import.name).with("pool", &import.pool);
            return change.with("source", import.source.describe()).with("encrypt", import.encrypt);
        }
        R::SourceSet { name, source, accept_change } => {
            let change = AuditChange::named("SourceSet").with("name", name).with("source", source.describe());
            return change.with("accept_change", accept_change);
        }
        R::Encryption(request) => {
            return match &**request {
                E::MasterKeyAdd(master) => {
                    AuditChange::named("MasterKeyRotate").with("version", master.version).with("store", &master.store)
                }
                other => AuditChange::of(other),
            };
        }
        _ => return AuditChange::of(request),
    };
    match &mut change.action {
        MirrorAction::Note { value: Some(value), .. } => value.clear(),
        MirrorAction::Enable { settings, .. } | MirrorAction::Adopt { settings, .. } => {
            settings.notes.values_mut().for_each(String::clear)
        }
        _ => {}
    }
    AuditChange::of(&R::MirrorChange(change))
}

/// Whether the change only rewrites the record of a task whose start the trail has.
fn is_task_progress(change: &RecordsChange) -> bool {
    let ([Condition::At { key, revision }], [(put, _)]) = (&change.conditions[..], &change.put[..]) else {
        return false;
    };
    let is_rewrite = key == put && revision.0 > 0 && change.command.is_none() && change.delete.is_empty();
    is_rewrite && key.as_str().starts_with(TASK_PREFIX)
}

impl Command {
    /// With its entry for the trail, unless it only tells how far work has come that the trail knows of.
    pub fn audited(self, at: u64, by: &str) -> Command {
        let Some(change) = self.describe() else { return self };
        Command::Audited { at, by: by.to_owned(), what: change.into_text(), command: Box::new(self) }
    }

    /// Auditors read this: a command that carries a secret needs an arm of its own.
    fn describe(&self) -> Option<AuditChange> {
        Some(match self {
            Command::Request(
                R::BarrierPassed { .. } | R::MergeDone { .. } | R::JobProgress { .. } | R::ScrubDone { .. },
            ) => return None,
            Command::Request(R::MirrorContact { .. } | R::Passed(_) | R::ScrubProgress { .. }) => return None,
            // Repeated for as long as a PG has no primary.
            Command::Request(R::CopyOffer(_)) => return None,
            Command::Request(R::Encryption(request)) if matches!(**request, E::KeysStore { .. }) => return None,
            Command::Request(R::MirrorChange(change)) if change.action.is_routine() => return None,
            Command::Request(R::OpenAttachment { gateway, .. }) if gateway.starts_with(WORKER_PREFIX) => return None,
            Command::Request(R::RecordsChange(change)) if is_task_progress(change) => return None,
            // The start and end of the run are recorded. An entry for each volume of a pool would flood the trail.
            Command::Request(R::RecordsChange(change))
                if matches!(
                    change.command,
                    Some(R::ScheduledCreate { .. } | R::ScheduledCreateEach { .. } | R::SnapshotLock { .. })
                ) && change.put.is_empty()
                    && change.delete.is_empty() =>
            {
                return None;
            }
            Command::Request(R::RecordsChange(change)) => {
                let put: Vec<_> = change.put.iter().map(|(key, _)| key).collect();
                let request =
                    change.command.as_ref().map_or_else(|| AuditChange::named("RecordsChange"), describe_request);
                request.with("records_put", put).with("records_deleted", &change.delete)
            }
            Command::Request(request) => describe_request(request),
            Command::PoolPlaced { spec, code, .. } => {
                AuditChange::of(&R::PoolCreate { spec: spec.clone(), code: *code })
            }
            Command::KeysRotate(keys) => AuditChange::named("KeysRotate").with("number", keys.number),
            // Repeated for as long as a fault lasts; its end is recorded.
            Command::FaultsReported { .. } => return None,
            Command::EraBegin { .. }
            | Command::CertificatesFound { .. }
            | Command::BinClock { .. }
            | Command::LockClock { .. }
            | Command::MarksRecord { .. }
            | Command::MergesDefer { .. }
            | Command::ScrubsSchedule { .. }
            | Command::MergesReview(_)
            | Command::SitesReview(_)
            | Command::BackupCovers(_)
            | Command::PrimariesFollow { .. }
            | Command::Observed { .. } => return None,
            Command::OsdStarted { process, mark, reached, .. } => {
                let change = AuditChange::of(&R::from((**process).clone()));
                if mark < reached { change.with("finding", "outdated disk") } else { change }
            }
            Command::PgsMove { moves } => AuditChange::named("PgsMove").with("moves", moves.len()),
            other => AuditChange::of(other),
        })
    }
}

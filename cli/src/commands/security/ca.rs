//! `ashlar ca status|replace|resume`.

use crate::args::{CaCommand, CaWaitArgs};
use crate::commands::cluster::host::words;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_deploy::{DeployError, ca};
use ashlar_health::ca::{advice, waits_for};
use ashlar_health::text::utc;
use ashlar_trust::Credentials;
use ashlar_trust::replacement::{Phase, Replacement, RolesByHost};
use ashlar_types::Name;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const POLL_PERIOD: Duration = Duration::from_millis(500);
/// Longer than running daemons need for a phase.
const ADVICE_AFTER: Duration = Duration::from_secs(10);
/// Covers a restart of the metadata nodes.
const TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(control: &Control, command: CaCommand) -> Result<Output, CliError> {
    let client = control.client();
    let (skips, CaWaitArgs { clients_ready, no_wait }) = match command {
        CaCommand::Status => return Ok(status(control, ca::latest(client).await?)),
        CaCommand::Replace { stolen, restart, wait } => {
            ca::begin(client, stolen, restart).await?;
            (Vec::new(), wait)
        }
        CaCommand::Resume { without, wait } => (without, wait),
    };
    let Some(replacement) = ca::latest(client).await? else {
        let what = "no CA replacement is in progress; begin one with `ashlar ca replace`".to_owned();
        return Err(DeployError::Precondition { what }.into());
    };
    if !replacement.is_finished() {
        ca::steer(client, &skips, clients_ready).await?;
    }
    if no_wait {
        return Ok(status(control, ca::latest(client).await?));
    }
    let last = wait(control).await?;
    let is_paused = last.as_ref().is_some_and(|last| !last.is_finished());
    let failure = is_paused.then(|| "the CA replacement waits for `ashlar ca resume --clients-ready`".to_owned());
    Ok(status(control, last).failed(failure))
}

/// Returns when the replacement is finished, or waits for nothing but the operator.
async fn wait(control: &Control) -> Result<Option<Replacement>, CliError> {
    let (mut shown, mut advise_at, mut heard_at) = (String::new(), None, Instant::now());
    loop {
        // A workstation has no daemon that would update its credentials.
        let followed = control.client().follow_replacement().await;
        let replacement = match ca::latest(control.client()).await {
            Ok(Some(replacement)) => replacement,
            Err(_) if heard_at.elapsed() < TIMEOUT => {
                tokio::time::sleep(POLL_PERIOD).await;
                continue;
            }
            other => return Ok(other?),
        };
        heard_at = Instant::now();
        if replacement.is_finished() || (replacement.waits_for_clients() && replacement.waiting.is_empty()) {
            return Ok(Some(replacement));
        }
        let line = format!("{}: waiting for {}", replacement.phase.describe(), waits_for(&replacement));
        if line != shown && !replacement.waiting.is_empty() {
            note(&line);
            (shown, advise_at) = (line, Some(Instant::now() + ADVICE_AFTER));
        } else if advise_at.take_if(|at| *at <= Instant::now()).is_some() {
            followed
                .err()
                .into_iter()
                .for_each(|error| note(&format!("cannot update this host's credentials: {error}")));
            note(&format!("To go on, {}. Interrupting this command is safe.", advice(&replacement)));
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

fn status(control: &Control, latest: Option<Replacement>) -> Output {
    let own = control.client().credentials().map(Credentials::authority);
    let latest = latest.filter(|latest| own.is_some_and(|own| latest.involves(own)));
    let ca = latest.as_ref().map(|it| if it.phase == Phase::Trust { it.old_ca() } else { it.new_ca() }).or(own);
    let ca = ca.map(|ca| ca.to_string()).unwrap_or_default();
    let mut lines = vec![("CA", ca.clone())];
    match &latest {
        None => lines.push(("replacement", "none".to_owned())),
        Some(replacement) => lines.extend(describe(replacement)),
    }
    let text: Vec<String> = lines.iter().map(|(label, value)| format!("{label:13}{value}")).collect();
    Output::new(text.join("\n"), CaJson { ca, replacement: latest.map(ReplacementJson::from) })
}

fn describe(replacement: &Replacement) -> Vec<(&'static str, String)> {
    let list = |hosts: &RolesByHost| -> Vec<String> {
        let all = |roles: &BTreeSet<_>| roles.len() == ashlar_trust::Role::ALL.len();
        let entry = |(host, roles)| if all(roles) { format!("{host}") } else { format!("{host} ({})", words(roles)) };
        hosts.iter().map(entry).collect()
    };
    let (phase, since) = (replacement.phase.describe(), utc(replacement.phase_started_at));
    let mut lines = vec![("replacement", format!("{phase}, since {since}"))];
    let stolen = if replacement.stolen.is_some() { " (stolen)" } else { "" };
    lines.push(("old CA", format!("{}{stolen}", replacement.old_ca())));
    lines.extend((replacement.phase == Phase::Trust).then(|| ("new CA", replacement.new_ca().to_string())));
    lines.extend(list(&replacement.waiting).into_iter().map(|host| ("waiting for", host)));
    lines.extend(replacement.waits_for_clients().then(|| ("waiting for", "the API's clients".to_owned())));
    lines.extend(list(&replacement.skipped).into_iter().map(|host| ("skipped", host)));
    let next = match replacement.phase {
        Phase::Finished if replacement.https_hosts.is_empty() => "back up credentials/ of a metadata host".to_owned(),
        Phase::Finished => {
            "back up credentials/ of a metadata host, and give the API's clients the final ca.crt".into()
        }
        _ => advice(replacement),
    };
    lines.push(("next", next));
    lines
}

#[derive(Serialize)]
struct CaJson {
    /// The SHA-256 fingerprint of the CA that signs new certificates.
    ca: String,
    replacement: Option<ReplacementJson>,
}

#[derive(Serialize)]
struct ReplacementJson {
    phase: Phase,
    old_ca: String,
    new_ca: String,
    stolen: bool,
    started_at: u64,
    phase_started_at: u64,
    waiting: RolesByHost,
    waiting_for_clients: bool,
    https_hosts: BTreeSet<Name>,
    skipped: RolesByHost,
}

impl From<Replacement> for ReplacementJson {
    fn from(replacement: Replacement) -> ReplacementJson {
        ReplacementJson {
            phase: replacement.phase,
            old_ca: replacement.old_ca().to_string(),
            new_ca: replacement.new_ca().to_string(),
            stolen: replacement.stolen.is_some(),
            started_at: replacement.started_at,
            phase_started_at: replacement.phase_started_at,
            waiting_for_clients: replacement.waits_for_clients(),
            waiting: replacement.waiting,
            https_hosts: replacement.https_hosts,
            skipped: replacement.skipped,
        }
    }
}

//! A rolling upgrade that makes no progress.

use crate::text::DAY;
use crate::upgrade::UpgradeState;
use crate::{Code, Problem, Snapshot};
use ashlar_types::rounded_duration;

const STALLED_AFTER: u64 = 10 * 60;
/// For a wait that only an operator can end.
const BLOCKED_AFTER: u64 = 2 * 60;

pub(super) fn check(snapshot: &Snapshot) -> Option<Problem> {
    let upgrade = snapshot.findings.upgrade.as_ref()?;
    let (idle, version) = (snapshot.monitor.now.saturating_sub(upgrade.progress_at), &upgrade.version);
    let (what, advice) = match (upgrade.state, &upgrade.waiting) {
        (UpgradeState::Paused, _) if idle >= DAY => (
            format!("the upgrade to {version} has been paused for {}", rounded_duration(idle)),
            "run `ashlar upgrade resume` or `ashlar upgrade cancel`".to_owned(),
        ),
        (UpgradeState::Running, Some(wait))
            if idle >= if wait.needs_operator { BLOCKED_AFTER } else { STALLED_AFTER } =>
        {
            let what =
                format!("the upgrade to {version} has not advanced for {}, and waits for", rounded_duration(idle));
            (format!("{what} {}", wait.what), wait.advice.clone())
        }
        _ => return None,
    };
    let problem = Problem::new(Code::UpgradeStalled, "", what)
        .means("some daemons still run the previous version, which works together with the new one")
        .advice(advice);
    Some(problem.command("ashlar upgrade status"))
}

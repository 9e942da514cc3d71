//! Describes a wrong clock or a foreign CA that keeps a running daemon from authenticating.

use super::remedies;
use ashlar_types::monitoring::{Lockout, LockoutCause};
use ashlar_types::rounded_duration;

/// Returns the state of the daemon or its host, and the advice.
pub(super) fn describe(lockout: &Lockout, host: &str) -> (String, String) {
    let (cause, advice) = match lockout.cause {
        LockoutCause::ForeignCa => (
            format!("the credentials on host {host} are from another CA than this cluster's"),
            format!("put this cluster's credentials back, or move the others away, {}", remedies::rejoin(host)),
        ),
        LockoutCause::Clock { seconds_ahead } => {
            let direction = if seconds_ahead > 0 { "ahead of" } else { "behind" };
            let offset = rounded_duration(seconds_ahead.unsigned_abs());
            (
                format!("the clock of host {host} is {offset} {direction} the metadata leader's"),
                format!("run `timedatectl` on {host}, and set its clock so that certificates are valid there"),
            )
        }
    };
    (format!("is locked out: {cause}, as a daemon at {} reports", lockout.source), advice)
}

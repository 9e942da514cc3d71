//! Keeps the notices of daemons that cannot authenticate, for `ashlar health`. Any peer can send one, so they are
//! bounded, expire, and change no state.

use ashlar_trust::{Fingerprint, Role};
use ashlar_types::Name;
use ashlar_types::monitoring::{DaemonKind, Lockout, LockoutCause};
use ashlar_wire_control::LockoutNotice;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const KEPT: Duration = Duration::from_secs(15);
const NOTICES_MAX: usize = 256;
/// Seconds. A smaller offset is unlikely to be why a certificate is refused.
const CLOCK_OFFSET_MIN: u64 = 60 * 60;

type Notices = BTreeMap<(Role, Name), (Instant, Lockout)>;

#[derive(Default)]
pub(crate) struct Lockouts(Mutex<Notices>);

impl Lockouts {
    /// Compares the notice with this node's CA and clock, and keeps it if one of them differs.
    pub(crate) fn on_notice(&self, notice: LockoutNotice, source: IpAddr, authority: Fingerprint, now: u64) {
        let kind = match notice.role {
            Role::Mds => DaemonKind::Mds,
            Role::Osd => DaemonKind::Osd,
            Role::Gateway => DaemonKind::Gateway,
            Role::Api => DaemonKind::Api,
            Role::Admin => return,
        };
        let cause = if notice.authority != authority {
            LockoutCause::ForeignCa
        } else if notice.clock.abs_diff(now) >= CLOCK_OFFSET_MIN {
            let offset = i64::from(u32::try_from(notice.clock.abs_diff(now)).unwrap_or(u32::MAX));
            LockoutCause::Clock { seconds_ahead: if notice.clock > now { offset } else { -offset } }
        } else {
            return;
        };
        let lockout = Lockout { kind, name: notice.name.to_string(), source: source.to_string(), cause };
        let (key, mut notices) = ((notice.role, notice.name), self.unexpired());
        if notices.len() < NOTICES_MAX || notices.contains_key(&key) {
            notices.insert(key, (Instant::now(), lockout));
        }
    }

    pub(crate) fn recent(&self) -> Vec<Lockout> {
        self.unexpired().values().map(|(_, lockout)| lockout.clone()).collect()
    }

    fn unexpired(&self) -> MutexGuard<'_, Notices> {
        let mut notices = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        notices.retain(|_, (at, _)| at.elapsed() < KEPT);
        notices
    }
}

//! Reports this node's token or client certificate for a key server when it is about to expire.

use super::{Keeper, KeyService, servers};
use crate::findings::sealing::report;
use ashlar_health::findings::{ExpiringCredential, KEY_CREDENTIALS};
use ashlar_kms::TokenLifetime;
use ashlar_trust::{unix_now, validity};
use ashlar_types::encryption::KeyStore;
use ashlar_wire_control::ControlClient;
use std::sync::Arc;
use std::time::Duration;

/// Each look at a token is a line in Vault's audit log.
const PERIOD: Duration = Duration::from_secs(30);
const WARN_BEFORE_SECONDS: u64 = 14 * 24 * 3600;
/// A token's end is computed from the seconds that it has left. That must not rewrite the record in each period.
const JITTER_SECONDS: u64 = 60;

impl KeyService {
    pub(crate) async fn report_expiry(self: Arc<Self>, client: ControlClient) {
        let Some(keeper) = &self.keeper else { return };
        let key = format!("{KEY_CREDENTIALS}{}", keeper.credentials.identity().name);
        let mut reported: Option<ExpiringCredential> = None;
        loop {
            tokio::time::sleep(PERIOD).await;
            let Ok(masters) = keeper.master_keys().await else { continue };
            let mut due = Vec::new();
            for store in servers(masters) {
                due.extend(keeper.expiring_credential(&store).await);
            }
            reported = match (due.into_iter().min_by_key(|it| it.expires_at), reported) {
                (Some(new), Some(old)) if is_same(&new, &old) => Some(old),
                (new, _) => new,
            };
            report(&self.node, &client, &key, reported.clone()).await;
        }
    }
}

impl Keeper {
    /// `None` also for one that cannot be examined. If it does not work either, the upkeep reports that.
    async fn expiring_credential(&self, store: &KeyStore) -> Option<ExpiringCredential> {
        let (kind, file, expires_at) = match store {
            KeyStore::File => return None,
            KeyStore::Vault(vault) => {
                let lifetime = self.stores.token_lifetime(vault).await.ok()??;
                ("token", &vault.token_file, token_end(lifetime, unix_now())?)
            }
            KeyStore::Kmip(kmip) => {
                let der = self.stores.client_certificate(kmip).await?;
                ("client certificate", &kmip.certificate_file, certificate_end(validity(&der).ok()?, unix_now())?)
            }
        };
        let what = format!("the {kind} for {store} in {}", file.display());
        Some(ExpiringCredential { node: self.id, what, expires_at })
    }
}

/// `None` while there is time. A renewable token counts too, because only an agent would renew it. An agent may wait
/// for most of the lifetime, so only the last tenth shows that there is none.
fn token_end(TokenLifetime { total, left }: TokenLifetime, now: u64) -> Option<u64> {
    (left < WARN_BEFORE_SECONDS.min(total / 10)).then_some(now.saturating_add(left))
}

/// `None` while there is time. A short-lived certificate is always near its end, so only its last third counts.
fn certificate_end((not_before, not_after): (u64, u64), now: u64) -> Option<u64> {
    let lifetime = not_after.saturating_sub(not_before);
    (not_after.saturating_sub(now) <= WARN_BEFORE_SECONDS.min(lifetime / 3)).then_some(not_after)
}

fn is_same(one: &ExpiringCredential, other: &ExpiringCredential) -> bool {
    one.what == other.what && one.expires_at.abs_diff(other.expires_at) <= JITTER_SECONDS
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600;

    #[test]
    fn a_token_is_due_in_its_last_tenth_and_two_weeks() {
        let end = |total, left| token_end(TokenLifetime { total, left }, 1000);
        assert_eq!([end(3600, 900), end(3600, 300)], [None, Some(1300)]);
        assert_eq!([end(365 * DAY, 15 * DAY), end(365 * DAY, 13 * DAY)], [None, Some(1000 + 13 * DAY)]);
    }

    #[test]
    fn a_certificate_is_due_in_its_last_third_and_two_weeks_and_after_its_end() {
        let is_due = |days: u64, today: u64| certificate_end((0, days * DAY), today * DAY) == Some(days * DAY);
        assert_eq!([is_due(365, 350), is_due(365, 351), is_due(365, 400)], [false, true, true]);
        assert_eq!([is_due(3, 1), is_due(3, 2)], [false, true]);
    }
}

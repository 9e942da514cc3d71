//! Exchanges an administrator's password for a ticket.

use super::{OwnNode, acting_for, refusal};
use crate::caller::Peer;
use crate::node_thread::NodeHandle;
use ashlar_trust::administrators::{self, Administrator, TICKETS, Ticket, TicketRecord};
use ashlar_trust::{password, unix_now};
use ashlar_types::Revision;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::records::{Record, RecordKey};
use ashlar_wire_control::proto::SignInRequest;
use ashlar_wire_control::records::{self, Versioned};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, Semaphore};

/// Twice the life of an API token, so that work which begins at the end of a session can finish.
const TICKET_SECONDS: u64 = 2 * 3600;
const TICKETS_PER_USER_MAX: usize = 64;
/// Keeps a sign-in within the size of one transaction.
const DELETIONS_MAX: usize = 500;
const WAITING_MAX: usize = 32;
/// Wrong passwords of one user within [`FAILURE_WINDOW`].
const FAILURES_MAX: u32 = 10;
const FAILURE_WINDOW: Duration = Duration::from_secs(60);

/// The time of the first failure and their number, by the key and revision of the administrator's record.
type Failures = BTreeMap<(String, Revision), (Instant, u32)>;

pub(crate) struct SignIns {
    node: OwnNode,
    waiting: Semaphore,
    /// Locked while a password is hashed, so that sign-ins take one core and 7 MiB at most.
    failures: Arc<Mutex<Failures>>,
}

impl SignIns {
    pub(crate) fn new(node: NodeHandle) -> SignIns {
        SignIns { node: OwnNode(node), waiting: Semaphore::new(WAITING_MAX), failures: Arc::default() }
    }

    /// Returns `None` if the user is no administrator or the password is wrong.
    pub(crate) async fn sign_in(&self, api: &Peer, request: SignInRequest) -> Result<Option<Ticket>, ControlError> {
        let _place = self.waiting.try_acquire().map_err(|_| ControlError::Busy)?;
        let key = administrators::key(&request.domain, &request.user);
        let Some(stored) = records::one::<Administrator>(&self.node, &key).await.map_err(refusal)? else {
            return Ok(None);
        };
        if !self.verify(stored.clone(), request.password).await? {
            tracing::warn!(api = %api.certificate.identity, user = %stored.value, "wrong password for an administrator");
            return Ok(None);
        }
        let ticket = Ticket::draw().map_err(|error| ControlError::Unavailable(error.to_string()))?;
        let (_, earlier) = records::list(&self.node, TICKETS).await.map_err(|error| refusal(error.into()))?;
        let issued =
            TicketRecord { administrator: key, revision: stored.revision, expires_at: unix_now() + TICKET_SECONDS };
        let mut change = records::put(&ticket.key(), None, &issued).map_err(refusal)?;
        change.delete = obsolete(earlier, &issued.administrator, unix_now());
        let request = ControlRequest::RecordsChange(Box::new(change));
        let answer = self.node.0.request(acting_for(api, &stored.value), request).await;
        answer.map_err(|denial| ControlError::Invalid(denial.to_string()))??;
        Ok(Some(ticket))
    }

    async fn verify(&self, stored: Versioned<Administrator>, password: String) -> Result<bool, ControlError> {
        // The lock moves into the thread, so a caller that hangs up escapes neither the queue nor the count.
        let mut failures = self.failures.clone().lock_owned().await;
        let verified = tokio::task::spawn_blocking(move || {
            failures.retain(|_, (since, _)| since.elapsed() < FAILURE_WINDOW);
            let (_, count) = failures.entry((stored.value.key(), stored.revision)).or_insert((Instant::now(), 0));
            if *count >= FAILURES_MAX {
                return Err(ControlError::Limit("too many wrong passwords; try again in a minute".to_owned()));
            }
            let is_right = password::is_right(&password, Some(&stored.value.verifier));
            *count += u32::from(!is_right);
            Ok(is_right)
        });
        verified.await.map_err(|_| ControlError::Busy)?
    }
}

/// Returns the expired tickets, and the oldest of `administrator` if there is no room for another.
fn obsolete(mut tickets: Vec<Record>, administrator: &str, now: u64) -> Vec<RecordKey> {
    tickets.sort_by_key(|record| Reverse(record.revision));
    let mut own = 0;
    tickets.retain(|record| {
        let Ok(ticket) = serde_json::from_slice::<TicketRecord>(&record.value) else { return true };
        let is_own = ticket.administrator == administrator;
        own += usize::from(is_own);
        ticket.expires_at <= now || (is_own && own >= TICKETS_PER_USER_MAX)
    });
    tickets.into_iter().take(DELETIONS_MAX).map(|record| record.key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_deletes_expired_tickets_and_the_oldest_of_its_own_user() {
        let ticket = |number: u64, user: &str, expires_at| {
            let value = TicketRecord { administrator: user.to_owned(), revision: Revision(1), expires_at };
            let key = RecordKey::new(&number.to_string()).unwrap();
            Record { key, revision: Revision(number), value: serde_json::to_vec(&value).unwrap().into() }
        };
        let mut tickets = vec![ticket(1, "bob", 100), ticket(2, "bob", 101)];
        tickets.extend((3..).take(TICKETS_PER_USER_MAX).map(|number| ticket(number, "ann", 101)));
        let deleted: Vec<String> = obsolete(tickets, "ann", 100).into_iter().map(String::from).collect();
        assert_eq!(deleted, ["3", "1"]);
    }
}

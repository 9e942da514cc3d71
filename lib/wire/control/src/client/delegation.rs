//! Names the user for whom a service sends requests, so that the audit trail can record both, and carries an
//! administrator's ticket.

use ashlar_trust::administrators::Ticket;
use tonic::Request;
use tonic::metadata::{AsciiMetadataValue, MetadataValue};

const HEADER: &str = "ashlar-user-bin";
const TICKET_HEADER: &str = "ashlar-ticket";
const USER_BYTES_MAX: usize = 256;

tokio::task_local! {
    static USER: Option<String>;
    static TICKET: Option<Ticket>;
}

/// Attributes the control requests of `work` to `user`. Tasks that `work` spawns need [`with_current_user`].
pub fn on_behalf_of<F: Future>(user: String, work: F) -> impl Future<Output = F::Output> {
    USER.scope(Some(printable(&user)), work)
}

/// Sends a ticket with the control requests of `work`. While it is valid, they have its holder's authority.
pub fn with_ticket<F: Future>(ticket: Option<Ticket>, work: F) -> impl Future<Output = F::Output> {
    TICKET.scope(ticket, work)
}

/// Gives `work` the user and the ticket of the calling task, so that it can be spawned.
pub fn with_current_user<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let ticket = TICKET.try_with(Clone::clone).ok().flatten();
    USER.scope(USER.try_with(Clone::clone).ok().flatten(), with_ticket(ticket, work))
}

/// The ticket of a received request, not yet validated.
pub fn presented_ticket<T>(request: &Request<T>) -> Option<Ticket> {
    Some(Ticket(request.metadata().get(TICKET_HEADER)?.to_str().ok()?.to_owned()))
}

/// The user that a received request names. It is only the sender's claim, and grants nothing.
pub fn claimed_user<T>(request: &Request<T>) -> Option<String> {
    let bytes = request.metadata().get_bin(HEADER)?.to_bytes().ok()?;
    Some(printable(&String::from_utf8_lossy(&bytes)))
}

pub(super) fn with_user<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Ok(Some(user)) = USER.try_with(Clone::clone) {
        request.metadata_mut().insert_bin(HEADER, MetadataValue::from_bytes(user.as_bytes()));
    }
    if let Ok(Some(ticket)) = TICKET.try_with(Clone::clone)
        && let Ok(mut value) = ticket.0.parse::<AsciiMetadataValue>()
    {
        value.set_sensitive(true);
        request.metadata_mut().insert(TICKET_HEADER, value);
    }
    request
}

fn printable(user: &str) -> String {
    let mut text = String::new();
    for character in user.chars() {
        let shown = if character.is_control() { character.escape_default().to_string() } else { character.to_string() };
        if text.len() + shown.len() > USER_BYTES_MAX {
            break;
        }
        text += &shown;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_user_arrives_escaped_and_bounded_and_only_from_within_the_scope() {
        let received = |user: String| on_behalf_of(user, async { claimed_user(&with_user(())) });
        assert_eq!(received("é\nx".into()).await.unwrap(), "é\\nx");
        assert_eq!(received("語".repeat(1000)).await.unwrap(), "語".repeat(85));
        assert_eq!(claimed_user(&with_user(())), None);
    }

    #[tokio::test]
    async fn a_spawned_task_has_the_ticket_only_if_it_is_passed_on() {
        let sent = || async { presented_ticket(&with_user(())).map(|ticket| ticket.0) };
        let work = async {
            assert_eq!(tokio::spawn(sent()).await.unwrap(), None);
            assert_eq!(tokio::spawn(with_current_user(sent())).await.unwrap().unwrap(), "secret");
        };
        with_ticket(Some(Ticket("secret".into())), work).await;
    }
}

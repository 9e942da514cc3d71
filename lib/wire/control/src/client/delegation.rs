//! Names the user for whom a service sends requests, so that the audit trail can record both.

use tonic::Request;
use tonic::metadata::MetadataValue;

/// Older nodes ignore this header.
const HEADER: &str = "ashlar-user-bin";
const USER_BYTES_MAX: usize = 256;

tokio::task_local! {
    static USER: String;
}

/// Attributes the control requests of `work` to `user`. Tasks that `work` spawns are not covered.
pub fn on_behalf_of<F: Future>(user: String, work: F) -> impl Future<Output = F::Output> {
    USER.scope(printable(&user), work)
}

/// The user that a received request names. It is only the sender's claim, and grants nothing.
pub fn claimed_user<T>(request: &Request<T>) -> Option<String> {
    let bytes = request.metadata().get_bin(HEADER)?.to_bytes().ok()?;
    Some(printable(&String::from_utf8_lossy(&bytes)))
}

pub(super) fn with_user<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Ok(value) = USER.try_with(|user| MetadataValue::from_bytes(user.as_bytes())) {
        request.metadata_mut().insert_bin(HEADER, value);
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
}

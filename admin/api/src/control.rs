//! Requests to the metadata service.

use std::time::Duration;

/// How long a page waits for data that it can do without.
pub const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends a request and returns the contents of the expected reply. A function cannot take an enum's variant as a pattern.
macro_rules! ask {
    ($client:expr, $request:expr, $reply:ident) => {
        match $client.request($request).await {
            Ok(ashlar_types::control::ControlReply::$reply(contents)) => Ok(contents),
            Ok(_) => Err($crate::error::Error::unexpected_reply()),
            Err(error) => Err($crate::error::Error::from(error)),
        }
    };
}
pub(crate) use ask;

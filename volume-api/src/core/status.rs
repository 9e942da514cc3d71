//! Reads the status that a request names. Records store a status as clients spell it.

use super::Fault;
use serde::de::DeserializeOwned;

/// Ignores case, as Cinder does.
pub fn parse<S: DeserializeOwned>(word: &str) -> Result<S, Fault> {
    serde_json::from_value(word.to_lowercase().into()).map_err(|_| Fault::invalid_value("status", word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{group, snapshot, volume};

    fn check<S: DeserializeOwned>(word_of: fn(S) -> &'static str, words: &str) {
        for word in words.split(' ') {
            assert_eq!(parse(word).map(word_of), Ok(word));
        }
    }

    #[test]
    fn each_status_is_kept_as_clients_see_it() {
        let words = "creating available reserved attaching detaching in-use maintenance deleting awaiting-transfer \
                     error error_deleting error_managing managing backing-up restoring-backup error_backing-up \
                     error_restoring error_extending downloading uploading retyping extending reverting";
        check(volume::Status::word, words);
        let words = "creating available deleting error error_deleting unmanaging backing-up restoring updating";
        check(snapshot::Status::word, words);
        let words = "error available creating deleting deleted updating in-use error_deleting";
        check(group::Status::word, words);
    }
}

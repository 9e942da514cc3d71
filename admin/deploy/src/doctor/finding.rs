//! The result of one check.

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Skipped,
    Ok,
    Warning,
    Error,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    /// A stable name, which scripts may match.
    pub check: &'static str,
    pub status: Status,
    pub message: String,
    pub remedy: Option<String>,
}

impl Finding {
    pub fn ok(check: &'static str, message: impl Into<String>) -> Finding {
        Finding { check, status: Status::Ok, message: message.into(), remedy: None }
    }

    pub fn skipped(check: &'static str, reason: impl Into<String>) -> Finding {
        Finding { status: Status::Skipped, ..Finding::ok(check, reason) }
    }

    pub fn warning(check: &'static str, message: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { check, status: Status::Warning, message: message.into(), remedy: Some(remedy.into()) }
    }

    pub fn error(check: &'static str, message: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { status: Status::Error, ..Finding::warning(check, message, remedy) }
    }
}

/// Returns the problems among `results`, or else one line that counts what has passed.
pub fn summarize(
    check: &'static str,
    passed: &str,
    results: impl IntoIterator<Item = Result<(), Finding>>,
) -> Vec<Finding> {
    let results: Vec<_> = results.into_iter().collect();
    if !results.is_empty() && results.iter().all(Result::is_ok) {
        return vec![Finding::ok(check, format!("{passed} ({} checked)", results.len()))];
    }
    results.into_iter().filter_map(Result::err).collect()
}

//! Access rules of application credentials: the list of requests that a credential's tokens are limited to.
//! The identity service only stores them. Each service enforces them itself, as keystonemiddleware does.

use super::Fault;
use serde::{Deserialize, Serialize};

/// The header by which a service promises to enforce access rules. Without it, a token that has some is reported as unknown.
pub const SUPPORT_HEADER: &str = "openstack-identity-access-rules";

/// The catalog types under which the Block Storage API is registered: the official one and its aliases.
pub const BLOCK_STORAGE: &[&str] = &["block-storage", "volumev3", "volume", "block-store"];

/// Keystone's limit.
const PATH_CHARS_MAX: usize = 225;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRule {
    /// A catalog type, such as `block-storage`.
    pub service: String,
    pub method: String,
    /// `*` and `{name}` match one path segment or a part of it. `**` matches any text.
    pub path: String,
}

impl AccessRule {
    /// Refuses a new rule that Keystone would refuse.
    pub fn check(&self) -> Result<(), Fault> {
        let is_valid = (1..=64).contains(&self.service.len())
            && ["DELETE", "GET", "HEAD", "PATCH", "POST", "PUT"].contains(&self.method.as_str())
            && self.path.starts_with('/')
            && self.path.chars().count() <= PATH_CHARS_MAX;
        if is_valid {
            return Ok(());
        }
        Err(Fault::bad_request(format!(
            "Invalid input: an access rule needs a service type, an HTTP method in capitals, and a path of at most {PATH_CHARS_MAX} characters that starts with '/'."
        )))
    }
}

/// Whether a token with `rules` may send this request to a service of one of the types `services`. `None` allows everything.
pub fn allow(rules: Option<&[AccessRule]>, services: &[&str], method: &str, path: &str) -> bool {
    let covers = |rule: &AccessRule| {
        services.contains(&rule.service.as_str()) && rule.method == method && matches(&rule.path, path)
    };
    rules.is_none_or(|rules| rules.iter().any(covers))
}

/// Does not backtrack, because users choose both the pattern and the path.
fn matches(pattern: &str, path: &str) -> bool {
    let (mut pattern, path) = (pattern.as_bytes(), path.as_bytes());
    // `ends[n]` says whether the pattern so far matches the first `n` bytes of the path.
    let mut ends = vec![false; path.len() + 1];
    ends[0] = true;
    while let Some((token, rest)) = next_token(pattern) {
        let mut next = vec![false; ends.len()];
        next[0] = ends[0] && matches!(token, Token::Anything);
        for (at, byte) in path.iter().enumerate() {
            next[at + 1] = match token {
                Token::Byte(wanted) => ends[at] && *byte == wanted,
                Token::Segment => (ends[at] || next[at]) && *byte != b'/',
                Token::Anything => ends[at + 1] || next[at],
            };
        }
        (pattern, ends) = (rest, next);
    }
    ends[path.len()]
}

#[derive(Clone, Copy)]
enum Token {
    Byte(u8),
    Segment,
    Anything,
}

fn next_token(pattern: &[u8]) -> Option<(Token, &[u8])> {
    Some(match pattern {
        [] => return None,
        [b'*', b'*', rest @ ..] => (Token::Anything, rest),
        [b'*', rest @ ..] => (Token::Segment, rest),
        [b'{', rest @ ..] => match rest.iter().position(|byte| *byte == b'}') {
            Some(end) => (Token::Segment, &rest[end + 1..]),
            None => (Token::Byte(b'{'), rest),
        },
        [byte, rest @ ..] => (Token::Byte(*byte), rest),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_one_segment_or_anything() {
        for (pattern, path, is_match) in [
            ("/v3/volumes", "/v3/volumes", true),
            ("/v3/volumes", "/v3/volumes/1", false),
            ("/v3/volumes", "/x/v3/volumes", false),
            ("/v3/*/volumes", "/v3/ab/volumes", true),
            ("/v3/*/volumes", "/v3//volumes", false),
            ("/v3/volumes/*", "/v3/volumes/1/action", false),
            ("/v3/{project_id}/volumes/{id}", "/v3/ab/volumes/1", true),
            ("/v3/volumes/{id}", "/v3/volumes/", false),
            ("/v3/vol*", "/v3/volumes", true),
            ("/v3/**", "/v3/", true),
            ("/v3/**", "/v3/volumes/1/action", true),
            ("/v3/**/action", "/v3/volumes/1/metadata", false),
            ("/v3/{id", "/v3/1", false),
        ] {
            assert_eq!(matches(pattern, path), is_match, "{pattern} {path}");
        }
    }

    #[test]
    fn an_empty_list_allows_nothing() {
        assert!(allow(None, BLOCK_STORAGE, "GET", "/v3/volumes"));
        assert!(!allow(Some(&[]), BLOCK_STORAGE, "GET", "/v3/volumes"));
    }
}

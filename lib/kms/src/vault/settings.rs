//! Checks the settings of a Vault store, and reads its token.

use crate::KmsError;
use ashlar_system::secret;
use ashlar_types::encryption::VaultStore;
use hyper::header::HeaderValue;
use std::fs;
use std::path::Path;
use url::{Host, Url};

const TOKEN_BYTES_MAX: u64 = 16 << 10;

/// Returns the URL of the transit engine, without a final slash.
pub(super) fn engine_url(store: &VaultStore) -> Result<String, KmsError> {
    Ok(format!("{}/v1/{}", server_url(store)?, path("the transit mount", &store.mount)?))
}

/// Has no final slash. Errors do not quote the URL, which may hold a password.
pub(super) fn server_url(store: &VaultStore) -> Result<String, KmsError> {
    let invalid = |rule| KmsError::InvalidSetting { setting: "the URL of Vault", rule };
    let url = Url::parse(&store.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or(invalid("use the form https://HOST:PORT"))?;
    if !url.username().is_empty() || url.password().is_some() || url.query().is_some() || url.fragment().is_some() {
        return Err(invalid("remove the user, password, query or fragment"));
    }
    let is_loopback = match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    };
    if url.scheme() == "http" && !is_loopback {
        return Err(invalid("http:// would send keys unencrypted, and is allowed only to loopback; use https://"));
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

pub(super) fn namespace(store: &VaultStore) -> Result<Option<&str>, KmsError> {
    store.namespace.as_deref().map(|namespace| path("the Vault namespace", namespace)).transpose()
}

fn path<'a>(setting: &'static str, text: &'a str) -> Result<&'a str, KmsError> {
    let is_plain = |part: &str| part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let path = text.trim_matches('/');
    if path.split('/').all(|part| is_plain(part) && !matches!(part, "" | "." | "..")) {
        return Ok(path);
    }
    Err(KmsError::InvalidSetting { setting, rule: "use a path of letters, digits, hyphens, underscores and dots" })
}

/// Blocks. It ignores a byte-order mark and surrounding white space.
pub(super) fn read_token(path: &Path) -> Result<HeaderValue, KmsError> {
    let unusable = |cause: &dyn ToString| KmsError::Credentials {
        what: "Vault token file",
        path: path.to_owned(),
        cause: cause.to_string(),
    };
    let metadata = fs::metadata(path).map_err(|error| unusable(&error))?;
    if !metadata.is_file() || metadata.len() > TOKEN_BYTES_MAX {
        return Err(unusable(&"it is not a regular file of at most 16 KiB"));
    }
    let token = secret::read(path).map_err(|error| unusable(&error))?;
    // Vault Agent writes JSON if it is told to wrap or encrypt the token.
    let is_token = token.bytes().all(|byte| byte.is_ascii_graphic()) && !token.starts_with('{');
    let header = HeaderValue::from_str(&token).ok().filter(|_| is_token);
    let mut header = header.ok_or_else(|| unusable(&"it must contain only the token, as UTF-8 text"))?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn engine(url: &str, mount: &str) -> Result<String, String> {
        let (url, mount) = (url.to_owned(), mount.to_owned());
        let store = VaultStore { url, mount, namespace: None, token_file: "token".into(), ca_file: None };
        engine_url(&store).map_err(|error| error.to_string())
    }

    #[test]
    fn plain_http_is_allowed_only_to_loopback() {
        for url in ["http://127.0.0.1:8200", "http://[::1]:8200", "http://localhost:8200", "https://vault.test/a"] {
            assert_eq!(engine(&format!("{url}/"), "/team/transit/"), Ok(format!("{url}/v1/team/transit")));
        }
        for url in ["http://vault.test", "HTTP://192.0.2.1", "http://localhost.test", "http://127.0.0.1.test"] {
            assert!(engine(url, "transit").unwrap_err().contains("only to loopback"), "{url}");
        }
    }

    #[test]
    fn malformed_settings_are_refused_without_being_quoted() {
        for url in ["", "hidden.test:8200", "https://user:hidden@vault.test", "https://vault.test?token=hidden"] {
            let error = engine(url, "transit").unwrap_err();
            assert!(error.starts_with("the URL of Vault is invalid") && !error.contains("hidden"), "{error}");
        }
        for mount in ["", "/", "a//b", "../sys", "a b", "a?b"] {
            assert!(engine("https://vault.test", mount).unwrap_err().starts_with("the transit mount"), "{mount}");
        }
    }

    #[test]
    fn a_token_file_works_however_it_was_saved_or_is_refused_with_the_cause() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            fs::write(file.path(), bytes).unwrap();
            read_token(file.path())
        };
        assert_eq!(read("\u{feff}hvs.hidden\r\n".as_bytes()).unwrap(), "hvs.hidden");
        for (bytes, cause) in [
            (&b"\n"[..], "is empty"),
            (b"token hidden", "only the token"),
            (b"{\"token\":\"hidden\"}", "only the token"),
            (b"\xff\xfeh\0i\0", "UTF-8"),
        ] {
            let error = read(bytes).unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains("hidden"), "{error}");
        }
    }
}

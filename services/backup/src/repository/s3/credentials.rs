//! The credentials file of a bucket, in the format of `~/.aws/credentials`.

use super::S3Error;
use super::settings::is_header;
use ashlar_system::secret;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

/// Reads the file for each request, because a session token expires and is replaced while the API runs.
pub(super) struct CredentialsFile {
    path: PathBuf,
    /// Used while the file is missing or incomplete, as during a rewrite.
    last: Mutex<Option<Arc<AwsCredential>>>,
}

impl std::fmt::Debug for CredentialsFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CredentialsFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl CredentialsFile {
    /// A file that cannot be read yet fails each request instead, so that the API starts without it.
    pub fn open(path: &Path) -> Result<CredentialsFile, S3Error> {
        let first = match read(path) {
            Err(S3Error::Credentials { .. }) => None,
            found => Some(Arc::new(found?)),
        };
        Ok(CredentialsFile { path: path.to_owned(), last: Mutex::new(first) })
    }

    async fn current(&self) -> object_store::Result<Arc<AwsCredential>> {
        let path = self.path.clone();
        let fresh = tokio::task::spawn_blocking(move || read(&path)).await;
        let fresh = fresh.map_err(|source| object_store::Error::JoinError { source })?;
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        match fresh {
            Ok(fresh) => Ok(last.insert(Arc::new(fresh)).clone()),
            Err(error) => {
                last.clone().ok_or_else(|| object_store::Error::Generic { store: "S3", source: error.into() })
            }
        }
    }
}

impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    // This is the signature that `async_trait` generates.
    fn get_credential<'a, 'b>(
        &'a self,
    ) -> Pin<Box<dyn Future<Output = object_store::Result<Arc<AwsCredential>>> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(self.current())
    }
}

fn read(path: &Path) -> Result<AwsCredential, S3Error> {
    let text = secret::read_text(path).map_err(|source| S3Error::Credentials { path: path.to_owned(), source })?;
    let credential = parse(&text).ok_or_else(|| S3Error::NoCredentials { path: path.to_owned() })?;
    if !is_header(&credential.key_id) || !credential.token.as_deref().is_none_or(is_header) {
        let setting = "the key id and the session token in `credentials_file`";
        return Err(S3Error::Setting { setting, rule: "must not contain control characters" });
    }
    Ok(credential)
}

/// Takes all values from the first profile that has a key: a token is only valid with its own key.
fn parse(text: &str) -> Option<AwsCredential> {
    let mut profile = BTreeMap::new();
    for line in text.lines().map(str::trim) {
        if line.starts_with('[') {
            if profile.contains_key("aws_access_key_id") {
                break;
            }
            profile.clear();
        } else if let Some((name, value)) = line.split_once('=') {
            profile.entry(name.trim().to_ascii_lowercase()).or_insert(value.trim());
        }
    }
    let value = |name: &str| profile.get(name).filter(|value| !value.is_empty()).map(|value| (*value).to_owned());
    Some(AwsCredential {
        key_id: value("aws_access_key_id")?,
        secret_key: value("aws_secret_access_key")?,
        token: value("aws_session_token").or_else(|| value("aws_security_token")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_as_the_tools_of_aws_write_them() {
        let read = |text: &str| parse(text).map(|found| (found.key_id, found.secret_key, found.token));
        let keys = "[default]\naws_access_key_id = AK\naws_secret_access_key=a/b+c=\n";
        let with = |token: Option<&str>| Some(("AK".to_owned(), "a/b+c=".to_owned(), token.map(str::to_owned)));
        assert_eq!(read(keys), with(None));
        assert_eq!(read(&format!("{keys}aws_session_token = T==\n")), with(Some("T==")));
        assert_eq!(read(&format!("[a]\naws_session_token = A\n{keys}[b]\naws_session_token = B\n")), with(None));
    }

    #[test]
    fn an_error_does_not_show_the_secret() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("credentials");
        std::fs::write(&path, "[default]\naws_secret_access_key = hidden\n").expect("writable");
        let error = CredentialsFile::open(&path).expect_err("the key's id is missing").to_string();
        assert!(!error.contains("hidden"), "{error}");
        std::fs::write(&path, "aws_access_key_id = a\x1bhidden\naws_secret_access_key = hidden\n").expect("writable");
        let error = CredentialsFile::open(&path).expect_err("it cannot be a header").to_string();
        assert!(error.contains("control characters") && !error.contains("hidden"), "{error}");
    }

    #[tokio::test]
    async fn a_missing_file_fails_requests_until_it_appears() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("credentials");
        let file = CredentialsFile::open(&path).expect("it may appear later");
        let error = file.current().await.expect_err("it is missing").to_string();
        assert!(error.contains(&format!("cannot read {}", path.display())), "{error}");
        std::fs::write(&path, "aws_access_key_id = AK\naws_secret_access_key = s\n").expect("writable");
        assert_eq!(file.current().await.expect("it is there").key_id, "AK");
    }
}

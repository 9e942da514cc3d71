//! Backups in a bucket of any server that speaks S3. Its secrets are only ever in headers' signatures; no error and no log has them.

mod bucket;
mod credentials;
mod settings;
mod transport;

pub(super) use bucket::{Bucket, Version};

use super::Repository;
use ashlar_http_client::proxy::Proxies;
use object_store::aws::AmazonS3ConfigKey;
use object_store::client::HttpConnector;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use transport::Transport;
use url::Url;

/// What isn't said here is taken from the environment, as AWS's own tools do: `AWS_ENDPOINT_URL`, `AWS_REGION`, `AWS_ACCESS_KEY_ID` and so on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct S3Options {
    /// `s3://BUCKET` or `s3://BUCKET/PREFIX`.
    pub url: String,
    /// `https://HOST:PORT` of a server that isn't AWS's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// With `aws_access_key_id = ...`, `aws_secret_access_key = ...` and optionally `aws_session_token = ...`, as `~/.aws/credentials`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    #[error("{0:?} is not s3://BUCKET or s3://BUCKET/PREFIX")]
    Url(String),
    /// It omits the value, which may be a secret.
    #[error("{setting} {rule}")]
    Setting { setting: &'static str, rule: &'static str },
    #[error("cannot read {}", path.display())]
    Credentials { path: PathBuf, source: io::Error },
    #[error("{} has no aws_access_key_id and aws_secret_access_key", path.display())]
    NoCredentials { path: PathBuf },
    #[error("cannot set up the S3 client: {0}")]
    Setup(#[from] object_store::Error),
}

impl S3Options {
    /// Bucket and prefix.
    pub fn place(&self) -> Result<(&str, &str), S3Error> {
        let path = self.url.strip_prefix("s3://").map(|path| path.trim_end_matches('/'));
        let (bucket, prefix) = path.map(|path| path.split_once('/').unwrap_or((path, ""))).unwrap_or_default();
        if bucket.is_empty() { Err(S3Error::Url(self.url.clone())) } else { Ok((bucket, prefix)) }
    }
}

impl Repository {
    /// Says nothing yet of whether the bucket is there.
    pub fn s3(options: &S3Options) -> Result<Repository, S3Error> {
        Repository::s3_through(options, Proxies::from_env())
    }

    /// Like [`Repository::s3`], with these proxies instead of the environment's.
    pub fn s3_through(options: &S3Options, proxies: Proxies) -> Result<Repository, S3Error> {
        let (bucket, prefix) = options.place()?;
        let variables = std::env::vars_os()
            .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()));
        let builder = settings::builder(options, &Vec::from_iter(variables))?;
        let endpoint = settings::endpoint(&builder).unwrap_or_default();
        let location = format!("{}/{bucket}/{prefix}", endpoint.trim_end_matches('/'));
        let region = builder.get_config_value(&AmazonS3ConfigKey::Region).unwrap_or_else(|| "us-east-1".to_owned());
        let payer = builder.get_config_value(&AmazonS3ConfigKey::RequestPayer).unwrap_or_default().to_lowercase();
        let is_paid_by_requester = ["requester", "true", "1", "on", "yes", "y"].contains(&payer.as_str());
        let transport = Transport(Arc::new(proxies));
        let client = transport.connect(&ClientOptions::default())?;
        let store = builder.with_http_connector(transport).build()?;
        let bucket = Bucket { store: store.clone(), client, region, prefix: prefix.into(), is_paid_by_requester };
        let store: Arc<dyn ObjectStore> = match prefix {
            "" => Arc::new(store),
            prefix => Arc::new(PrefixStore::new(store, prefix)),
        };
        // The origin omits a user and a password.
        let server = Url::parse(&endpoint).map(|url| format!(" at {}", url.origin().ascii_serialization()));
        let place = format!("{}{}", options.url.trim_end_matches('/'), server.unwrap_or_default());
        Ok(Repository { bucket: Some(Arc::new(bucket)), ..Repository::over(&location, place, store) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_bucket_and_prefix() {
        let place = |url: &str| {
            let options = S3Options { url: url.to_owned(), ..S3Options::default() };
            options.place().map(|(bucket, prefix)| (bucket.to_owned(), prefix.to_owned())).ok()
        };
        let some = |bucket: &str, prefix: &str| Some((bucket.to_owned(), prefix.to_owned()));
        assert_eq!(place("s3://b"), some("b", ""));
        assert_eq!(place("s3://b/"), some("b", ""));
        assert_eq!(place("s3://b/x/y/"), some("b", "x/y"));
        for wrong in ["", "b", "s3://", "s3:///x", "https://b/x"] {
            assert_eq!(place(wrong), None, "{wrong}");
        }
    }
}

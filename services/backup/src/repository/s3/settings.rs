//! Gathers the settings of a bucket, and checks them. `object_store` panics if one makes an invalid URL or header.

use super::credentials::CredentialsFile;
use super::{S3Error, S3Options};
use hyper::Uri;
use hyper::header::HeaderValue;
use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use std::sync::Arc;
use url::Url;

/// A URL can have 64 KiB, and several of these values go into one, each tripled by its encoding.
const URL_PART_BYTES_MAX: usize = 2048;
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// The longest key in S3.
const PREFIX_BYTES_MAX: usize = 1024;

const URL: &str = "must be a URL of the form http://HOST:PORT or https://HOST:PORT";
const NAME: &str = "can contain only letters, digits, '-', '_' and '.'";
const TEXT: &str = "must not contain line breaks or other control characters";
const SHORT: &str = "is too long";

/// `variables` is the environment, which `options` override.
pub(super) fn builder(options: &S3Options, variables: &[(String, String)]) -> Result<AmazonS3Builder, S3Error> {
    let (bucket, prefix) = options.place()?;
    // A bucket with Object Lock refuses uploads that have no checksum.
    let mut builder = AmazonS3Builder::new().with_checksum_algorithm(Checksum::SHA256);
    for (name, value) in variables.iter().filter(|(name, _)| name.starts_with("AWS_")) {
        let Ok(key) = name.to_ascii_lowercase().parse::<Key>() else { continue };
        // An empty variable counts as unset, but an empty key must not make the client use the host's own role.
        if !value.trim().is_empty() || matches!(key, Key::AccessKeyId | Key::SecretAccessKey) {
            builder = builder.with_config(key, value.trim());
        }
    }
    if let Some(endpoint) = &options.endpoint {
        builder = builder.with_config(Key::S3Endpoint, endpoint.trim());
    }
    if let Some(region) = &options.region {
        builder = builder.with_region(region.trim());
    }
    require(prefix.len() <= PREFIX_BYTES_MAX, "the prefix in the S3 URL", SHORT)?;
    check_address(&builder, bucket)?;
    let content_type = builder.get_config_value(&Key::Client(ClientConfigKey::DefaultContentType));
    require(content_type.is_none_or(|text| is_header(&text)), "AWS_DEFAULT_CONTENT_TYPE", TEXT)?;
    match &options.credentials_file {
        Some(path) => builder = builder.with_credentials(Arc::new(CredentialsFile::open(path)?)),
        None => check_credentials(&builder)?,
    }
    Ok(builder.with_bucket_name(bucket))
}

/// `None` for AWS itself.
pub(super) fn endpoint(builder: &AmazonS3Builder) -> Option<String> {
    [Key::S3Endpoint, Key::Endpoint].iter().find_map(|key| builder.get_config_value(key))
}

fn check_address(builder: &AmazonS3Builder, bucket: &str) -> Result<(), S3Error> {
    let endpoint = endpoint(builder);
    let is_base = |text: &str| is_url(text) && !text.contains(['?', '#']);
    require(endpoint.as_deref().is_none_or(is_base), "the S3 endpoint (`endpoint` or AWS_ENDPOINT_URL)", URL)?;
    let region = builder.get_config_value(&Key::Region).unwrap_or_else(|| "us-east-1".to_owned());
    let is_region = is_name(&region) && is_url(&format!("https://sts.{region}.amazonaws.com"));
    require(is_region, "the S3 region (`region` or AWS_REGION)", NAME)?;
    let may_be_host = endpoint.is_none() || builder.get_config_value(&Key::S3Express).is_some_and(|on| on != "false");
    // Ceph names another tenant's bucket TENANT:BUCKET.
    let is_bucket = is_name(&bucket.replacen(':', "-", 1))
        && !bucket.starts_with('.')
        && (!may_be_host || is_url(&format!("https://{bucket}.s3.{region}.amazonaws.com")));
    require(is_bucket, "the bucket name", NAME)
}

fn check_credentials(builder: &AmazonS3Builder) -> Result<(), S3Error> {
    let check = |key: Key, setting: &'static str, rule: &'static str, is_valid: fn(&str) -> bool| {
        require(builder.get_config_value(&key).is_none_or(|value| is_valid(&value)), setting, rule)
    };
    check(Key::AccessKeyId, "AWS_ACCESS_KEY_ID", TEXT, is_header)?;
    check(Key::Token, "AWS_SESSION_TOKEN", TEXT, is_header)?;
    if builder.get_config_value(&Key::AccessKeyId).is_some() {
        return Ok(());
    }
    check(Key::MetadataEndpoint, "AWS_METADATA_ENDPOINT", URL, is_url)?;
    check(Key::StsEndpoint, "AWS_ENDPOINT_URL_STS", URL, is_url)?;
    check(Key::RoleArn, "AWS_ROLE_ARN", SHORT, is_short)?;
    check(Key::RoleSessionName, "AWS_ROLE_SESSION_NAME", SHORT, is_short)?;
    check(Key::WebIdentityTokenFile, "the token in AWS_WEB_IDENTITY_TOKEN_FILE", SHORT, is_short_file)?;
    check(Key::ContainerCredentialsFullUri, "AWS_CONTAINER_CREDENTIALS_FULL_URI", URL, is_url)?;
    let relative = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
    check(Key::ContainerCredentialsRelativeUri, relative, "must be the absolute path of a URL", is_url_path)?;
    let token = "the token in AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
    check(Key::ContainerAuthorizationTokenFile, token, TEXT, is_header_file)
}

fn require(is_valid: bool, setting: &'static str, rule: &'static str) -> Result<(), S3Error> {
    if is_valid { Ok(()) } else { Err(S3Error::Setting { setting, rule }) }
}

fn is_short(text: &str) -> bool {
    text.len() <= URL_PART_BYTES_MAX
}

fn is_name(text: &str) -> bool {
    is_short(text) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

pub(super) fn is_header(text: &str) -> bool {
    HeaderValue::from_str(text).is_ok()
}

/// `object_store` passes each URL through both parsers, and each rejects some that the other accepts.
fn is_url(text: &str) -> bool {
    let is_http = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !host.is_empty())
            && Url::parse(&uri.to_string()).is_ok()
    };
    is_short(text) && text.parse::<Uri>().is_ok_and(is_http)
}

fn is_url_path(text: &str) -> bool {
    text.starts_with('/') && is_url(&format!("http://host{text}"))
}

/// A file that cannot be read is reported by the first request, here and in [`is_header_file`].
fn is_short_file(path: &str) -> bool {
    std::fs::read(path).ok().is_none_or(|token| token.len() <= TOKEN_BYTES_MAX)
}

fn is_header_file(path: &str) -> bool {
    std::fs::read_to_string(path).ok().is_none_or(|token| is_header(&token))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends no request.
    fn checked(url: &str, variables: &[(&str, &str)]) -> Result<AmazonS3Builder, String> {
        let options = S3Options { url: url.to_owned(), ..S3Options::default() };
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        builder(&options, &Vec::from_iter(variables)).map_err(|error| error.to_string())
    }

    #[test]
    fn pasted_white_space_and_empty_variables_are_ignored() {
        let variables = [("AWS_ENDPOINT_URL", " http://127.0.0.1:9 \n"), ("AWS_ENDPOINT_URL_S3", "")];
        let builder = checked("s3://tenant:bucket/any prefix?", &variables).unwrap();
        assert_eq!(endpoint(&builder).as_deref(), Some("http://127.0.0.1:9"));
    }

    #[test]
    fn invalid_settings_are_refused_by_name_and_never_shown() {
        let long = "hidden".repeat(20_000);
        for (name, value) in [
            ("AWS_ENDPOINT_URL", "hidden.test:9000"),
            ("AWS_ENDPOINT_URL", "http://hidden .test"),
            ("AWS_ENDPOINT_URL", "http://hidden.test:99999"),
            ("AWS_ENDPOINT_URL", "http://hidden.test?x"),
            ("AWS_ENDPOINT_URL", "ftp://hidden.test"),
            ("AWS_REGION", "hidden west"),
            ("AWS_ACCESS_KEY_ID", "hidden\nkey"),
            ("AWS_SESSION_TOKEN", "hidden\rtoken"),
            ("AWS_DEFAULT_CONTENT_TYPE", "hidden\ntype"),
            ("AWS_METADATA_ENDPOINT", "hidden"),
            ("AWS_ENDPOINT_URL_STS", "hidden"),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://hidden host"),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/hidden path"),
            ("AWS_ROLE_ARN", long.as_str()),
        ] {
            let error = checked("s3://bucket", &[(name, value)]).unwrap_err();
            assert!(error.contains(name) && !error.contains("hidden"), "{name}: {error}");
        }
        for url in ["s3://my bucket", "s3://b?x", "s3://..", "s3://tenant:bucket"] {
            assert!(checked(url, &[]).unwrap_err().starts_with("the bucket name"), "{url}");
        }
        assert_eq!(checked(&format!("s3://b/{long}"), &[]).unwrap_err(), "the prefix in the S3 URL is too long");
    }
}

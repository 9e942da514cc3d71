//! The file of `ashlar api --config FILE`.

mod mirror;
mod notifications;
mod tls;

pub use mirror::MirrorConfig;
pub use notifications::NotificationsConfig;
pub use tls::TlsConfig;

use crate::error::DaemonError;
use ashlar_trust::hosts::host_name;
use ashlar_trust::{Credentials, Role};
use ashlar_types::check_address;
use ashlar_volume_api::core::image_cache::Limits;
use ashlar_volume_api::http::IDENTITY_PATH;
use ashlar_volume_api::service::{Repository, S3Options};
use ashlar_wire_control::ControlClient;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use url::{Position, Url};

/// An instance of the volume API. Any number of them may run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApiConfig {
    /// `ADDRESS:PORT` to serve HTTP or HTTPS on.
    pub listen: SocketAddr,
    /// The metadata nodes, `HOST:PORT` each.
    pub mds: Vec<String>,
    /// The file with its key and certificate. Default: none, for a cluster without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<PathBuf>,
    /// `http://HOST:PORT` or `https://...` as clients reach it, for links in answers. Without it they begin as the client's request did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_endpoint: Option<String>,
    /// The name of the gateway that serves the volumes which hosts attach. Without it none can be attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// Refuses a host that asks for iSCSI and cannot get it, instead of serving it over a protocol without a secret.
    /// iSCSI hosts get a CHAP secret in any case, but below level 8 only with this.
    #[serde(default)]
    pub iscsi_chap: bool,
    /// Connections at a time; more wait until one ends. Default 4096.
    #[serde(default = "default_connections")]
    pub connections_max: usize,
    /// Has the effect of an empty `[tls]` table, but lets scripts append such a table or further keys to the file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub https: bool,
    /// Ends the daemon when its file changes, so that systemd starts it with the new settings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart_on_change: bool,
    /// `IP:PORT` for mirror peers if there is no `[mirror]` table. New peers get the address of one running instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_listen: Option<SocketAddr>,
    /// The directory where backups are kept: the same for all instances. Without it and `backup_s3` there are no backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_folder: Option<PathBuf>,
    /// The file with the passphrase of an encrypted repository. With it, a plain repository is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_passphrase_file: Option<PathBuf>,
    /// Whether encrypted volumes may be backed up to a plain repository.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub backup_allow_plain: bool,
    /// Of the built-in identity: where the first administrator's password is, or is written to when there is none yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub openrc: Option<PathBuf>,
    /// With the master key, which seals the keys of encrypted volumes: the same for all instances. Without it none are made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub master_key_file: Option<PathBuf>,
    /// Where to serve metrics: `IP:PORT`, `IP:FIRST-LAST` or `off`. The default is a free port on loopback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics_listen: Option<String>,
    /// Keeps the dashboard's charts over restarts. The default is beside `openrc`, or else in systemd's state directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_file: Option<PathBuf>,
    /// Turns on HTTPS. Without it the API serves plain HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsConfig>,
    /// Makes this instance serve the endpoint to which mirror peers connect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<MirrorConfig>,
    /// Backups are kept in a bucket instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_s3: Option<S3Options>,
    /// Where images are. Without it no volume is made from one, and none of a volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub glance: Option<GlanceConfig>,
    /// Who is told when a server's volume has grown or has a new image. Needs `keystone`, whose user must have the role `admin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nova: Option<NovaConfig>,
    /// The RabbitMQ that gets Cinder's notifications. Without it none are recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notifications: Option<NotificationsConfig>,
    /// Who says whose a token is. Without it the identity service that is built in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keystone: Option<KeystoneConfig>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GlanceConfig {
    /// `https://HOST:9292`. With a Keystone the API's own user needs the role `admin`, to read and write images of all projects.
    pub url: String,
    /// The directory for temporary files of images that are not raw, four images at a time. Default `/var/tmp`.
    #[serde(default = "default_folder")]
    pub folder: PathBuf,
    /// The number of cached images in the cluster; 0 turns the cache off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_images_max: Option<usize>,
    /// The sum of their virtual sizes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_gib_max: Option<u64>,
}

impl GlanceConfig {
    /// The defaults are not written to the file, so that an older version can still read it.
    pub fn cache_limits(&self) -> Limits {
        Limits { images: self.cache_images_max.unwrap_or(20), gib: self.cache_gib_max.unwrap_or(200) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NovaConfig {
    /// `https://HOST:8774/v2.1`.
    pub url: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeystoneConfig {
    /// `https://HOST:5000/v3`.
    pub url: String,
    /// The API's own user, which must be allowed to validate tokens: the role `admin` or `service`.
    pub username: String,
    /// A file with its password, and nothing else.
    pub password_file: PathBuf,
    /// Default `Default`.
    #[serde(default = "default_domain")]
    pub user_domain: String,
    /// In which it has that role. Default `service`.
    #[serde(default = "default_project")]
    pub project: String,
    /// Default `Default`.
    #[serde(default = "default_domain")]
    pub project_domain: String,
    /// How long a token counts as valid without asking again, 1 to 3600; it may be revoked meanwhile. Default 300.
    #[serde(default = "default_remember", deserialize_with = "ashlar_types::deserialize_seconds")]
    pub remember_seconds: u64,
}

fn default_connections() -> usize {
    ApiConfig::CONNECTIONS_DEFAULT
}

fn default_folder() -> PathBuf {
    PathBuf::from("/var/tmp")
}

fn default_domain() -> String {
    "Default".to_owned()
}

fn default_project() -> String {
    "service".to_owned()
}

fn default_remember() -> u64 {
    300
}

impl ApiConfig {
    pub const CONNECTIONS_DEFAULT: usize = 4096;

    /// Returns the URL at which clients reach the API.
    pub fn endpoint(&self) -> String {
        match (&self.public_endpoint, self.tls()) {
            (Some(url), _) => url.clone(),
            (None, None) => format!("http://{}", self.listen),
            // No certificate is valid for the wildcard address.
            (None, Some(tls)) if self.listen.ip().is_unspecified() => {
                let (host, port) = (tls.names.first().cloned().unwrap_or_else(host_name), self.listen.port());
                if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") }
            }
            (None, Some(_)) => format!("https://{}", self.listen),
        }
    }

    /// Where clients sign in with the built-in identity.
    pub fn identity_url(&self) -> String {
        format!("{}{IDENTITY_PATH}", self.endpoint())
    }

    pub fn dashboard_url(&self) -> String {
        format!("{}{}", self.endpoint(), ashlar_admin_api::DASHBOARD_PATH)
    }

    /// Returns `history_file` or its default.
    pub fn history_path(&self) -> Option<PathBuf> {
        const NAME: &str = "api-history";
        let beside_openrc = || Some(self.openrc.as_ref()?.with_file_name(NAME));
        let of_systemd = || Some(std::env::split_paths(&std::env::var_os("STATE_DIRECTORY")?).next()?.join(NAME));
        self.history_file.clone().or_else(beside_openrc).or_else(of_systemd)
    }

    /// Where backups are kept, if they are. A missing directory fails only the operations on the repository.
    pub fn repository(&self) -> Result<Option<Repository>, DaemonError> {
        self.open_repository(true)
    }

    /// Like [`ApiConfig::repository`], for a command, which cannot wait for a missing directory.
    pub fn existing_repository(&self) -> Result<Option<Repository>, DaemonError> {
        self.open_repository(false)
    }

    fn open_repository(&self, may_wait: bool) -> Result<Option<Repository>, DaemonError> {
        let failed = |place: String, source| DaemonError::Repository { place, source };
        let repository = match (&self.backup_folder, &self.backup_s3) {
            (Some(folder), _) => {
                let opened = if may_wait { Repository::awaited_folder(folder) } else { Repository::folder(folder) };
                opened.map_err(|error| failed(folder.display().to_string(), error.into()))?
            }
            (None, Some(s3)) => Repository::s3(s3).map_err(|error| failed(s3.url.clone(), error.into()))?,
            (None, None) => return Ok(None),
        };
        Ok(Some(match &self.backup_passphrase_file {
            Some(path) => repository.with_passphrase_file(path.clone()),
            None => repository.allowing_plain(self.backup_allow_plain),
        }))
    }

    /// Returns a client of the metadata service with the daemon's credentials. Without any, a daemon that runs beside a
    /// cluster of `ashlar up` takes those of its user.
    pub fn connect(&self) -> Result<ControlClient, DaemonError> {
        let credentials = Credentials::of_daemon(&self.mds, self.credentials.as_deref(), Role::Api, None)?;
        Ok(ControlClient::with_credentials(self.mds.clone(), credentials)?)
    }

    /// Checks the values. The error begins with the key that is wrong.
    pub fn check(&self) -> Result<(), String> {
        if self.mds.is_empty() {
            return Err("mds: must list at least one address".to_owned());
        }
        self.mds.iter().try_for_each(|address| check_address("mds", address))?;
        self.public_endpoint.iter().try_for_each(|url| check_url("public_endpoint", url))?;
        self.check_tls()?;
        self.mirror.iter().try_for_each(|mirror| mirror.check(self.listen))?;
        if self.mirror_listen.is_some_and(|listen| listen.port() == 0) {
            return Err("mirror_listen: needs a fixed port, such as 7380".to_owned());
        }
        ashlar_metrics::check_listen(self.metrics_listen.as_deref())?;
        if self.history_file.as_ref().is_some_and(|path| !path.is_absolute()) {
            return Err("history_file: is not an absolute path".to_owned());
        }
        if self.connections_max == 0 {
            return Err("connections_max: must be at least 1".to_owned());
        }
        if self.openrc.as_ref().is_some_and(|path| !path.is_absolute()) {
            return Err("openrc: is not an absolute path".to_owned());
        }
        if self.master_key_file.as_ref().is_some_and(|path| !path.is_absolute()) {
            return Err("master_key_file: is not an absolute path".to_owned());
        }
        if self.backup_folder.as_ref().is_some_and(|path| !path.is_absolute()) {
            return Err("backup_folder: is not an absolute path".to_owned());
        }
        if let Some(path) = &self.backup_passphrase_file {
            if !path.is_absolute() {
                return Err("backup_passphrase_file: is not an absolute path".to_owned());
            }
            if self.backup_folder.is_none() && self.backup_s3.is_none() {
                return Err("backup_passphrase_file: requires backup_folder or backup_s3".to_owned());
            }
        }
        if let Some(s3) = &self.backup_s3 {
            s3.place().map_err(|error| format!("backup_s3.url: {error}"))?;
            s3.endpoint.iter().try_for_each(|url| check_url("backup_s3.endpoint", url))?;
            if s3.credentials_file.as_ref().is_some_and(|path| !path.is_absolute()) {
                return Err("backup_s3.credentials_file: is not an absolute path".to_owned());
            }
            if self.backup_folder.is_some() {
                return Err("backup_s3: cannot be used together with backup_folder; remove one of them".to_owned());
            }
        }
        if let Some(glance) = &self.glance {
            check_url("glance.url", &glance.url)?;
            if !glance.folder.is_absolute() {
                return Err("glance.folder: is not an absolute path".to_owned());
            }
        }
        self.notifications.iter().try_for_each(NotificationsConfig::check)?;
        if let Some(nova) = &self.nova {
            check_url("nova.url", &nova.url)?;
            if self.keystone.is_none() {
                return Err(
                    "nova: requires [keystone], because the API sends events to Nova as its service user".to_owned()
                );
            }
        }
        let Some(keystone) = &self.keystone else { return Ok(()) };
        check_url("keystone.url", &keystone.url)?;
        if !keystone.password_file.is_absolute() {
            return Err("keystone.password_file: is not an absolute path".to_owned());
        }
        match keystone.remember_seconds {
            1..=3600 => Ok(()),
            _ => Err("keystone.remember_seconds: must be 1 to 3600".to_owned()),
        }
    }
}

fn check_url(field: &str, url: &str) -> Result<(), String> {
    // `Url` repairs what clients refuse, such as `http:host`, so the text must have the scheme as `Url` writes it.
    let is_http = Url::parse(url).is_ok_and(|parsed| {
        matches!(parsed.scheme(), "http" | "https") && url.starts_with(&parsed[..Position::BeforeUsername])
    });
    match is_http && !url.contains(":///") && !url.ends_with('/') {
        true => Ok(()),
        false => {
            Err(format!("{field}: {url:?} must be http://HOST:PORT or https://HOST:PORT, without a trailing slash"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: &str = r#"
        listen = "127.0.0.1:8776"
        mds = ["127.0.0.1:7400"]
        [keystone]
        url = "https://keystone:5000/v3"
        username = "cinder"
        password_file = "/etc/ashlar/keystone-password"
        [glance]
        url = "https://glance:9292"
        [nova]
        url = "https://nova:8774/v2.1"
    "#;

    #[test]
    fn mistakes_are_named_by_field() {
        let config: ApiConfig = toml::from_str(WHOLE).expect("right");
        assert_eq!(config.check(), Ok(()));
        let refused = |change: fn(&mut ApiConfig, &mut KeystoneConfig)| {
            let mut config = config.clone();
            let mut keystone = config.keystone.clone().expect("given");
            change(&mut config, &mut keystone);
            ApiConfig { keystone: Some(keystone), ..config }.check().expect_err("refused")
        };
        assert!(refused(|c, _| c.mds.clear()).starts_with("mds:"));
        assert!(refused(|c, _| c.public_endpoint = Some("cloud:80".into())).starts_with("public_endpoint:"));
        assert!(refused(|c, _| c.connections_max = 0).starts_with("connections_max:"));
        assert!(refused(|c, _| c.master_key_file = Some("key".into())).starts_with("master_key_file:"));
        assert!(refused(|c, _| c.openrc = Some("openrc".into())).starts_with("openrc:"));
        assert!(refused(|c, _| c.history_file = Some("history".into())).starts_with("history_file:"));
        assert!(refused(|c, _| c.metrics_listen = Some("on".into())).starts_with("metrics_listen:"));
        assert!(refused(|c, _| c.backup_passphrase_file = Some("p".into())).ends_with("not an absolute path"));
        assert!(refused(|c, _| c.backup_passphrase_file = Some("/p".into())).ends_with("backup_folder or backup_s3"));
        let s3 = |url: &str| Some(S3Options { url: url.to_owned(), ..S3Options::default() });
        assert_eq!(ApiConfig { backup_s3: s3("s3://b/p"), ..config.clone() }.check(), Ok(()));
        let wrong = ApiConfig { backup_s3: s3("b"), ..config.clone() };
        assert!(wrong.check().expect_err("refused").starts_with("backup_s3.url:"));
        let both = ApiConfig { backup_s3: s3("s3://b"), backup_folder: Some("/b".into()), ..config.clone() };
        assert!(both.check().expect_err("refused").starts_with("backup_s3:"));
        assert!(refused(|c, _| c.glance.as_mut().expect("given").url.push('/')).starts_with("glance.url:"));
        assert!(refused(|c, _| c.glance.as_mut().expect("given").folder = "x".into()).starts_with("glance.folder:"));
        assert!(refused(|c, _| c.nova.as_mut().expect("given").url.push('/')).starts_with("nova.url:"));
        assert!(ApiConfig { keystone: None, ..config.clone() }.check().expect_err("refused").starts_with("nova:"));
        assert!(refused(|_, k| k.url = "keystone".into()).starts_with("keystone.url:"));
        assert!(refused(|_, k| k.url = "http:keystone".into()).starts_with("keystone.url:"));
        assert!(refused(|_, k| k.url = "http://keystone:port".into()).starts_with("keystone.url:"));
        assert!(refused(|_, k| k.password_file = "x".into()).starts_with("keystone.password_file:"));
        assert!(refused(|_, k| k.remember_seconds = 0).starts_with("keystone.remember_seconds:"));
    }

    #[test]
    fn a_missing_backup_directory_stops_a_command_but_not_the_daemon() {
        let share = tempfile::tempdir().expect("a directory");
        let config: ApiConfig = toml::from_str(WHOLE).expect("right");
        let config = ApiConfig { backup_folder: Some(share.path().join("ashlar")), ..config };
        assert!(config.repository().expect("it may be mounted later").is_some());
        assert!(config.existing_repository().is_err());
    }
}

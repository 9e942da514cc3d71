//! Builds the services that the configuration names, and serves them until shutdown.

mod certificate_files;
mod cluster_certificate;
mod identity_provider;
mod metrics;
mod mirror;
mod resources;
mod tls;

pub use metrics::daemon_id;

use crate::config::{ApiConfig, KeystoneConfig, NotificationsConfig};
use crate::error::DaemonError;
use crate::{master_key, nbd_probe, openrc};
use ashlar_admin_api::deployment::Deployment;
use ashlar_admin_api::{Admin, ApiMetrics};
use ashlar_http_client::https::pem;
use ashlar_trust::hosts::host_name;
use ashlar_types::ClusterId;
use ashlar_types::error_text::reasons;
use ashlar_volume_api::broker::Rabbit;
use ashlar_volume_api::core::Fault;
use ashlar_volume_api::core::secret::seal::MasterKey;
use ashlar_volume_api::glance::{GlanceOptions, Images};
use ashlar_volume_api::http::{Api, Logins, ServeLimits, app, identity_routes, key_manager_routes, serve, whole};
use ashlar_volume_api::keystone::{Keystone, KeystoneOptions, Password};
use ashlar_volume_api::nova::{Nova, NovaOptions};
use ashlar_volume_api::service::Patrol;
use ashlar_volume_api::service::{Identity, NbdProbe, Parts, ProbeFuture, Service};
use ashlar_wire_control::ControlClient;
use resources::Resources;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::runtime::Builder;

/// How long requests under way may take when the process is asked to end.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(8);

/// Between two tries to reach the metadata service at the start.
const PAUSE: Duration = Duration::from_millis(200);
/// A certificate is refused at once, so without a limit the warning would appear several times a second.
const WARNING_PERIOD: Duration = Duration::from_secs(10);
/// A host waits for its answer meanwhile.
const PROBE_PATIENCE: Duration = Duration::from_secs(5);
const MASTER_KEY_CHECK_PERIOD: Duration = Duration::from_secs(10);

/// Asks a gateway what an NBD client would.
struct AsClient;

impl NbdProbe for AsClient {
    fn requires_tls<'a>(&'a self, address: &'a str) -> ProbeFuture<'a> {
        Box::pin(async move {
            // The hosts may reach what this one doesn't, so that is no reason to refuse them.
            nbd_probe::wait_whether_tls(address, PROBE_PATIENCE).await.unwrap_or_else(|error| {
                tracing::warn!(address, %error, "cannot determine whether the gateway requires TLS; returning connection info without TLS");
                false
            })
        })
    }
}

/// Runs the daemon on a runtime of its own until `shutdown` completes. `config` must have passed [`ApiConfig::check`].
pub fn run(
    config: ApiConfig,
    deployment: Arc<dyn Deployment>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), DaemonError> {
    let (built, what) = match threads() {
        // The calling thread does the work itself, which saves a handover for each task.
        1 => (Builder::new_current_thread().enable_all().build(), "cannot start the I/O runtime"),
        threads => (Builder::new_multi_thread().worker_threads(threads).enable_all().build(), "cannot start threads"),
    };
    let runtime = built.map_err(|source| DaemonError::Start { what, source: source.into() })?;
    let served = runtime.block_on(serve_api(config, deployment, shutdown));
    // Dropping it would wait for ever for a thread that a hanging share has blocked.
    runtime.shutdown_timeout(SHUTDOWN_GRACE);
    served
}

/// Two are enough for thousands of requests a second, and leave the others to whoever works for those who ask.
fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2).min(2)
}

async fn serve_api(
    config: ApiConfig,
    deployment: Arc<dyn Deployment>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), DaemonError> {
    let daemon = |what| move |source: std::io::Error| DaemonError::Start { what, source: source.into() };
    let control = config.connect()?;
    tokio::spawn(control.clone().keep_renewed());
    let mut ended = std::pin::pin!(shutdown);
    let (tls, https) = tokio::select! {
        tls = tls::start(&config, &control) => tls?.unzip(),
        () = &mut ended => return Ok(()),
    };
    let cluster = tokio::select! {
        cluster = find_cluster(&control) => cluster,
        () = &mut ended => return Ok(()),
    };
    let client = Arc::new(control.clone());
    let password = Password::default();
    let user = config.keystone.as_ref().map(|keystone| keystone_options(keystone, password.clone()));
    let parts = Parts {
        disks: Some(client.clone()),
        repository: config.repository()?,
        images: images(&config, user.clone())?,
        nova: nova(&config, user.clone())?,
        notifications: config.notifications.as_ref().map(NotificationsConfig::settings),
        nbd_probe: Some(Arc::new(AsClient)),
        place: Some(format!("{}/{}", host_name(), config.listen)),
        ..Parts::default()
    };
    let repository = parts.repository.clone();
    let service = Service::with(client, parts);
    // Before the identity begins: who finds the port taken leaves nothing behind.
    let listener = TcpListener::bind(config.listen).await.map_err(daemon("cannot listen on the `listen` address"))?;
    let resources = Resources::default();
    acquire_files(&config, &resources, &service, password).await;
    mirror::start(&config, &control, cluster, &resources).await?;
    ashlar_schedule::start(control.clone(), cluster, format!("{}/{}", host_name(), config.listen), repository)
        .map_err(daemon("cannot start the scheduler"))?;
    check_master_key(&service).await?;
    let (logins, identity): (Arc<dyn Logins>, _) = match user {
        Some(user) => (Arc::new(ask_keystone(user)?), None),
        None => {
            let identity = Arc::new(Identity::new(service.clone(), config.identity_url()));
            (identity.clone(), Some(identity))
        }
    };
    let api = Api {
        service: service.clone(),
        authenticate: logins.clone(),
        gateway: config.gateway.clone().unwrap_or_default(),
        iscsi_chap: config.iscsi_chap,
        public_endpoint: config.public_endpoint.clone(),
    };
    let of_identity = identity.clone().map(|identity| identity_routes(identity, config.public_endpoint.clone()));
    let others = of_identity.unwrap_or_default().merge(key_manager_routes(&api));
    let volume_api = app(api);
    let admin = Admin::new(ashlar_admin_api::Options {
        cluster,
        control: control.clone(),
        service: service.clone(),
        deployment,
        logins,
        volume_api: volume_api.clone(),
        is_https: config.endpoint().starts_with("https:"),
        history_file: config.history_path(),
    });
    let metrics = ApiMetrics::new(service.clone());
    let routes = whole(volume_api, Some(others.merge(admin.routes())), &cluster);
    let routes = metrics.clone().observe(ashlar_admin_api::redirect_browsers(routes));
    // Now that what stays is in its place: each password then has the same memory for its hash.
    if let Some(identity) = identity {
        begin(&config, &identity).await?;
        tokio::spawn(confine_admins(identity.clone()));
        tokio::spawn(identity_provider::watch(resources.clone(), identity));
        // The operator may keep these files read-only, and the API works without them.
        if let Err(error) = openrc::follow_tls(&config) {
            tracing::warn!(error = error.one_line(), "cannot update the URL and CA file in the openrc");
        }
    }
    let limits = ServeLimits { connections_max: config.connections_max, shutdown_grace: SHUTDOWN_GRACE };
    tracing::info!(address = %config.listen, url = config.endpoint(), "serving the volume API");
    let worker = service.clone();
    let work = tokio::spawn(async move { worker.work().await });
    if let Some(notifications) = config.notifications.clone() {
        let effect = "notifications are not sent, and are dropped when their backlog is full";
        let send = move |broker: Rabbit| async move {
            tokio::spawn(async move { service.notify(&broker).await });
        };
        resources.acquire(effect, move || broker(&notifications), send).await;
    }
    tokio::spawn(resources.keep_reported(control.clone(), daemon_id(config.listen, &control)));
    tokio::spawn(admin.clone().watch_cluster());
    tokio::spawn(ashlar_notify::run(ashlar_notify::Options {
        control: control.clone(),
        cluster,
        instance: daemon_id(config.listen, &control).name,
        holder: format!("{}/{}", host_name(), config.listen),
        manual: ashlar_admin_api::is_manual_installed().then(|| config.endpoint() + ashlar_admin_api::MANUAL_PATH),
        notes_file: config.history_path().map(|it| it.with_file_name(format!("api-outage-{}", config.listen.port()))),
    }));
    let monitor = metrics::start(&config, &control, metrics, https).await;
    let stopping = tokio::sync::Notify::new();
    // This runs while the last requests finish, so that it adds nothing to the grace period.
    let stop = async {
        ended.await;
        stopping.notify_one();
        tokio::join!(monitor.stop(), admin.save_history());
    };
    tokio::join!(serve(listener, tls, routes, limits, stopping.notified()), stop);
    // What it leaves undone, another instance goes on with, or this one when it is back.
    work.abort();
    Ok(())
}

/// Daemons may start in any order: waits for the metadata service as long as it takes.
async fn find_cluster(control: &ControlClient) -> ClusterId {
    let mut warned_at: Option<Instant> = None;
    loop {
        match ashlar_ops::cluster_id(control).await {
            Ok(cluster) => return cluster,
            Err(error) if warned_at.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) => {
                warned_at = Some(Instant::now());
                tracing::warn!(error = reasons(&error), "waiting for the metadata service");
            }
            Err(_) => {}
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn acquire_files(config: &ApiConfig, resources: &Resources, service: &Arc<Service>, password: Password) {
    if let Some(path) = config.keystone.as_ref().map(|keystone| keystone.password_file.clone()) {
        let provide = move |read| async move { password.provide(read) };
        resources.acquire("nobody can sign in through Keystone", move || read_password(&path), provide).await;
    }
    if let Some(path) = config.master_key_file.clone() {
        let (watched, service) = (resources.clone(), service.clone());
        let provide = move |key: MasterKey| async move {
            service.provide_master_key(key);
            tokio::spawn(watch_master_key(watched, service));
        };
        let effect = "secrets, and volumes that OpenStack's hosts encrypt, cannot be created or opened";
        resources.acquire(effect, move || master_key::read(&path), provide).await;
    }
    // The repository opens these by itself for each operation, so they are only watched.
    let credentials = config.backup_s3.as_ref().and_then(|s3| s3.credentials_file.as_ref());
    let paths =
        Vec::from_iter(config.backup_folder.iter().chain(credentials).chain(&config.backup_passphrase_file).cloned());
    let open = move || paths.iter().try_for_each(|path| check_readable(path));
    resources.watch("backups and restores fail", open);
    if let Some(directory) = config.backup_folder.clone() {
        let (place, patrol) = (directory.display().to_string(), Arc::new(Mutex::new(Patrol::new(directory))));
        resources.watch("this host cannot restore or continue all backups", move || {
            let checked = patrol.lock().unwrap_or_else(PoisonError::into_inner).step();
            checked.map_err(|denied| DaemonError::Repository { place: place.clone(), source: denied.into() })
        });
    }
    if let Some(path) = config.tls.as_ref().and_then(|tls| tls.ca_file.clone()) {
        let effect = "clients that use the openrc cannot verify the API's certificate";
        resources.watch(effect, move || tls::check_ca_file(&path));
    }
}

fn check_readable(path: &Path) -> Result<(), DaemonError> {
    let opened = std::fs::File::open(path);
    opened.map(drop).map_err(|source| DaemonError::File { action: "open", path: path.to_owned(), source })
}

/// A key can be wrong from the start, or become so when an instance with another key stores the first secret.
async fn watch_master_key(resources: Resources, service: Arc<Service>) {
    loop {
        if let Ok(needed) = service.missing_master_key().await {
            let cause = needed.map(|name| {
                format!("master_key_file does not hold the master key {name}; restore that key, and restart the API")
            });
            resources.set("the cluster's secrets cannot be opened, and no new ones are stored", cause);
        }
        tokio::time::sleep(MASTER_KEY_CHECK_PERIOD).await;
    }
}

/// Says so where the cluster's keys can't be opened here. All that isn't encrypted can be used all the same.
async fn check_master_key(service: &Service) -> Result<(), DaemonError> {
    let missing = service.missing_master_key().await;
    let missing = missing.map_err(|source| DaemonError::Start {
        what: "cannot read the API's state from the metadata service",
        source: source.into(),
    })?;
    if let Some(name) = missing {
        tracing::error!(
            master_key = name,
            "master_key_file does not contain the master key that protects the keys of encrypted volumes; restore it \
             from your backup and restart the API. If the key is lost, so are those volumes: delete them, their \
             backups and all other secrets, and purge them with `ashlar bin purge NAME`, to use a new master key"
        );
    }
    Ok(())
}

/// The first instance ever makes the administrator of the built-in identity service.
async fn begin(config: &ApiConfig, identity: &Identity) -> Result<(), DaemonError> {
    let failed =
        |source: Fault| DaemonError::Start { what: "cannot initialize the identity service", source: source.into() };
    if identity.has_begun().await.map_err(failed)? {
        return Ok(());
    }
    let Some(path) = &config.openrc else {
        return Err(DaemonError::NoOpenrc);
    };
    // One that is there already is a person's choice, or was drawn by a start that was interrupted.
    let password = match openrc::password(path)? {
        Some(password) => password,
        None => openrc::create(path, config)?,
    };
    identity.begin(&password).await.map_err(failed)?;
    tracing::info!(openrc = %path.display(), "created the first administrator");
    Ok(())
}

/// Waits for level 8, from which `admin` in a project no longer counts for the cluster.
async fn confine_admins(identity: Arc<Identity>) {
    while !identity.confine_admins().await.unwrap_or(false) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn ask_keystone(user: KeystoneOptions) -> Result<Keystone, DaemonError> {
    Keystone::new(user).map_err(|source| DaemonError::Start { what: "cannot use Keystone", source: source.into() })
}

fn images(config: &ApiConfig, user: Option<KeystoneOptions>) -> Result<Option<Images>, DaemonError> {
    let Some(glance) = &config.glance else { return Ok(None) };
    let images = Images::new(GlanceOptions {
        url: glance.url.clone(),
        user,
        folder: glance.folder.clone(),
        cache: glance.cache_limits(),
    });
    images.map(Some).map_err(|source| DaemonError::Start { what: "cannot use Glance", source: source.into() })
}

fn nova(config: &ApiConfig, user: Option<KeystoneOptions>) -> Result<Option<Nova>, DaemonError> {
    let (Some(nova), Some(user)) = (&config.nova, user) else { return Ok(None) };
    let nova = Nova::new(NovaOptions {
        url: nova.url.clone(),
        user,
        pause: NovaOptions::PAUSE_DEFAULT,
        size_delay: NovaOptions::SIZE_DELAY_DEFAULT,
    });
    nova.map(Some).map_err(|source| DaemonError::Start { what: "cannot use Nova", source: source.into() })
}

fn broker(config: &NotificationsConfig) -> Result<Rabbit, DaemonError> {
    let broker = Rabbit::new(config.broker_options(), read_password(&config.password_file)?);
    if !config.tls {
        return Ok(broker);
    }
    let read = |path: &Path| {
        pem::authorities(path).map_err(|source| DaemonError::File { action: "read", path: path.to_owned(), source })
    };
    let secured = broker.with_tls(config.ca_file.as_deref().map(read).transpose()?);
    secured.map_err(|source| DaemonError::Start { what: "cannot use TLS for notifications", source: source.into() })
}

fn read_password(path: &Path) -> Result<Vec<String>, DaemonError> {
    let failed = |source| DaemonError::File { action: "read password", path: path.to_owned(), source };
    ashlar_system::secret::read_spellings(path).map_err(failed)
}

/// How the API's own user signs in.
fn keystone_options(config: &KeystoneConfig, password: Password) -> KeystoneOptions {
    KeystoneOptions {
        url: config.url.clone(),
        username: config.username.clone(),
        password,
        user_domain: config.user_domain.clone(),
        project: config.project.clone(),
        project_domain: config.project_domain.clone(),
        remember: Duration::from_secs(config.remember_seconds),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_broker_is_used_without_its_password_and_its_ca_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let [password_file, ca_file] = ["password", "ca"].map(|name| directory.path().join(name));
        let config = NotificationsConfig { password_file, tls: true, ca_file: Some(ca_file), ..Default::default() };
        let refusal = || broker(&config).expect_err("incomplete").one_line();
        assert!(refusal().contains("password: No such file"), "{}", refusal());
        std::fs::write(&config.password_file, "").expect("written");
        assert!(refusal().ends_with("password: it is empty"), "{}", refusal());
        std::fs::write(&config.password_file, "secret").expect("written");
        assert!(refusal().contains("/ca: "), "{}", refusal());
    }
}

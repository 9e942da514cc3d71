//! Checks of this host's configuration, certificates, secrets, disks and free space.

use super::finding::{Finding, summarize};
use crate::config::OsdDaemonConfig;
use crate::installation::{Config, Daemon, Installation};
use ashlar_trust::{Authority, Credentials, unix_now};
use ashlar_types::error_text::reasons;
use ashlar_types::{format_bytes, rounded_duration};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const FREE_BYTES_WARNING: u64 = 1 << 30;
const FREE_BYTES_ERROR: u64 = 64 << 20;

pub fn check(installation: &Installation) -> Vec<Finding> {
    let configs = || installation.daemons.iter().filter_map(|daemon| daemon.config.as_ref().ok());
    let certificates: BTreeSet<&Path> = configs().filter_map(Config::credentials).collect();
    let osds = configs().filter_map(|config| if let Config::Osd(osd) = config { Some(&**osd) } else { None });
    let growing = configs().filter_map(|config| match config {
        Config::Mds(mds) => Some(mds.data_dir.as_path()),
        Config::Osd(osd) => Some(osd.disk.as_path()).filter(|disk| disk.is_file()),
        Config::Api(api) => api.backup_folder.as_deref(),
        Config::Gateway(_) => None,
    });
    let file_systems: BTreeMap<u64, &Path> = growing
        .chain(installation.root.as_deref())
        .filter_map(|path| Some((path.metadata().ok()?.dev(), path)))
        .collect();
    let secrets = installation.secret_files();
    let mut findings = summarize("config", "every configuration is valid", installation.daemons.iter().map(config));
    findings.extend(summarize("certificates", "every certificate is valid", certificates.into_iter().map(certificate)));
    findings.extend(summarize("secrets", "every secret file is private", secrets.iter().map(|path| secret(path))));
    findings.extend(summarize("disks", "every disk holds its OSD", osds.map(disk)));
    findings.extend(file_systems.into_values().map(free_space));
    findings
}

fn config(daemon: &Daemon) -> Result<(), Finding> {
    let Err(error) = &daemon.config else { return Ok(()) };
    Err(Finding::error("config", error.one_line(), format!("correct the file, or {} cannot start", daemon.name)))
}

fn certificate(path: &Path) -> Result<(), Finding> {
    let invalid =
        |error| Finding::error("certificates", reasons(&error), "check the clock, and see docs/guide/security.md");
    let (credentials, now) = (Credentials::load(path).map_err(invalid)?, unix_now());
    credentials.check_time(now).map_err(|error| {
        let host = credentials.identity().name;
        let renew = match Authority::path_beside(path).exists() {
            true => "start its daemon, which renews it with this host's CA key".to_owned(),
            false => format!(
                "run `ashlar host add {host}` on an administrator's host, and paste the token into `ashlar join -` here"
            ),
        };
        Finding::error("certificates", reasons(&error), format!("check the clock; if it is right, {renew}"))
    })?;
    let certificate = credentials.certificate();
    let left = certificate.expires_at.saturating_sub(now);
    // Renewal begins when two thirds are left, so by now it has been failing for a long time.
    if left < certificate.lifetime() / 3 {
        let message = format!("{} expires in {}", path.display(), rounded_duration(left));
        return Err(Finding::warning("certificates", message, "start its daemon, or see in its log why renewal fails"));
    }
    Ok(())
}

fn secret(path: &Path) -> Result<(), Finding> {
    let shown = path.display();
    match path.metadata() {
        Ok(file) if file.mode() & 0o007 == 0 => Ok(()),
        Ok(_) => Err(Finding::error("secrets", format!("{shown} is open to all users"), format!("chmod o= {shown}"))),
        Err(error) => {
            let remedy = "restore the file, or run this command as its owner";
            Err(Finding::error("secrets", format!("cannot inspect {shown}: {error}"), remedy))
        }
    }
}

fn disk(config: &OsdDaemonConfig) -> Result<(), Finding> {
    let failed = |problem: String| {
        let message = format!("the disk {} of {} {problem}", config.disk.display(), config.osd);
        Finding::error("disks", message, "look for it with `ashlar disk list`, and see docs/guide/recover.md")
    };
    if let Some(error) = ashlar_osd::why_disk_is_absent(config) {
        return Err(failed(format!("cannot be opened: {error}")));
    }
    let path = ashlar_osd::locate(config).map_err(|error| failed(format!("is ambiguous: {error}")))?;
    match ashlar_osd::owner(&path) {
        Some(_) if ashlar_osd::holds(&path, config.owner()) => ashlar_osd::check_cache(config)
            .map_err(|error| Finding::error("disks", error.to_string(), "look for the cache with `ashlar disk list`")),
        Some((cluster, osd)) => Err(failed(format!("holds {osd} of cluster {cluster}"))),
        None => Err(failed("has no readable superblock".into())),
    }
}

fn free_space(path: &Path) -> Finding {
    let Some(space) = ashlar_host_space::measure_at(path) else {
        return Finding::skipped("free-space", format!("the file system of {} reports no size", path.display()));
    };
    let message = format!("the file system of {} has {} free", path.display(), format_bytes(space.available));
    let remedy = "delete files there, or extend the file system";
    match space.available {
        0..FREE_BYTES_ERROR => Finding::error("free-space", message, remedy),
        FREE_BYTES_ERROR..FREE_BYTES_WARNING => Finding::warning("free-space", message, remedy),
        _ => Finding::ok("free-space", message),
    }
}

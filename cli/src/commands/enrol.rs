//! `ashlar init` and `ashlar join`: set up this host, and print the next steps.

use crate::args::{InitArgs, JoinArgs, SiteArgs};
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::host_folder::HostFile;
use ashlar_deploy::place::Place;
use ashlar_deploy::setup::enrol::{self, Enrolment, InitOptions, JoinOptions, SiteOptions, start_option};
use ashlar_deploy::setup::invitations::Invited;
use ashlar_trust::{JoinToken, Role, span, unix_now};
use ashlar_types::Name;
use serde::Serialize;
use std::io::Read;
use std::net::IpAddr;
use std::path::PathBuf;

const TOKEN_BYTES_MAX: u64 = 16 << 10;

pub async fn init(args: InitArgs) -> Result<Output, CliError> {
    let InitArgs { address, name, hosts, mds_nodes, default_pool, certificate_lifetime, existing_cluster, site } = args;
    let site = site_options(site);
    let options =
        InitOptions { address, name, hosts, mds_nodes, default_pool, certificate_lifetime, existing_cluster, site };
    let mut output = report(enrol::init(options).await?);
    if existing_cluster.is_some() {
        output.human.push_str("\nNext, enable TLS on each daemon as docs/guide/security.md describes.");
    }
    Ok(output)
}

pub async fn join(args: JoinArgs) -> Result<Output, CliError> {
    let JoinArgs { token, address, rename, site } = args;
    let token: JoinToken = token_text(token)?.parse()?;
    Ok(report(enrol::join(token, JoinOptions { address, rename, site: site_options(site) }).await?))
}

fn site_options(SiteArgs { start, dir, storage_address, rack, zone }: SiteArgs) -> SiteOptions {
    SiteOptions { start, dir, storage_address, rack, zone }
}

/// Returns a token argument, or standard input if the argument is `-`.
pub(super) fn token_text(mut text: String) -> Result<String, CliError> {
    if text == "-" {
        let read = std::io::read_to_string(std::io::stdin().take(TOKEN_BYTES_MAX));
        text = read.map_err(|source| CliError::System { what: "cannot read the token", source })?;
    }
    Ok(text)
}

fn report(enrolment: Enrolment) -> Output {
    let Enrolment { folder, host, started, mut next, invited: hosts } = enrolment;
    let HostFile { cluster, name, mds, storage_address, .. } = host;
    let roles: Vec<Role> = folder.keyring().roles().collect();
    let (path, words) = (folder.root().display(), super::host::words(&roles));
    if !Place::or_default(None).is_ok_and(|place| place == Place::Host(folder.clone())) {
        next.insert(0, format!("export ASHLAR_CLUSTER={path}"));
    }
    let mut text = format!("This is {name} of cluster {cluster}, with the roles {words}. Its files are in {path}.");
    if !started.is_empty() {
        text.push_str(&format!("\nEnabled and running: {}.", started.join(", ")));
    }
    if !next.is_empty() {
        text.push_str(&format!("\nNext steps on this host:\n  {}", next.join("\n  ")));
    }
    for Invited { name, roles, expires_at, token } in &hosts {
        let (left, roles) = (span(expires_at.saturating_sub(unix_now())), super::host::words(roles));
        let option = start_option(!started.is_empty());
        text.push_str(&format!("\n\nRun this on {name} within {left}. Keep it secret: it grants the roles {roles}."));
        text.push_str(&format!("\nashlar join {token}{option}"));
    }
    let folder = folder.root().to_owned();
    Output::new(text, EnrolmentJson { cluster, name, roles, folder, mds, storage_address, started, hosts })
}

#[derive(Serialize)]
struct EnrolmentJson {
    cluster: String,
    name: Name,
    roles: Vec<Role>,
    folder: PathBuf,
    mds: Vec<String>,
    storage_address: IpAddr,
    /// Names of systemd units.
    started: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hosts: Vec<Invited>,
}

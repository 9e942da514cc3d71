//! `ashlar init` and `ashlar join`: set up this host, and print the next steps.

use super::host;
use crate::args::{InitArgs, JoinArgs, SiteArgs};
use crate::commands::prompt;
use crate::error::CliError;
use crate::output::Output;
use ashlar_deploy::host_folder::HostFile;
use ashlar_deploy::place::Place;
use ashlar_deploy::setup::dashboard::Dashboard;
use ashlar_deploy::setup::enrol::{self, Enrolment, InitOptions, JoinOptions, SiteOptions, start_option};
use ashlar_deploy::setup::invitations::Invited;
use ashlar_trust::{JoinToken, Role, unix_now};
use ashlar_types::{Name, rounded_duration};
use serde::Serialize;
use std::io::{IsTerminal, Read};
use std::net::IpAddr;
use std::path::PathBuf;

const TOKEN_BYTES_MAX: u64 = 16 << 10;

pub async fn init(args: InitArgs) -> Result<Output, CliError> {
    let InitArgs {
        address,
        name,
        hosts,
        witness,
        mds_nodes,
        default_pool,
        certificate_lifetime,
        existing_cluster,
        site,
    } = args;
    let join_options = [start_option(site.start), if site.no_dashboard { " --no-dashboard" } else { "" }].concat();
    let site = site_options(site);
    let options = InitOptions {
        address,
        name,
        hosts,
        witness,
        mds_nodes,
        default_pool,
        certificate_lifetime,
        existing_cluster,
        site,
    };
    let mut output = report(enrol::init(options).await?, &join_options);
    if existing_cluster.is_some() {
        output.human.push_str("\nNext, enable TLS on each daemon as docs/guide/security.md describes.");
    }
    Ok(output)
}

pub async fn join(args: JoinArgs) -> Result<Output, CliError> {
    let JoinArgs { token, address, rename, witness, site } = args;
    let token: JoinToken = token_text(token)?.parse()?;
    Ok(report(enrol::join(token, JoinOptions { address, rename, witness, site: site_options(site) }).await?, ""))
}

fn site_options(site: SiteArgs) -> SiteOptions {
    let SiteArgs { start, no_dashboard, dashboard_listen, dir, storage_address, rack, zone } = site;
    SiteOptions { start, no_dashboard, dashboard_listen, dir, storage_address, rack, zone }
}

/// Returns a token argument, or standard input if the argument is `-`.
pub fn token_text(mut text: String) -> Result<String, CliError> {
    if text == "-" && std::io::stdin().is_terminal() {
        text = prompt::secret("token", "Paste the token:")?;
    } else if text == "-" {
        let read = std::io::read_to_string(std::io::stdin().take(TOKEN_BYTES_MAX));
        text = read.map_err(|source| CliError::System { what: "cannot read the token", source })?;
    }
    Ok(text)
}

/// The password itself is not printed, because this output often ends up in logs.
fn describe(dashboard: &Dashboard) -> String {
    let mut lines = vec![format!("\nDashboard: {}", dashboard.url)];
    if !dashboard.others.is_empty() {
        lines.push(format!("It is also at {}", dashboard.others.join(" and ")));
    }
    lines.push(match &dashboard.openrc {
        _ if dashboard.uses_keystone => "Sign in with your Keystone account.".to_owned(),
        Some(path) => {
            format!("Sign in as admin. `grep OS_PASSWORD {}` prints the password; keep a copy.", path.display())
        }
        None => "Sign in as admin, with the same password as on the first host.".to_owned(),
    });
    lines.extend(
        dashboard
            .ca_file
            .iter()
            .map(|path| format!("Browsers warn about its certificate unless they trust the CA in {}.", path.display())),
    );
    lines.join("\n  ")
}

fn role_words(roles: &[Role], is_witness: bool) -> String {
    if is_witness { "of a witness".to_owned() } else { host::words(roles) }
}

/// `join_options` ends each printed join command. The shell runs `echo` itself, so no process list shows the token.
pub fn join_commands(hosts: &[Invited], join_options: &str) -> String {
    let mut text = String::new();
    for Invited { name, roles, expires_at, token, witness } in hosts {
        let (left, roles) = (rounded_duration(expires_at.saturating_sub(unix_now())), role_words(roles, *witness));
        let option = if *witness { " --witness" } else { "" };
        text.push_str(&format!("\n\nRun this on {name} within {left}. Keep it secret: it grants the roles {roles}."));
        text.push_str(&format!("\necho {token} | ashlar join -{option}{join_options}"));
    }
    text
}

fn report(enrolment: Enrolment, join_options: &str) -> Output {
    let Enrolment { folder, host, started, mut next, invited: hosts, dashboard } = enrolment;
    let HostFile { cluster, name, mds, storage_address, .. } = host;
    let roles: Vec<Role> = folder.keyring().roles().collect();
    let (path, words) = (folder.root().display(), role_words(&roles, folder.keyring().is_of_witness()));
    if !Place::or_default(None).is_ok_and(|place| place == Place::Host(folder.clone())) {
        next.insert(0, format!("export ASHLAR_CLUSTER={path}"));
    }
    let mut text = format!("This is {name} of cluster {cluster}, with the roles {words}. Its files are in {path}.");
    if !started.is_empty() {
        text.push_str(&format!("\nEnabled and running: {}.", started.join(", ")));
    }
    text.extend(dashboard.as_ref().map(describe));
    if !next.is_empty() {
        text.push_str(&format!("\nNext steps on this host:\n  {}", next.join("\n  ")));
    }
    text.push_str(&join_commands(&hosts, join_options));
    let folder = folder.root().to_owned();
    let (dashboard, openrc) = dashboard.map_or((None, None), |it| (Some(it.url), it.openrc));
    let json = EnrolmentJson { cluster, name, roles, folder, mds, storage_address, started, dashboard, openrc, hosts };
    Output::new(text, json)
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
    /// The URL of this host's dashboard, if it was started.
    dashboard: Option<String>,
    /// The file with the first administrator's password, if it is on this host.
    openrc: Option<PathBuf>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hosts: Vec<Invited>,
}

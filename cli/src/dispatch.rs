//! Runs a parsed command, and connects to the cluster if the command needs it.

use crate::args::{
    self, AuditCommand, ChaosCommand, Command, CommandLine, DeviceCommand, GatewayAction, GenerateCommand, Global,
    IdentityCommand, KeyCheckArgs, KeyCommand, MdsAction, OsdAction, SiteCommand,
};
use crate::commands::cluster::{down, enrol, host, mds, settings, up, upgrade};
use crate::commands::diagnostics::{bench, chaos, chaos_run, doctor, support_bundle};
use crate::commands::front_end::{attach_list, device, gateway, iscsi, nvme};
use crate::commands::image::image_cache;
use crate::commands::layout::{balance, explain, site, what_if};
use crate::commands::monitoring::{events, health, metrics, notify, perf, status, top};
use crate::commands::osd::{self, adopt, disk_list, drain, inspect, osd_cache, osd_set, scrub};
use crate::commands::pool::{self, df};
use crate::commands::protect::mds_backup::{self, takeover};
use crate::commands::protect::{backup, mirror, protection, schedule};
use crate::commands::security::{audit, authority, ca, data_path, identity, key, login, oidc, totp};
use crate::commands::volume::{self, bin, qos, wipe};
use crate::commands::{job, snapshot};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{self, Output};
use crate::{completion, daemon, help, names, tenant};
use ashlar_deploy::disk;
use ashlar_deploy::place::Place;
use ashlar_trust::Role;
use clap::ArgMatches;
use std::time::Duration;

const LONG_COMMAND: Duration = Duration::from_secs(2);

pub fn run(command_line: CommandLine, given: &ArgMatches) -> Result<Output, CliError> {
    let switch = std::env::var_os("ASHLAR_API").unwrap_or_default();
    if tenant::is_chosen(&command_line, &switch.to_string_lossy())? {
        return block_on(tenant::run(command_line.command, given));
    }
    let Global { cluster: place, json, .. } = command_line.global;
    match command_line.command {
        Command::Mds(mds) => match (mds.command, mds.daemon) {
            (Some(action), _) => mds_action(place, action),
            (None, Some(args)) => daemon::mds::run(&args),
            (None, None) => {
                Err(CliError::Usage { what: "a subcommand or --config is required; see `ashlar mds --help`".into() })
            }
        },
        Command::Gateway(gateway) => match (gateway.command, gateway.daemon) {
            (None, Some(args)) => daemon::gateway::run(&args, &gateway.take_over),
            (Some(GatewayAction::Restart(args)), _) => block_on(gateway::restart(place, args)),
            (Some(GatewayAction::Disconnect { name, config, dry_run }), _) => {
                block_on(gateway::disconnect(&name, &config, dry_run))
            }
            (Some(GatewayAction::Readmit { name, config }), _) => block_on(gateway::readmit(&name, &config)),
            (Some(GatewayAction::List) | None, _) => ask(place, async |control, _| gateway::list(control).await),
        },
        Command::Audit(AuditCommand::Verify { file: Some(file), offline: true }) => audit::verify_offline(&file),
        Command::Client(args::ClientCommand::List { name }) => {
            ask(place, async |control, _| attach_list::run(control, name).await)
        }
        Command::Audit(command) => ask(place, async |control, _| audit::run(control, command).await),
        Command::Events(args) => ask(place, async |control, _| events::run(control, &args, json).await),
        Command::Upgrade(command) => ask(place, async |control, place| upgrade::run(control, place, command).await),
        Command::Api(args) => daemon::api::run(&args),
        Command::Agent(args) => block_on(daemon::agent::run(place, args)),
        Command::Csi(args) => daemon::csi::run(&args),
        Command::Osd(osd) => match (osd.command, osd.daemon) {
            (Some(action), _) => osd_action(place, action),
            (None, Some(args)) => daemon::osd::run(&args, osd.wait_for_disk),
            (None, None) => {
                Err(CliError::Usage { what: "a subcommand or --config is required; see `ashlar osd --help`".into() })
            }
        },
        Command::Init(args) => block_on(enrol::init(args)),
        Command::Device(DeviceCommand::Manager) => daemon::devices::run(),
        Command::Device(DeviceCommand::List) => device::list(),
        Command::Device(DeviceCommand::Check) => device::check(),
        Command::Device(DeviceCommand::Remove { name, force }) => block_on(device::remove(&name, force)),
        Command::Disk(command) => disk_list::run(place, command),
        Command::Join(args) => block_on(enrol::join(args)),
        Command::Host(command) => ask(place, async |control, place| host::run(control, place, command).await),
        Command::Down(args) => down::run(&args, place),
        Command::Up(args) => block_on(up::run(args, place, json)),
        Command::Status => ask(place, async |control, place| status::run(control, place).await),
        Command::Health(args) => ask(place, async |control, place| health::run(control, place, args).await),
        Command::Notify(command) => ask(place, async |control, _| notify::run(control, command).await),
        Command::Config(command) => ask(place, async |control, _| settings::run(control, command).await),
        Command::Doctor => block_on(doctor::run(place)),
        Command::SupportBundle(args) => support_bundle::run(place, args),
        Command::Df => ask(place, async |control, _| df::run(control).await),
        Command::Pool(command) => ask(place, async |control, _| pool::run(control, command).await),
        Command::Site(command) => site_command(place, command),
        Command::Balance(args) => {
            ask(place, async |control, _| balance::run(control, args.command.unwrap_or_default()).await)
        }
        Command::Ca(command) => ask(place, async |control, _| ca::run(control, command).await),
        Command::DataPath(command) => ask(place, async |control, _| data_path::run(control, command).await),
        Command::Key(KeyCommand::Check(ref args @ KeyCheckArgs { metadata: Some(ref metadata), .. })) => {
            block_on(key::check_backup(metadata, args))
        }
        Command::Key(command) => ask(place, async |control, place| key::run(control, place, command).await),
        Command::Explain(command) => ask(place, async |control, _| explain::run(control, command).await),
        Command::WhatIf(args) => ask(place, async |control, _| what_if::run(control, args).await),
        Command::Volume(command) => ask(place, async |control, place| volume::run(control, place, command, json).await),
        Command::Snapshot(command) => ask(place, async |control, _| snapshot::run(control, command, json).await),
        Command::Mirror(command) => ask(place, async |control, _| mirror::run(control, command).await),
        Command::Qos(command) => ask(place, async |control, _| qos::run(control, command).await),
        Command::Iscsi(command) => ask(place, async |control, _| iscsi::run(control, command).await),
        Command::Nvme(command) => ask(place, async |control, _| nvme::run(control, command).await),
        Command::Job(command) => ask(place, async |control, _| job::run(control, command).await),
        Command::Bin(command) => ask(place, async |control, _| bin::run(control, command).await),
        Command::Wipe(command) => ask(place, async |control, _| wipe::run(control, command).await),
        Command::Backup(args) => {
            names::use_cluster(place.clone());
            backup::run(place, args, json)
        }
        Command::ImageCache(command) => ask(place, async |control, _| image_cache::run(control, command).await),
        Command::Identity(IdentityCommand::Authority(command)) => {
            ask(place, async |control, _| authority::run(control, command).await)
        }
        Command::Identity(IdentityCommand::Oidc(command)) => {
            ask(place, async |control, _| oidc::run(control, command).await)
        }
        Command::Identity(IdentityCommand::ResetTotp(args)) => {
            ask(place, async |control, _| identity::reset_totp(control, args).await)
        }
        Command::Login(args) => block_on(login::login(args, json)),
        Command::Logout => block_on(login::logout()),
        Command::Totp(command) => block_on(totp::run(command)),
        Command::Identity(IdentityCommand::RestoreAdmin(args)) => block_on(identity::restore_admin(place, &args)),
        Command::Schedule(command) => ask(place, async |control, _| schedule::run(control, command).await),
        Command::Protection(args) => ask(place, async |control, _| protection::run(control, args).await),
        Command::Scrub(args) => ask(place, async |control, _| scrub::run(control, &args).await),
        Command::Top(args) => ask(place, async |control, _| top::run(control, &args, json).await),
        Command::Bench(args) => ask(place, async |control, _| bench::run(control, args).await),
        Command::Metrics => ask(place, async |control, _| metrics::run(control).await),
        Command::Perf(args) => ask(place, async |control, _| perf::run(control, &args, json).await),
        Command::Chaos(ChaosCommand::Run(args)) => chaos_run::run(place, *args),
        Command::Chaos(ChaosCommand::Allow(args)) => chaos_run::allow(place, &args),
        Command::Chaos(ChaosCommand::Clean(args)) => chaos_run::clean(place, &args),
        Command::Chaos(ChaosCommand::Sim(args)) => chaos::sim(&args, json),
        Command::Completion { shell } => Ok(Output::text(completion::script(shell))),
        Command::Complete { words } => Ok(Output::text(&completion::candidates(&words))),
        Command::Generate(GenerateCommand::Man { directory }) => {
            help::man::write_all(&directory).map(|()| Output::silent())
        }
        Command::Generate(GenerateCommand::Reference) => Ok(Output::text(&help::reference::render())),
    }
}

fn mds_action(place: Option<Place>, action: MdsAction) -> Result<Output, CliError> {
    match action {
        MdsAction::List => ask(place, async |control, _| mds::list(control).await),
        MdsAction::Add(args) => ask_as(Role::Mds, place, async |control, place| mds::add(control, place, args).await),
        MdsAction::Remove { id } => ask(place, async |control, _| mds::remove(control, id).await),
        MdsAction::TransferLeader { id } => ask(place, async |control, _| mds::transfer_leader(control, id).await),
        MdsAction::Backup { file, config: None, passphrase_file } => {
            ask(place, async |control, _| mds_backup::backup(control, &file, passphrase_file.as_deref()).await)
        }
        MdsAction::Backup { file, config: Some(config), passphrase_file } => {
            mds_backup::salvage(&config, &file, passphrase_file.as_deref())
        }
        MdsAction::VerifyBackup { file, passphrase_file } => mds_backup::verify(&file, passphrase_file.as_deref()),
        MdsAction::Restore(args) => mds_backup::restore(place, &args),
    }
}

fn site_command(place: Option<Place>, command: SiteCommand) -> Result<Output, CliError> {
    match command {
        SiteCommand::Status => ask(place, async |control, place| site::status(control, place).await),
        SiteCommand::Prefer { zone } => ask(place, async |control, _| site::prefer(control, zone).await),
        SiteCommand::Place { host, zone, clear } => {
            ask(place, async |control, _| site::place(control, host, zone.filter(|_| !clear)).await)
        }
        SiteCommand::Takeover { with, accept_data_loss } => block_on(takeover::run(place, &with, accept_data_loss)),
        SiteCommand::PrepareTakeover { file, mds } => block_on(takeover::prepare(place, &file, mds)),
    }
}

fn osd_action(place: Option<Place>, action: OsdAction) -> Result<Output, CliError> {
    match action {
        OsdAction::List => ask(place, async |control, _| osd::list(control).await),
        OsdAction::Out { id } => ask(place, async |control, _| osd_set::out(control, id).await),
        OsdAction::In { id } => ask(place, async |control, _| osd_set::take_in(control, id).await),
        OsdAction::Drain { id, wait } => ask(place, async |control, _| drain::run(control, id, wait).await),
        OsdAction::Reweight { id, percent } => {
            ask(place, async |control, _| osd_set::reweight(control, id, percent).await)
        }
        OsdAction::Place(args) => ask(place, async |control, _| osd_set::place(control, args).await),
        OsdAction::Replace { id, with, wait } => {
            ask(place, async |control, _| drain::replace(control, id, with, wait).await)
        }
        OsdAction::Remove { id, force, accept_data_loss } => {
            ask(place, async |control, place| osd_set::remove(control, place, id, force, accept_data_loss).await)
        }
        OsdAction::Resync { id, pg } => ask(place, async |control, _| osd_set::resync(control, id, pg).await),
        OsdAction::Kill { id } => osd::kill(place, id),
        OsdAction::Start { id } => block_on(osd::start(place, id)),
        OsdAction::Create(args) => {
            ask_as(Role::Osd, place, async |control, place| osd::disk::create(control, place, args).await)
        }
        OsdAction::Adopt(args) => {
            ask_as(Role::Osd, place, async |control, place| adopt::run(control, place, args).await)
        }
        OsdAction::Cache(command) => {
            ask_as(Role::Osd, place, async |control, place| osd_cache::run(control, place, command).await)
        }
        OsdAction::GrantDisk { config, check } => Ok(disk::grant::run(config, check).map(|()| Output::silent())?),
        OsdAction::Inspect(args) => inspect::inspect(&args),
        OsdAction::Survey { disk, file, store } => mds_backup::survey(&store.on(&disk), &file),
        OsdAction::Fsck(args) => inspect::fsck(&args),
    }
}

/// Runs a command that needs the metadata service.
fn ask(
    place: Option<Place>,
    command: impl AsyncFnOnce(&Control, &Place) -> Result<Output, CliError>,
) -> Result<Output, CliError> {
    ask_as(Role::Admin, place, command)
}

/// The same for one that a host of this role may give too.
fn ask_as(
    role: Role,
    place: Option<Place>,
    command: impl AsyncFnOnce(&Control, &Place) -> Result<Output, CliError>,
) -> Result<Output, CliError> {
    let place = Place::or_default(place)?;
    let control = Control::new(place.mds_addresses()?, place.credentials(role)?.as_deref())?;
    names::use_cluster(Some(place.clone()));
    block_on(async {
        let client = control.client().clone();
        // A long command, such as an export, must keep up with a CA replacement to reach the OSDs.
        let following = tokio::spawn(async move {
            tokio::time::sleep(LONG_COMMAND).await;
            client.keep_following_replacements().await;
        });
        let output = command(&control, &place).await?;
        following.abort();
        // No daemon looks after an administrator's certificate.
        if let Err(error) = control.client().follow_replacement().await {
            output::note(&format!("ashlar: cannot update the credentials for the CA replacement: {error}"));
        }
        if let Err(error) = control.client().renew_if_due().await {
            output::note(&format!("ashlar: cannot renew the certificate: {error}"));
        }
        Ok(output)
    })
}

pub fn block_on<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| CliError::System { what: "cannot start the async runtime", source })?;
    let done = runtime.block_on(work);
    // A thread may wait for a pipe that nobody writes to: the command doesn't wait for it.
    runtime.shutdown_background();
    done
}

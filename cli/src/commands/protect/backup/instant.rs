//! `ashlar backup restore --instant`: serves a backup to the cluster until the new volume's job has copied it.

use super::serve::{cannot_listen, secret_name, server};
use super::{failed, watched};
use crate::args::JobArgs;
use crate::args::backup::InstantArgs;
use crate::commands::job;
use crate::control::Control;
use crate::daemon::asked_to_end;
use crate::error::{CliError, reasons};
use crate::output::{self, Output};
use ashlar_backup::{BackupError, BackupId, BackupInfo, Backups, RestoreRequest};
use ashlar_driver_nbd::{Listen, Server, TlsServer};
use ashlar_types::control::{ControlRequest, MdsNode};
use ashlar_types::job::JobInfo;
use ashlar_types::source::{Contents, Source};
use ashlar_types::{Name, format_bytes};
use serde::Serialize;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

const RETRY_PAUSE: Duration = Duration::from_secs(2);

pub async fn restore(
    control: &Control,
    backups: &Backups,
    backup: &BackupInfo,
    request: &RestoreRequest,
    args: InstantArgs,
) -> Result<Output, CliError> {
    let (name, started, action) = (&request.name, Instant::now(), format!("restore {}", request.name));
    let address = listen_address(control, args.listen).await?;
    // The guest depends on this process, which must therefore outlive its terminal.
    let _hangups =
        signal(SignalKind::hangup()).map_err(|source| CliError::System { what: "cannot handle signals", source })?;
    let (read, exists) = watched(action.clone(), async |task| backups.pin(backup, name, task).await).await?;
    let unpin = async || watched(action.clone(), async |task| backups.repository().unpin(&read, task).await).await;
    if read.pinned_for.is_none() {
        output::note(
            "warning: the repository is read-only or full; keep the backup from expiring until the restore ends",
        );
    }
    let begun = async {
        let (server, source) = listen(control, backups, &read, address).await?;
        Ok::<_, BackupError>((server, backups.restore_instantly(&read, request, (source, exists), args.rate).await?))
    };
    let (server, job) = match begun.await {
        Ok(begun) => begun,
        Err(error) => {
            // The volume may exist although the reply was lost.
            if backups.check_not_read(&read).await.is_ok() {
                unpin().await?;
            }
            return Err(failed(action, error));
        }
    };
    output::note(&format!(
        "volume {name} can be attached now. This command serves its data until {} has copied it, so keep it running.",
        job.id
    ));
    tokio::select! {
        () = attend(control, job, args.rate) => {}
        signalled = asked_to_end() => {
            signalled?;
            let what = format!(
                "interrupted: volume {name} keeps its writes, and its reads of other data wait until you run `ashlar \
                 backup restore {} {name} --instant` with the same repository",
                read.id
            );
            return Err(CliError::Unavailable { what });
        }
    }
    server.shutdown().await;
    unpin().await?;
    // The job also ends when its volume is deleted.
    let (volume, seconds) = (control.volume(name.clone()).await?, started.elapsed().as_secs_f64());
    let text = format!(
        "volume {name} restored: {} in pool {}, in {seconds:.1} s",
        format_bytes(volume.size),
        volume.pool_name
    );
    Ok(Output::new(
        text,
        RestoredJson { backup: backup.id, name: volume.name, pool: volume.pool_name, size: volume.size, seconds },
    ))
}

/// The default is the address from which this host reaches the metadata service, which gateways can usually reach too.
async fn listen_address(control: &Control, given: Option<SocketAddr>) -> Result<SocketAddr, CliError> {
    let nodes: Vec<MdsNode> = control.call(ControlRequest::MdsList).await?;
    let own = || ashlar_system::route::source_address(&Vec::from_iter(nodes.into_iter().map(|node| node.address)));
    let address = given.or_else(|| Some(SocketAddr::new(own()?, 0))).filter(|address| !address.ip().is_unspecified());
    address.ok_or_else(|| CliError::Usage {
        what: "give --listen an address of this host that the gateways can reach".to_owned(),
    })
}

async fn listen(
    control: &Control,
    backups: &Backups,
    backup: &BackupInfo,
    address: SocketAddr,
) -> Result<(Server, Source), BackupError> {
    let export = secret_name();
    let (server, size) = server(backups.repository(), backup, &export).await?;
    let tls = control.client().credentials().map(|own| TlsServer::of_config(own.server_config(), &[])).transpose();
    let tls = tls.map_err(|error| BackupError::Refused(reasons(&error)))?;
    let (uses_tls, contents) = (tls.is_some(), Contents::Backup(backup.id.to_string()));
    let bound = server.listen_tcp(address, Listen { tls, inherited: None }).await;
    let address = bound.map_err(|error| cannot_listen(address, &error))?.to_string();
    Ok((server, Source { address, export, size, contents, uses_tls }))
}

/// Guests go on reading while the metadata service is down, so that must not end the server.
async fn attend(control: &Control, job: JobInfo, rate: Option<u64>) {
    let (mut shown, args) = (None, JobArgs { rate, no_wait: false });
    let interrupted = "the job and the guest's reads wait until you repeat it";
    while let Err(error) = job::attend_warning(control, job.clone(), args, interrupted).await {
        if shown.replace(reasons(&error)) != Some(reasons(&error)) {
            output::note(&format!("warning: {}; the backup is still served", reasons(&error)));
        }
        if job::list(control).await.is_ok_and(|jobs| jobs.iter().all(|other| other.id != job.id)) {
            return;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

#[derive(Serialize)]
struct RestoredJson {
    backup: BackupId,
    name: Name,
    pool: Name,
    size: u64,
    seconds: f64,
}

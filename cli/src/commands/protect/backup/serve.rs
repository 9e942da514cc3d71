//! `ashlar backup serve`, and the NBD server that an instant restore also uses.

use super::repository::Opened;
use super::watched;
use crate::args::backup::ServeArgs;
use crate::error::CliError;
use crate::output::{self, Output};
use ashlar_backup::{BackupDevice, BackupError, BackupId, BackupInfo, Repository};
use ashlar_driver_nbd::protocol::spec::NBD_EPERM;
use ashlar_driver_nbd::protocol::{Failure, Snapshot};
use ashlar_driver_nbd::{Export, ExportEntry, ExportFuture, Exports, Later, Limits, Listen, OpenError, Peer, Server};
use ashlar_ops::nbd_uri;
use ashlar_types::{BlockDevice, BlockError, BlockReply, BlockRequest, Completions, DeviceInfo};
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Clone)]
struct Served {
    name: String,
    device: BackupDevice,
    /// The last error that was shown. Clients see only an error number, and may retry for hours.
    shown: Arc<Mutex<String>>,
}

/// A server with one export, which it does not list, because the name is what opens it.
pub(super) async fn server(
    repository: &Repository,
    backup: &BackupInfo,
    name: &str,
) -> Result<(Server, u64), BackupError> {
    let device = BackupDevice::open(repository, backup).await?;
    let (size, served) = (device.info().size, Served { name: name.to_owned(), device, shown: Arc::default() });
    Ok((Server::new(Arc::new(served), Limits::default()), size))
}

pub(super) fn secret_name() -> String {
    BackupId::random().to_string()
}

pub(super) fn cannot_listen(place: impl std::fmt::Display, error: &std::io::Error) -> BackupError {
    BackupError::Refused(format!("cannot listen on {place}: {error}"))
}

pub async fn serve(opened: &Opened, args: ServeArgs, as_json: bool) -> Result<Output, CliError> {
    let (backup, repository) = (opened.backup(&args.id).await?, &opened.repository);
    let name = args.export.unwrap_or_else(secret_name);
    watched(format!("serve backup {}", backup.id), async |task| {
        let work = async {
            let (server, _) = server(repository, &backup, &name).await?;
            let uri = if let Some(path) = &args.socket {
                server
                    .listen_unix(path, Listen::default())
                    .await
                    .map_err(|error| cannot_listen(path.display(), &error))?;
                nbd_uri::unix(&path.to_string_lossy(), &name)
            } else {
                let bound = server.listen_tcp(args.listen, Listen::default()).await;
                nbd_uri::tcp(
                    &bound.map_err(|error| cannot_listen(args.listen, &error))?.to_string(),
                    &name,
                    false,
                    None,
                )
            };
            output::note(&format!("serving backup {} of {} read-only until Ctrl-C, at:", backup.id, backup.volume));
            // The export is of use even if nobody reads this.
            let _ = output::print_line(&if as_json { serde_json::json!({ "uri": uri }).to_string() } else { uri });
            task.cancelled().await;
            server.shutdown().await;
            Ok(())
        };
        repository.protecting(&backup.directory, task, work).await
    })
    .await?;
    Ok(Output::silent())
}

impl Exports for Served {
    fn list<'a>(&'a self, _: &'a Peer) -> ExportFuture<'a, Vec<ExportEntry>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn open<'a>(&'a self, name: &'a str, _: &'a Peer) -> ExportFuture<'a, Arc<dyn Export>> {
        let found = (name == self.name).then(|| Arc::new(self.clone()) as Arc<dyn Export>);
        Box::pin(async move { found.ok_or_else(|| OpenError::Unknown("there is no export of that name".to_owned())) })
    }
}

impl Export for Served {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn device(&self) -> Arc<dyn BlockDevice> {
        Arc::new(self.clone())
    }

    fn grant(&self) -> u64 {
        0
    }

    fn caches_reads(&self) -> bool {
        true
    }

    fn snapshots(&self) -> ExportFuture<'_, Vec<Snapshot>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn size(&self) -> u64 {
        self.device.info().size
    }

    fn is_resizable(&self) -> bool {
        false
    }

    fn resize(&self, _: u64) -> Later<'_, Result<(), Failure>> {
        Box::pin(async { Err(Failure::new(NBD_EPERM, "a backup is read-only")) })
    }

    fn revoked(&self) -> Later<'_, ()> {
        Box::pin(std::future::pending())
    }
}

impl BlockDevice for Served {
    fn info(&self) -> DeviceInfo {
        self.device.info()
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        let showing: Arc<dyn Completions> = Arc::new(Showing(self.shown.clone(), completions.clone()));
        self.device.submit(request, &showing);
    }
}

struct Showing(Arc<Mutex<String>>, Arc<dyn Completions>);

impl Completions for Showing {
    fn complete(&self, tag: u64, result: Result<BlockReply, BlockError>) {
        if let Err(BlockError::Medium { detail }) = &result
            && std::mem::replace(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner), detail.clone()) != *detail
        {
            output::note(&format!("warning: cannot read the backup: {detail}"));
        }
        self.1.complete(tag, result);
    }
}

//! `ashlar osd grant-disk`: gives the daemons' user the disks of this host's OSDs, and no other disks.
//!
//! Root runs this on a configuration that the daemons' user can edit, so the superblock decides and the path does not.

use crate::config::{self, OsdDaemonConfig};
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::setup::osd_journal::Journal;
use ashlar_osd::owners;
use ashlar_system::FOLDER_DEFAULT;
use ashlar_system::account::{Account, USER};
use rustix::fs::{Mode, OFlags};
use std::fs::{File, Metadata};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, chown};
use std::path::{Path, PathBuf};

pub fn run(config: Option<PathBuf>, check: Option<PathBuf>) -> Result<(), DeployError> {
    if let Some(device) = check {
        let folder = HostFolder::new(Path::new(FOLDER_DEFAULT))?;
        let journal = Journal(&folder);
        // Formatting causes a udev event while the OSD is still pending.
        if owners(&device).into_iter().all(|(osd, _)| journal.pending(osd).or_else(|| journal.finished(osd)).is_none())
        {
            return Err(DeployError::Precondition { what: format!("{} holds no OSD of this host", device.display()) });
        }
    }
    if let Some(path) = config {
        grant_device(&config::read(&path)?)?;
    }
    Ok(())
}

fn grant_device(config: &OsdDaemonConfig) -> Result<(), DeployError> {
    let missing =
        || DeployError::Precondition { what: format!("the user {USER} does not exist; run `systemd-sysusers`") };
    let account = Account::of_daemons().ok_or_else(missing)?;
    let mut drives = [ashlar_osd::locate(config)?].into_iter().chain(ashlar_osd::locate_cache(config)?);
    drives.try_for_each(|drive| give(&drive, config, account, |found| found.file_type().is_block_device()))
}

/// Gives the owner of the host's directory the drives that a command has just set up, which may be files.
pub(crate) fn grant_new<'a>(
    folder: &HostFolder,
    config: &OsdDaemonConfig,
    drives: impl IntoIterator<Item = &'a PathBuf>,
) -> Result<(), DeployError> {
    let Some(account) = Account::inherited_from(folder.keyring().directory()) else { return Ok(()) };
    drives.into_iter().try_for_each(|drive| give(drive, config, account, |_| true))
}

/// Does nothing if the disk is absent or holds something else.
fn give(path: &Path, config: &OsdDaemonConfig, to: Account, accepts: fn(&Metadata) -> bool) -> Result<(), DeployError> {
    // The descriptor pins the inode, so that a link cannot be redirected between the check and the change.
    let Ok(file) = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).map(File::from) else {
        return Ok(());
    };
    let pinned = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    if !file.metadata().is_ok_and(|found| accepts(&found))
        || owners(&pinned).iter().all(|(osd, _)| *osd != config.owner())
    {
        return Ok(());
    }
    // The group stays, because the daemons' group is for NBD clients.
    chown(&pinned, Some(to.uid), None).map_err(|source| DeployError::File {
        action: "change the owner of",
        path: path.into(),
        source,
    })
}

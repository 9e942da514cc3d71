//! The commands' side: checks the kernel and a device's users, starts the manager, and asks it.

use super::protocol::{self, Reply, Request};
use super::record::{Mapping, Record};
use super::{DIRECTORY, create_public_directory, file_error, pid_path, socket_path};
use crate::disk::inventory;
use crate::disk::users::{self, Storage};
use crate::error::DeployError;
use crate::{process, subprocess};
use ashlar_driver_ublk::Control;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const UNIT: &str = "ashlar-devices.service";
const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_PERIOD: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);
/// The programs that udev runs open a device briefly after each change.
const USERS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub struct Support {
    pub can_resize: bool,
}

/// Fails unless this process can create devices. It loads the kernel's module if necessary.
pub fn check_support() -> Result<Support, DeployError> {
    open_control().map(|control| Support { can_resize: control.can_resize() })
}

fn check_root() -> Result<(), DeployError> {
    let what = "only root can manage this host's devices; run the command as root".to_owned();
    if ashlar_system::account::is_root() { Ok(()) } else { Err(DeployError::Precondition { what }) }
}

pub(super) fn open_control() -> Result<Control, DeployError> {
    check_root()?;
    let mut opened = Control::open();
    if opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        // The second attempt shows whether it has worked.
        let _ = subprocess::output(Command::new("/sbin/modprobe").arg("ublk_drv"), START_TIMEOUT);
        opened = Control::open();
    }
    opened.map_err(|error| DeployError::Precondition {
        what: format!(
            "this host cannot create ublk devices ({}: {error}); they need Linux 6.12 or later with the module \
             ublk_drv and io_uring. Attach the volume over NVMe/TCP, iSCSI or NBD instead",
            Control::PATH
        ),
    })
}

pub fn is_manager_running() -> Result<bool, DeployError> {
    Ok(process::running(&pid_path())?.is_some())
}

/// Returns when the block device exists.
pub fn map(mapping: Mapping) -> Result<Record, DeployError> {
    ask(&Request::Map(mapping))
}

/// Removes a device even if it is in use, which fails its requests. See [`open_unused`].
pub fn unmap(record: Record) -> Result<(), DeployError> {
    ask(&Request::Unmap(record)).map(drop)
}

/// Fails if the device is in use, and otherwise writes out its cached data. Nothing can mount it while the file is open.
pub fn open_unused(record: &Record) -> Result<Option<File>, DeployError> {
    if open_control()?.state(record.kernel()).is_ok_and(|state| state.is_none()) {
        return Ok(None);
    }
    let (path, deadline) = (record.path(), Instant::now() + USERS_TIMEOUT);
    loop {
        let user = match rustix::fs::open(&path, OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC, Mode::empty()) {
            Ok(file) => match user_of(&path) {
                Some(user) => user,
                None => {
                    let file = File::from(file);
                    return file.sync_all().map(|()| Some(file)).map_err(file_error("flush", &path));
                }
            },
            Err(Errno::BUSY) => "mounted, or held by swap, LVM, RAID or a program".to_owned(),
            Err(Errno::NOENT | Errno::NXIO) => return Ok(None),
            Err(errno) => return Err(file_error("open", &path)(errno.into())),
        };
        if Instant::now() > deadline {
            let disk = &record.mapping.target.disk;
            let what = format!(
                "{}, the device of {disk}, is {user}; release it and try again. `ashlar device remove --force {disk}` \
                 removes it anyway, and loses writes that are still cached",
                path.display()
            );
            return Err(DeployError::Precondition { what });
        }
        std::thread::sleep(PAUSE);
    }
}

/// A user that does not claim the device exclusively.
fn user_of(path: &Path) -> Option<String> {
    let paths = [vec![path.to_owned()], inventory::partitions(path)].concat();
    if let Some(name) = paths.iter().flat_map(|path| inventory::loops_over(path)).next() {
        return Some(format!("used by the loop device {name}"));
    }
    let devices: Vec<Storage> = paths.iter().filter_map(|path| Storage::at(path)).collect();
    let open = users::open_devices(Path::new("/proc"));
    let mut pids = open.iter().filter(|open| devices.contains(&open.storage)).map(|open| open.pid);
    pids.find(|pid| *pid != std::process::id()).map(|pid| format!("open in process {pid}"))
}

fn ask(request: &Request) -> Result<Record, DeployError> {
    check_root()?;
    let (begin, mut started): (_, Option<Instant>) = (Instant::now(), None);
    loop {
        let asked = UnixStream::connect(socket_path()).and_then(|stream| {
            protocol::send(&stream, request)?;
            protocol::receive::<Reply>(&stream)
        });
        match asked {
            Ok(reply) => return reply.map_err(|what| DeployError::Unavailable { what }),
            Err(error) if begin.elapsed() > START_TIMEOUT => {
                let log = if has_unit() { format!("`journalctl -u {UNIT}`") } else { format!("{DIRECTORY}/log") };
                let what = format!("the device manager does not answer ({error}); see {log}");
                return Err(DeployError::Unavailable { what });
            }
            // A manager that was exiting has to be started again.
            Err(_) if started.is_none_or(|at| at.elapsed() > START_PERIOD) && !is_manager_running()? => {
                start_manager()?;
                started = Some(Instant::now());
            }
            Err(_) => std::thread::sleep(PAUSE),
        }
    }
}

fn has_unit() -> bool {
    let is_known = || subprocess::output(Command::new("systemctl").args(["cat", UNIT]), START_TIMEOUT).is_ok();
    Path::new("/run/systemd/system").exists() && is_known()
}

fn start_manager() -> Result<(), DeployError> {
    let failed = |source| DeployError::System { what: "cannot start the device manager", source };
    if has_unit() {
        let mut start = Command::new("systemctl");
        return subprocess::output(start.args(["start", UNIT]), START_TIMEOUT).map(drop).map_err(failed);
    }
    create_public_directory(Path::new(DIRECTORY))?;
    let mut command = Command::new(process::own_program().map_err(failed)?);
    command.args(["device", "manager"]).env(process::LOG_FILE_VARIABLE, Path::new(DIRECTORY).join("log"));
    command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map(drop).map_err(failed)
}

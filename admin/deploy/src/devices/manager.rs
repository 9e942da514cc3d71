//! The device manager's process. No request passes through it, so devices keep working while it is down, until their
//! gateway restarts.

use super::device::Device;
use super::protocol::{self, Reply, Request};
use super::record::{Mapping, Record, records};
use super::{DIRECTORY, create_public_directory, file_error, pid_path, remove_if_present, socket_path};
use crate::error::DeployError;
use crate::process;
use ashlar_driver_ublk::Control;
use ashlar_types::DiskName;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The manager exits if it has had no request for this long, and has no device.
const IDLE_TIME: Timespec = Timespec { tv_sec: 5, tv_nsec: 0 };
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The device of one name. It is locked during a request, so that a slow volume delays no other.
type Slot = Arc<Mutex<Option<Arc<Device>>>>;

struct Manager {
    control: Arc<Control>,
    slots: Mutex<BTreeMap<DiskName, Slot>>,
}

/// Returns when there is nothing left to manage.
pub fn run() -> Result<(), DeployError> {
    let control = Arc::new(super::client::open_control()?);
    create_public_directory(Path::new(DIRECTORY))?;
    let _held = process::hold_pid_file(&pid_path())?;
    let manager = Arc::new(Manager { control, slots: Mutex::default() });
    for record in records()? {
        let slot = manager.slot(&record.mapping.target.disk);
        *lock(&slot) = Some(watch(Device::adopt(manager.control.clone(), record))?);
    }
    let socket = socket_path();
    remove_if_present(&socket)?;
    let listener = UnixListener::bind(&socket).map_err(file_error("listen on", &socket))?;
    loop {
        if poll(&mut [PollFd::new(&listener, PollFlags::IN)], Some(&IDLE_TIME)) == Ok(1) {
            if let Err(error) = accept(&listener, &manager) {
                tracing::warn!(%error, "cannot accept a request");
                std::thread::sleep(Duration::from_millis(100));
            }
        } else if Arc::strong_count(&manager) == 1 && manager.forget_removed() {
            return remove_if_present(&socket);
        }
    }
}

fn accept(listener: &UnixListener, manager: &Arc<Manager>) -> io::Result<()> {
    let (stream, _) = listener.accept()?;
    if !rustix::net::sockopt::socket_peercred(&stream)?.uid.is_root() {
        return Ok(());
    }
    let manager = manager.clone();
    // If the command has gone, its request is carried out all the same.
    std::thread::Builder::new().name("request".into()).spawn(move || drop(manager.answer(&stream))).map(drop)
}

fn watch(device: Device) -> Result<Arc<Device>, DeployError> {
    let device = Arc::new(device);
    let watched = device.clone();
    let thread = std::thread::Builder::new().name("device".into()).spawn(move || watched.watch());
    thread.map(|_| device).map_err(|source| DeployError::System { what: "cannot start a thread", source })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Manager {
    fn slot(&self, name: &DiskName) -> Slot {
        lock(&self.slots).entry(name.clone()).or_default().clone()
    }

    /// Returns whether no device is left. No request may be in progress.
    fn forget_removed(&self) -> bool {
        let mut slots = lock(&self.slots);
        slots.retain(|_, slot| lock(slot).as_ref().is_some_and(|device| !device.is_removed()));
        slots.is_empty()
    }

    fn answer(&self, stream: &UnixStream) -> io::Result<()> {
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        let reply: Reply = match protocol::receive(stream) {
            Ok(Request::Map(mapping)) => self.map(mapping).map_err(|error| error.one_line()),
            Ok(Request::Unmap(record)) => self.unmap(record).map_err(|error| error.one_line()),
            Err(error) => Err(format!("the device manager cannot read the request: {error}")),
        };
        protocol::send(stream, &reply)
    }

    fn map(&self, mapping: Mapping) -> Result<Record, DeployError> {
        let slot = self.slot(&mapping.target.disk);
        let mut slot = lock(&slot);
        if let Some(device) = slot.as_ref().filter(|device| !device.is_removed()) {
            if device.mapping.nbd_socket == mapping.nbd_socket {
                device.refresh()?;
            }
            match (device.is_removed(), device.mapping == mapping, device.record().clone()) {
                (true, ..) => {}
                (false, true, record) => return Ok(record),
                (false, false, record) => return Err(name_taken(&record)),
            }
        }
        let device = slot.insert(watch(Device::create(self.control.clone(), mapping)?)?);
        Ok(device.record().clone())
    }

    fn unmap(&self, record: Record) -> Result<Record, DeployError> {
        let slot = self.slot(&record.mapping.target.disk);
        let device = lock(&slot).clone();
        // The command has checked the users of this device only, and not those of a successor.
        let device = device.filter(|device| device.record().mark == record.mark);
        device.map_or(Ok(()), |device| device.remove()).map(|()| record)
    }
}

fn name_taken(record: &Record) -> DeployError {
    let Mapping { target, gateway, .. } = &record.mapping;
    let what = format!(
        "{} is the device of {disk} at gateway {gateway:?} of cluster {}, and a host has one device for each name; if \
         nothing needs it, run `ashlar device remove {disk}`",
        record.path().display(),
        target.cluster,
        disk = target.disk
    );
    DeployError::Precondition { what }
}

//! One device in the manager: creates it, hands its queue to each new process of its gateway, and removes it.
//!
//! V1: a queue goes to a gateway only if the device had its mark while the queue was open. The kernel reuses numbers,
//!     and would otherwise send one volume's requests to another.
//! V2: a device has a record before it has a block device, and a link only while it has one.

use super::record::{Mapping, Record};
use crate::error::DeployError;
use ashlar_driver_ublk::{Control, DeviceState, Geometry, QueueShape};
use ashlar_gateway::device_protocol::{Action, Connection, Refusal, Reply, Status};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const POLL_PERIOD: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(10);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);
/// For a gateway that is starting or waits for a takeover.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(60);
/// If a server dies with every tag in use, Linux 6.12 notices only when a request times out. A timeout fails nothing.
const REQUEST_TIMEOUT_MS: &str = "1000";

pub struct Device {
    control: Arc<Control>,
    pub mapping: Mapping,
    /// It is locked during every change to the kernel's device.
    record: Mutex<Record>,
    is_removed: AtomicBool,
}

impl Device {
    pub fn adopt(control: Arc<Control>, record: Record) -> Device {
        Device { control, mapping: record.mapping.clone(), record: Mutex::new(record), is_removed: false.into() }
    }

    pub fn create(control: Arc<Control>, mapping: Mapping) -> Result<Device, DeployError> {
        let (mut connection, reply) = wait_for_gateway(&mapping)?;
        let Status { size, sector_size, read_only, .. } = reply.map_err(|refusal| unavailable(&mapping, refusal))?;
        let mut mark = [0; 8];
        ashlar_system::random::fill(&mut mark)?;
        let added = control.add(Geometry { size, sector_size, read_only }, u64::from_le_bytes(mark));
        let (kernel, shape) = added.map_err(kernel_error("cannot add a ublk device"))?;
        let record = Record { mapping, number: kernel.number, mark: kernel.mark, problem: None };
        let device = Device::adopt(control, record.clone());
        let mut start = || {
            record.save()?;
            device.hand_over(&record, &mut connection, shape)?;
            device.control.start(kernel).map_err(kernel_error("cannot start the ublk device"))?;
            publish(&record)
        };
        if let Err(error) = start() {
            device.remove()?;
            return Err(error);
        }
        tracing::info!(volume = %device.mapping.target.disk, device = %record.path().display(), "created a device");
        Ok(device)
    }

    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Acquire)
    }

    pub fn remove(&self) -> Result<(), DeployError> {
        self.remove_locked(&self.record())
    }

    fn remove_locked(&self, record: &Record) -> Result<(), DeployError> {
        // The link may belong to a later device by now.
        if self.is_removed() {
            return Ok(());
        }
        record.delete_link()?;
        self.control.remove(record.kernel()).map_err(kernel_error("cannot remove the ublk device"))?;
        record.delete()?;
        self.is_removed.store(true, Ordering::Release);
        tracing::info!(volume = %self.mapping.target.disk, device = %record.path().display(), "removed a device");
        Ok(())
    }

    /// Brings the device up to date at once, which may remove it.
    pub fn refresh(&self) -> Result<(), DeployError> {
        let (mut connection, reply) = wait_for_gateway(&self.mapping)?;
        self.apply(reply, &mut connection).map(drop)
    }

    /// Keeps the device up to date until it is removed.
    pub fn watch(&self) {
        let (mut kept, mut pause) = (None, RETRY_PAUSE_MIN);
        while !self.is_removed() {
            match self.check(kept.take()) {
                Ok((connection, true)) => {
                    // This returns early when the gateway ends. An error only causes an early check.
                    let _ = poll(&mut [PollFd::new(connection.socket(), PollFlags::IN)], Some(&POLL_PERIOD));
                    (kept, pause) = (Some(connection), RETRY_PAUSE_MIN);
                    continue;
                }
                Ok((connection, false)) => kept = Some(connection),
                Err(error) => self.report(&mut self.record(), Some(error.one_line())),
            }
            std::thread::sleep(pause);
            pause = RETRY_PAUSE_MAX.min(2 * pause);
        }
    }

    fn check(&self, connection: Option<Connection>) -> Result<(Connection, bool), DeployError> {
        let asked = connection.map_or_else(|| Connection::open(&self.mapping.nbd_socket), Ok).and_then(|mut to| {
            let reply = to.ask(&self.mapping.target, Action::Poll, None)?;
            Ok((to, reply))
        });
        let (mut connection, reply) = match asked {
            Ok(answered) => answered,
            Err(error) if self.state(&self.record())?.is_some() => return Err(unavailable(&self.mapping, error)),
            Err(error) => return self.remove().and(Err(unavailable(&self.mapping, error))),
        };
        let is_settled = self.apply(reply, &mut connection)?;
        Ok((connection, is_settled))
    }

    /// `None` if it has no block device any more, because another program has stopped it or its creation was cut off.
    fn state(&self, record: &Record) -> Result<Option<DeviceState>, DeployError> {
        let state = self.control.state(record.kernel()).map_err(kernel_error("cannot query the ublk device"))?;
        Ok(state.filter(|state| *state != DeviceState::Stopped))
    }

    /// Acts on the gateway's reply. Returns false if the kernel has not let go of the previous server yet.
    fn apply(&self, reply: Reply, connection: &mut Connection) -> Result<bool, DeployError> {
        let mut record = self.record();
        let status = match (reply, self.state(&record)?) {
            (_, None) => return self.remove_locked(&record).map(|()| true),
            (Err(Refusal::Revoked(reason)), _) => {
                tracing::warn!(volume = %self.mapping.target.disk, reason, "the device can no longer be served");
                return self.remove_locked(&record).map(|()| true);
            }
            (Err(refusal), _) => return Err(unavailable(&self.mapping, refusal)),
            (Ok(status), Some(DeviceState::Live(_))) if status.is_served => status,
            (Ok(status), Some(DeviceState::Waiting(shape))) => {
                // A manager that ended in the middle of a recovery has left only its last step.
                if !status.is_served {
                    match self.control.begin_recovery(record.kernel()) {
                        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => return Ok(false),
                        begun => begun.map_err(kernel_error("cannot resume the ublk device"))?,
                    }
                    self.hand_over(&record, connection, shape)?;
                }
                self.control.end_recovery(record.kernel()).map_err(kernel_error("cannot resume the ublk device"))?;
                tracing::info!(volume = %self.mapping.target.disk, "resumed a device");
                status
            }
            (Ok(_), Some(_)) => return Ok(false),
        };
        // An attached volume never shrinks, so a smaller size comes from an older reply.
        let has_grown = record.size().is_some_and(|size| status.size > size);
        if has_grown && self.control.can_resize() {
            self.control.resize(record.kernel(), status.size).map_err(kernel_error("cannot resize the ublk device"))?;
        }
        let too_small = "the volume has grown, but a ublk device cannot grow before Linux 6.16; remove the device, \
                         and attach the volume again";
        self.report(&mut record, (has_grown && !self.control.can_resize()).then(|| too_small.to_owned()));
        record.create_link().map(|()| true)
    }

    fn hand_over(&self, record: &Record, connection: &mut Connection, shape: QueueShape) -> Result<(), DeployError> {
        let queue = record.kernel().open_queue().map_err(kernel_error("cannot open the ublk device's queue"))?;
        // V1.
        if self.control.state(record.kernel()).map_err(kernel_error("cannot query the ublk device"))?.is_none() {
            return Err(DeployError::Unavailable { what: "another program has removed the ublk device".to_owned() });
        }
        let action = Action::Serve { depth: shape.depth, buffer_bytes: shape.buffer_bytes };
        let reply = connection.ask(&self.mapping.target, action, Some(queue.as_fd()));
        let reply = reply.map_err(|error| unavailable(&self.mapping, error))?;
        reply.map(drop).map_err(|refusal| unavailable(&self.mapping, refusal))
    }

    fn report(&self, record: &mut Record, problem: Option<String>) {
        if record.problem == problem || self.is_removed() {
            return;
        }
        if let Some(problem) = &problem {
            tracing::warn!(volume = %self.mapping.target.disk, "{problem}");
        }
        record.problem = problem;
        if let Err(error) = record.save() {
            tracing::warn!("{}", error.one_line());
        }
    }
}

fn publish(record: &Record) -> Result<(), DeployError> {
    let timeout = record.kernel().sysfs_path().join("queue/io_timeout");
    std::fs::write(&timeout, REQUEST_TIMEOUT_MS).map_err(super::file_error("write", &timeout))?;
    record.create_link()
}

/// Returns a connection, and the gateway's first reply that asking again would not change.
fn wait_for_gateway(mapping: &Mapping) -> Result<(Connection, Reply), DeployError> {
    let deadline = Instant::now() + GATEWAY_TIMEOUT;
    loop {
        let asked = Connection::open(&mapping.nbd_socket).and_then(|mut connection| {
            let reply = connection.ask(&mapping.target, Action::Refresh, None)?;
            Ok((connection, reply))
        });
        match asked {
            Ok((_, Err(Refusal::Unavailable(_)))) | Err(_) if Instant::now() < deadline => {
                std::thread::sleep(RETRY_PAUSE_MAX);
            }
            asked => return asked.map_err(|error| unavailable(mapping, error)),
        }
    }
}

fn unavailable(mapping: &Mapping, reason: impl std::fmt::Display) -> DeployError {
    let (gateway, disk) = (&mapping.gateway, &mapping.target.disk);
    DeployError::Unavailable { what: format!("gateway {gateway:?} does not serve {disk}: {reason}") }
}

fn kernel_error(what: &'static str) -> impl FnOnce(io::Error) -> DeployError {
    move |source| DeployError::System { what, source }
}

//! The commands of `/dev/ublk-control`. Each of them blocks until the kernel has carried it out.

use crate::queue::QueueShape;
use ashlar_types::{BLOCK_BYTES, SECTOR_BYTES, SectorSize};
use io_uring::{IoUring, cqueue, opcode, squeue, types};
use libublk_rs_sys as sys;
use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

/// A device's buffers take 32 MiB once all of them have been filled.
const SHAPE: QueueShape = QueueShape { depth: 128, buffer_bytes: 256 << 10 };
const DISCARD_BYTES_MAX: u32 = 1 << 30;
/// Zeroes that keep their space cost as much as a write.
const ZEROES_BYTES_MAX: u32 = 32 << 20;
/// Without a server, the kernel keeps all requests for the next one, including those that were in flight.
const RECOVERY: u64 = (sys::UBLK_F_USER_RECOVERY | sys::UBLK_F_USER_RECOVERY_REISSUE) as u64;
const RESIZING: u64 = sys::UBLK_F_UPDATE_SIZE as u64;
const NO_DEVICE: u32 = u32::MAX;

#[derive(Debug)]
pub struct Control {
    file: File,
    features: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Geometry {
    /// In bytes.
    pub size: u64,
    pub sector_size: SectorSize,
    pub read_only: bool,
}

/// The number in `/dev/ublkbN`, and a mark that tells the device from later ones with the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KernelDevice {
    pub number: u32,
    pub mark: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceState {
    /// It has no block device: it was stopped, or has not been started.
    Stopped,
    Live(QueueShape),
    /// Its server has gone, and requests wait for the next one.
    Waiting(QueueShape),
}

impl KernelDevice {
    pub fn block_path(self) -> PathBuf {
        format!("/dev/ublkb{}", self.number).into()
    }

    pub fn sysfs_path(self) -> PathBuf {
        format!("/sys/block/ublkb{}", self.number).into()
    }

    /// Opens the character device for a [`Server`](crate::Server). Only one process at a time can have it open.
    pub fn open_queue(self) -> io::Result<File> {
        File::options().read(true).write(true).open(format!("/dev/ublkc{}", self.number))
    }
}

impl Control {
    pub const PATH: &str = "/dev/ublk-control";

    pub fn open() -> io::Result<Control> {
        let file = File::options().read(true).write(true).open(Control::PATH)?;
        let mut control = Control { file, features: 0 };
        control.features = control.exchange(sys::UBLK_U_CMD_GET_FEATURES, NO_DEVICE, 0u64)?;
        if control.features & RECOVERY != RECOVERY {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "the kernel's ublk driver cannot resume devices"));
        }
        Ok(control)
    }

    /// Whether a device can change its size. Linux has that from 6.16.
    pub fn can_resize(&self) -> bool {
        self.features & RESIZING != 0
    }

    /// Adds a stopped device.
    pub fn add(&self, geometry: Geometry, mark: u64) -> io::Result<(KernelDevice, QueueShape)> {
        let wanted = sys::ublksrv_ctrl_dev_info {
            nr_hw_queues: 1,
            queue_depth: SHAPE.depth,
            max_io_buf_bytes: SHAPE.buffer_bytes,
            dev_id: NO_DEVICE,
            flags: RECOVERY | (self.features & RESIZING),
            ublksrv_flags: mark,
            ..Default::default()
        };
        let added = self.exchange(sys::UBLK_U_CMD_ADD_DEV, NO_DEVICE, wanted)?;
        let (device, shape) = (KernelDevice { number: added.dev_id, mark }, shape_of(&added));
        if let Err(error) = self.exchange(sys::UBLK_U_CMD_SET_PARAMS, device.number, parameters(geometry, shape)) {
            self.remove(device)?;
            return Err(error);
        }
        Ok((device, shape))
    }

    /// `None` if the device has been removed.
    pub fn state(&self, device: KernelDevice) -> io::Result<Option<DeviceState>> {
        let info = self.exchange(sys::UBLK_U_CMD_GET_DEV_INFO, device.number, sys::ublksrv_ctrl_dev_info::default());
        let info = match info {
            Ok(info) if info.ublksrv_flags == device.mark => info,
            Err(error) if error.raw_os_error() != Some(libc::ENODEV) => return Err(error),
            _ => return Ok(None),
        };
        Ok(Some(match u32::from(info.state) {
            sys::UBLK_S_DEV_DEAD => DeviceState::Stopped,
            sys::UBLK_S_DEV_LIVE => DeviceState::Live(shape_of(&info)),
            _ => DeviceState::Waiting(shape_of(&info)),
        }))
    }

    /// Makes the block device appear. A server must have started on a queue that this process has opened.
    pub fn start(&self, device: KernelDevice) -> io::Result<()> {
        self.command(sys::UBLK_U_CMD_START_DEV, device.number, std::process::id().into())
    }

    /// Prepares a waiting device for its next server. It fails with `ResourceBusy` until the kernel has let go of the
    /// previous one.
    pub fn begin_recovery(&self, device: KernelDevice) -> io::Result<()> {
        match self.command(sys::UBLK_U_CMD_START_USER_RECOVERY, device.number, 0) {
            // Linux 6.12 says so if a recovery was begun, and its server never started.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
            begun => begun,
        }
    }

    /// Sends the waiting requests to the new server, which must have started as for [`Control::start`].
    pub fn end_recovery(&self, device: KernelDevice) -> io::Result<()> {
        self.command(sys::UBLK_U_CMD_END_USER_RECOVERY, device.number, std::process::id().into())
    }

    pub fn resize(&self, device: KernelDevice, bytes: u64) -> io::Result<()> {
        self.command(sys::UBLK_U_CMD_UPDATE_SIZE, device.number, bytes / u64::from(SECTOR_BYTES))
    }

    /// Waits for the requests that a server has, and fails all others. The number stays taken while the device is open.
    pub fn remove(&self, device: KernelDevice) -> io::Result<()> {
        if self.state(device)?.is_none() {
            return Ok(());
        }
        // Deleting would wait too, but under a lock that all devices of the host share.
        self.command(sys::UBLK_U_CMD_STOP_DEV, device.number, 0)?;
        self.command(sys::UBLK_U_CMD_DEL_DEV_ASYNC, device.number, 0)
    }

    fn command(&self, operation: u32, number: u32, data: u64) -> io::Result<()> {
        self.run(operation, number, data, ())
    }

    fn exchange<T: Payload>(&self, operation: u32, number: u32, payload: T) -> io::Result<T> {
        self.run(operation, number, 0, payload)
    }

    #[allow(unsafe_code)] // A submission holds a raw pointer.
    fn run<T: Payload>(&self, operation: u32, number: u32, data: u64, payload: T) -> io::Result<T> {
        let mut ring = IoUring::<squeue::Entry128, cqueue::Entry>::builder().build(1)?;
        // If the wait fails, the kernel may still use the payload, which is then never freed.
        let mut payload = ManuallyDrop::new(Box::new(payload));
        let length = u16::try_from(size_of::<T>()).expect("payloads are small");
        let address = if length == 0 { 0 } else { (&raw mut **payload).expose_provenance() as u64 };
        // The fields of `ublksrv_ctrl_cmd`. A command for no particular queue names the highest one.
        let fields: [&[u8]; 5] = [
            &number.to_ne_bytes(),
            &u16::MAX.to_ne_bytes(),
            &length.to_ne_bytes(),
            &address.to_ne_bytes(),
            &data.to_ne_bytes(),
        ];
        let (fields, mut command) = (fields.concat(), [0; 80]);
        command[..fields.len()].copy_from_slice(&fields);
        let entry = opcode::UringCmd80::new(types::Fd(self.file.as_raw_fd()), operation).cmd(command).build();
        // SAFETY: the payload lives until the completion has arrived, and any bytes are a valid `Payload`.
        unsafe { ring.submission().push(&entry) }.expect("the ring is empty");
        let result = loop {
            match ring.submit_and_wait(1) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
            if let Some(completion) = ring.completion().next() {
                break completion.result();
            }
        };
        let payload = *ManuallyDrop::into_inner(payload);
        if result < 0 { Err(io::Error::from_raw_os_error(-result)) } else { Ok(payload) }
    }
}

/// A structure of integers, which the kernel may overwrite.
trait Payload {}
impl Payload for () {}
impl Payload for u64 {}
impl Payload for sys::ublksrv_ctrl_dev_info {}
impl Payload for sys::ublk_params {}

fn shape_of(info: &sys::ublksrv_ctrl_dev_info) -> QueueShape {
    QueueShape { depth: info.queue_depth, buffer_bytes: info.max_io_buf_bytes }
}

/// The device has no volatile cache, because every completed write is durable. So the kernel sends no flushes.
fn parameters(geometry: Geometry, shape: QueueShape) -> sys::ublk_params {
    let block_shift = BLOCK_BYTES.ilog2() as u8;
    sys::ublk_params {
        len: size_of::<sys::ublk_params>() as u32,
        types: sys::UBLK_PARAM_TYPE_BASIC | sys::UBLK_PARAM_TYPE_DISCARD,
        basic: sys::ublk_param_basic {
            attrs: if geometry.read_only { sys::UBLK_ATTR_READ_ONLY } else { 0 },
            logical_bs_shift: geometry.sector_size.bytes().ilog2() as u8,
            physical_bs_shift: block_shift,
            io_min_shift: block_shift,
            io_opt_shift: block_shift,
            max_sectors: shape.buffer_bytes / SECTOR_BYTES,
            dev_sectors: geometry.size / u64::from(SECTOR_BYTES),
            ..Default::default()
        },
        discard: sys::ublk_param_discard {
            discard_granularity: BLOCK_BYTES,
            max_discard_sectors: DISCARD_BYTES_MAX / SECTOR_BYTES,
            max_write_zeroes_sectors: ZEROES_BYTES_MAX / SECTOR_BYTES,
            max_discard_segments: 1,
            ..Default::default()
        },
        ..Default::default()
    }
}

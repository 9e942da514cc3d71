//! A virtual machine as a vhost-user-blk back end sees it, for tests and measurements: the front end's messages in QEMU's order, and a
//! driver (`queue.rs`) that insists on its interrupts, and on getting each request back once. It shares no code with our back end.

mod queue;

pub use queue::{Answer, Descriptor, INDIRECT, NEXT, Queue, Request, Used, WRITE};
pub use vhost::VhostBackend;
pub use vhost::vhost_user::VhostUserFrontend;

use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::File;
use std::io::{self, Read};
use std::net::Shutdown;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use vhost::VhostUserMemoryRegionInfo;
use vhost::vhost_user::Frontend;
use vhost::vhost_user::message::{VhostUserConfigFlags, VhostUserHeaderFlag, VhostUserInflight};
use vm_memory::{FileOffset, GuestAddress, GuestMemoryBackend, GuestMemoryMmap};

/// For whatever a back end owes.
const PATIENCE: Duration = Duration::from_secs(60);
/// Memory that no queue uses, at address 0. Only what is touched takes space.
pub const SPARE_BYTES: u64 = 64 << 20;
const LOG_ALL: u64 = 1 << 26;
const EVENT_IDX: u64 = 1 << 29;

pub struct Guest {
    pub memory: GuestMemoryMmap,
    pub queues: Vec<Queue>,
    /// What the back end has offered.
    pub features: u64,
    /// Whether the front end keeps a record of requests in flight. Default: it does.
    pub keeps_inflight: bool,
    /// Default: the driver accepts that feature.
    pub has_event_index: bool,
    inflight: Option<(VhostUserInflight, File)>,
    link: Option<Link>,
    is_logging: bool,
}

struct Link {
    front: Frontend,
    socket: UnixStream,
    /// For the back end's requests.
    channel: UnixStream,
}

impl std::fmt::Debug for Guest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guest").field("queues", &self.queues).finish_non_exhaustive()
    }
}

impl Guest {
    /// With one queue of QEMU's default size, started.
    pub fn on(socket: &Path) -> Guest {
        let mut guest = Guest::new(1, 128);
        guest.connect(socket).expect("the back end serves");
        guest
    }

    pub fn new(queues: usize, size: u16) -> Guest {
        let file = File::from(memfd_create("guest", MemfdFlags::CLOEXEC).expect("a file in memory"));
        let bytes = SPARE_BYTES + queues as u64 * queue::BYTES;
        file.set_len(bytes).expect("a sparse file");
        // Two regions that touch, the second not at its file's beginning: buffers may cross from one to the other.
        let half = SPARE_BYTES / 2;
        let regions = [(0, half), (half, bytes - half)].map(|(at, len)| {
            (GuestAddress(at), len as usize, Some(FileOffset::new(file.try_clone().expect("a descriptor"), at)))
        });
        let memory = GuestMemoryMmap::from_ranges_with_files(regions).expect("a mapping");
        let queue = |index| Queue::new(memory.clone(), SPARE_BYTES + index * queue::BYTES, size);
        let queues = (0..queues as u64).map(queue).collect();
        Guest {
            memory,
            queues,
            features: 0,
            keeps_inflight: true,
            has_event_index: true,
            inflight: None,
            link: None,
            is_logging: false,
        }
    }

    /// Also after the back end has died: the queues go on where they are.
    pub fn connect(&mut self, socket: &Path) -> vhost::Result<()> {
        self.greet(socket)?;
        if self.keeps_inflight {
            if self.inflight.is_none() {
                let asked = VhostUserInflight::new(0, 0, self.queues.len() as u16, self.queues[0].size());
                self.inflight = Some(self.front().get_inflight_fd(&asked)?);
            }
            let (told, file) = self.inflight.as_ref().map(|(told, file)| (*told, file.as_raw_fd())).expect("above");
            self.front().set_inflight_fd(&told, file)?;
        }
        let regions = self.regions();
        self.front().set_mem_table(&regions)?;
        // Of a back end that is gone QEMU knows no more than what it has returned.
        (0..self.queues.len()).try_for_each(|index| self.start(index, self.queues[index].used_index()))
    }

    /// Connects and negotiates, and nothing else.
    pub fn greet(&mut self, socket: &Path) -> vhost::Result<()> {
        self.disconnect();
        let socket = UnixStream::connect(socket).map_err(vhost::Error::IOError)?;
        let mut front = Frontend::from_stream(socket.try_clone().expect("a descriptor"), 1024);
        self.features = front.get_features()?;
        let protocol = front.get_protocol_features()?;
        front.set_protocol_features(protocol)?;
        front.set_hdr_flags(VhostUserHeaderFlag::NEED_REPLY);
        let (channel, theirs) = UnixStream::pair().expect("two sockets");
        channel.set_read_timeout(Some(PATIENCE)).expect("a socket");
        front.set_backend_request_fd(&theirs)?;
        front.set_owner()?;
        front.set_features(self.accepted_features())?;
        self.link = Some(Link { front, socket, channel });
        Ok(())
    }

    fn accepted_features(&self) -> u64 {
        let features = if self.has_event_index { self.features } else { self.features & !EVENT_IDX };
        if self.is_logging { features } else { features & !LOG_ALL }
    }

    /// Turns dirty-page logging on or off, for later connections too. The caller sends the log.
    pub fn set_logging(&mut self, is_logging: bool) -> vhost::Result<()> {
        self.is_logging = is_logging;
        let front = &self.link.as_ref().expect("connected").front;
        front.set_features(self.accepted_features())?;
        self.queues
            .iter()
            .enumerate()
            .try_for_each(|(index, queue)| front.set_vring_addr(index, &queue.addresses(is_logging)))
    }

    /// Connects as the destination of a migration, which does not get the source's in-flight record. The queues must be drained.
    pub fn arrive_at(&mut self, socket: &Path) -> vhost::Result<()> {
        (self.inflight, self.is_logging) = (None, false);
        self.connect(socket)
    }

    pub fn regions(&self) -> Vec<VhostUserMemoryRegionInfo> {
        self.memory.iter().map(|region| VhostUserMemoryRegionInfo::from_guest_region(region).expect("a file")).collect()
    }

    pub fn start(&mut self, index: usize, base: u16) -> vhost::Result<()> {
        let front = &mut self.link.as_mut().expect("connected").front;
        self.queues[index].start(front, index, base, self.has_event_index, self.is_logging)
    }

    /// As a driver does that gives its device up and begins anew, on the same connection.
    pub fn reset(&mut self) -> vhost::Result<()> {
        for index in 0..self.queues.len() {
            self.front().get_vring_base(index)?;
            self.queues[index].clear();
        }
        if let Some((asked, _)) = self.inflight.take() {
            self.inflight = Some(self.front().get_inflight_fd(&asked)?);
        }
        (0..self.queues.len()).try_for_each(|index| self.start(index, 0))
    }

    pub fn front(&mut self) -> &mut Frontend {
        &mut self.link.as_mut().expect("connected").front
    }

    /// For what the `vhost` crate wouldn't send.
    pub fn socket(&self) -> &UnixStream {
        &self.link.as_ref().expect("connected").socket
    }

    pub fn disconnect(&mut self) {
        // A child that another test is starting may have a copy of the descriptor.
        let _ = self.link.take().map(|link| link.socket.shutdown(Shutdown::Both));
    }

    /// Returns when the back end has closed the connection.
    pub fn await_end(&mut self) {
        let mut socket = self.link.take().expect("connected").socket;
        socket.set_read_timeout(Some(PATIENCE)).expect("a socket");
        let read = socket.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(read, Ok(0) | Err(io::ErrorKind::ConnectionReset)), "the connection goes on: {read:?}");
    }

    /// `virtio_blk_config`, up to `write_zeroes_may_unmap`.
    pub fn config(&mut self) -> Vec<u8> {
        self.front().get_config(0, 57, VhostUserConfigFlags::empty(), &[0; 57]).expect("a configuration").1
    }

    pub fn set_config(&mut self, offset: u32, bytes: &[u8]) -> vhost::Result<()> {
        self.front().set_config(offset, VhostUserConfigFlags::empty(), bytes)
    }

    /// Bytes.
    pub fn capacity(&mut self) -> u64 {
        u64::from_le_bytes(*self.config().first_chunk().expect("57 bytes")) * 512
    }

    /// Reads the capacity whenever the back end says that the configuration has changed, until it is this.
    pub fn await_capacity(&mut self, bytes: u64) {
        loop {
            let mut header = [0; 12];
            self.link.as_mut().expect("connected").channel.read_exact(&mut header).expect("a change is announced");
            assert_eq!(header, [2u32, 1, 0].map(u32::to_ne_bytes).as_flattened(), "CONFIG_CHANGE_MSG");
            if self.capacity() == bytes {
                return;
            }
        }
    }

    /// On the first queue, which has nothing else in flight.
    pub fn run(&mut self, request: &Request) -> Answer {
        self.queues[0].submit(request);
        self.queues[0].answer()
    }
}

//! Builds commands. Those with blocks assume sectors of 512 bytes.

use ashlar_types::Crc;

#[derive(Clone, Debug)]
pub struct Command {
    pub entry: [u8; 64],
    pub data: Vec<u8>,
}

impl Command {
    /// A command for namespace 1 without data.
    pub fn new(opcode: u8) -> Command {
        Command { entry: [0; 64], data: Vec::new() }.with(0, 0x4000 | u32::from(opcode)).with(1, 1)
    }

    pub fn with(mut self, dword: usize, value: u32) -> Command {
        self.entry[4 * dword..][..4].copy_from_slice(&value.to_le_bytes());
        self
    }

    pub fn sending(self, data: &[u8]) -> Command {
        Command { data: data.to_vec(), ..self.receiving(data.len()) }
    }

    pub fn receiving(self, bytes: usize) -> Command {
        self.with(8, bytes as u32)
    }

    /// `position` is 1 for the first command of a pair, and 2 for the second.
    pub fn fused(mut self, position: u8) -> Command {
        self.entry[1] |= position;
        self
    }

    /// The host's id is derived from its name.
    pub fn connect(subsystem: &str, host: &str, qid: u16, controller: u16) -> Command {
        let mut data = [0; 1024];
        let (host_id, controller) = (Crc::of(host.as_bytes()).0.to_le_bytes(), controller.to_le_bytes());
        for (offset, field) in
            [(0, &host_id[..]), (16, &controller), (256, subsystem.as_bytes()), (512, host.as_bytes())]
        {
            data[offset..][..field.len()].copy_from_slice(field);
        }
        Command::new(0x7f).with(10, u32::from(qid) << 16).with(11, 127).sending(&data)
    }

    pub fn enable() -> Command {
        Command::new(0x7f).with(1, 0).with(11, 0x14).with(12, 0x46_0001)
    }

    pub fn enable_events() -> Command {
        Command::new(0x09).with(10, 0x0b).with(11, 0x8000_0900)
    }

    pub fn event_request() -> Command {
        Command::new(0x0c)
    }

    pub fn identify_namespace() -> Command {
        Command::new(0x06).receiving(4096)
    }

    pub fn log(page: u8, bytes: usize) -> Command {
        Command::new(0x02).with(10, (bytes as u32 / 4 - 1) << 16 | u32::from(page)).receiving(bytes)
    }

    pub fn ana_log() -> Command {
        Command::log(0x0c, 52)
    }

    pub fn blocks(opcode: u8, lba: u64, bytes: usize) -> Command {
        Command::new(opcode).with(10, lba as u32).with(11, (lba >> 32) as u32).with(12, bytes as u32 / 512 - 1)
    }

    pub fn write(lba: u64, data: &[u8]) -> Command {
        Command::blocks(0x01, lba, data.len()).sending(data)
    }

    pub fn read(lba: u64, bytes: usize) -> Command {
        Command::blocks(0x02, lba, bytes).receiving(bytes)
    }

    pub fn compare(lba: u64, data: &[u8]) -> Command {
        Command::blocks(0x05, lba, data.len()).sending(data)
    }

    /// Each range is its first sector and its number of sectors.
    pub fn deallocate(ranges: &[(u64, u32)]) -> Command {
        let range = |(lba, count): &(u64, u32)| [&[0; 4][..], &count.to_le_bytes(), &lba.to_le_bytes()].concat();
        let data: Vec<u8> = ranges.iter().flat_map(range).collect();
        Command::new(0x09).with(10, ranges.len() as u32 - 1).with(11, 4).sending(&data)
    }

    pub fn reservation(opcode: u8, action: u8, kind: u8, keys: &[u64]) -> Command {
        let data: Vec<u8> = keys.iter().flat_map(|key| key.to_le_bytes()).collect();
        Command::new(opcode).with(10, u32::from_le_bytes([action, kind, 0, 0])).sending(&data)
    }

    pub fn register(key: u64) -> Command {
        Command::reservation(0x0d, 0, 0, &[0, key])
    }

    pub fn acquire(key: u64, kind: u8) -> Command {
        Command::reservation(0x11, 0, kind, &[key, 0])
    }

    pub fn preempt(key: u64, kind: u8, victim: u64) -> Command {
        Command::reservation(0x11, 1, kind, &[key, victim])
    }
}

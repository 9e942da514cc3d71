//! Makes each file as slow as a rotating disk of its own, by holding replies until the [HDD model](Hdd) has served them.
//! No thread of the file system waits for a drive, so all requests in flight are in the model's queue and can be reordered.

use ashlar_sim_disk::hdd::{Access, Drive, Hdd};
use ashlar_types::Tick;
use std::collections::HashMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

pub(crate) type Reply = Box<dyn FnOnce() + Send>;

pub(crate) struct Request {
    pub(crate) inode: u64,
    /// The size of the file. Its first request sets the drive's capacity.
    pub(crate) size: u64,
    pub(crate) access: Access,
    pub(crate) reply: Reply,
}

/// The drives of all files. Dropping it sends the held replies at once.
#[derive(Debug)]
pub(crate) struct Drives(Sender<Request>);

impl Drives {
    pub(crate) fn start(drive: Drive) -> Drives {
        let (sender, requests) = channel();
        std::thread::spawn(move || serve(drive, &requests));
        Drives(sender)
    }

    pub(crate) fn submit(&self, request: Request) {
        self.0.send(request).expect("the thread runs until the sender is dropped");
    }
}

fn serve(drive: Drive, requests: &Receiver<Request>) {
    let start = Instant::now();
    let now = || Tick(start.elapsed().as_micros() as u64);
    let mut drives: HashMap<u64, Hdd<Reply>> = HashMap::new();
    loop {
        let next = drives.values().filter_map(Hdd::next_completion).min();
        let wait = next.map_or(Duration::MAX, |next| Duration::from_micros(next.0.saturating_sub(now().0)));
        match requests.recv_timeout(wait) {
            Ok(Request { inode, size, access, reply }) => {
                drives.entry(inode).or_insert_with(|| Hdd::new(drive, size)).submit(now(), reply, access);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return complete(&mut drives, Tick(u64::MAX)),
        }
        complete(&mut drives, now());
    }
}

fn complete(drives: &mut HashMap<u64, Hdd<Reply>>, now: Tick) {
    for hdd in drives.values_mut() {
        while let Some(reply) = hdd.complete(now) {
            reply();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its head needs an hour to move, so only a read at the head ends during a test.
    const STUCK: Drive = Drive {
        seek_min: ashlar_types::Duration(3_600_000_000),
        seek_max: ashlar_types::Duration(3_600_000_000),
        ..Drive::RPM_7200
    };

    #[test]
    fn a_busy_drive_holds_up_only_its_own_file_and_only_until_the_drives_are_dropped() {
        let (drives, (sender, replies)) = (Drives::start(STUCK), channel());
        for (id, inode, at) in [(1, 1, 1 << 29), (2, 1, 0), (3, 2, 0)] {
            let sender = sender.clone();
            let reply = Box::new(move || sender.send(id).expect("the test waits"));
            drives.submit(Request { inode, size: 1 << 30, access: Access::Read { at, len: 4096 }, reply });
        }
        assert_eq!(replies.recv(), Ok(3));
        assert!(replies.try_recv().is_err());
        drop((drives, sender));
        assert_eq!(replies.iter().collect::<Vec<_>>(), [1, 2]);
    }
}

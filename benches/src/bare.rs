//! What a 4 KiB write at depth 1 costs this machine without any of our code. Threads pass a block from a client to a primary and on to the members;
//! each writes it durably and answers. No log, no index, no checksum. It is no strict bound: they sleep where OSDs poll.

use crate::disks::Disk;
use crate::error::BenchError;
use ashlar_types::{BLOCK_BYTES, aligned_payload};
use rustix::fs::OFlags;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

const BLOCK: usize = BLOCK_BYTES as usize;

/// The mean, in microseconds. The first of the disks is the primary's; the first block of each is overwritten.
pub fn write_us(disks: &[Disk], time: Duration) -> Result<f64, BenchError> {
    let open = |disk: &Disk| {
        let flags = if disk.loop_name.is_some() { OFlags::DSYNC | OFlags::DIRECT } else { OFlags::DSYNC };
        let file = File::options().write(true).custom_flags(flags.bits().cast_signed()).open(&disk.path);
        file.map_err(BenchError::file("open", &disk.path))
    };
    let files = disks.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    measure(&files, time).map_err(BenchError::file("pass a write on from", &disks[0].path))
}

fn measure(disks: &[File], time: Duration) -> io::Result<f64> {
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        let mut start = |disk, members| {
            let (near, far) = UnixStream::pair()?;
            threads.push(scope.spawn(move || serve(far, disk, members)));
            io::Result::Ok(near)
        };
        let members = disks[1..].iter().map(|disk| start(disk, Vec::new())).collect::<io::Result<_>>()?;
        let mean = write_for(start(&disks[0], members)?, time);
        threads.into_iter().try_for_each(|thread| thread.join().expect("it does not panic")).and(mean)
    })
}

fn write_for(mut primary: UnixStream, time: Duration) -> io::Result<f64> {
    let (begin, mut writes) = (Instant::now(), 0u32);
    while begin.elapsed() < time {
        primary.write_all(&[1; BLOCK])?;
        primary.read_exact(&mut [0])?;
        writes += 1;
    }
    Ok(begin.elapsed().as_secs_f64() * 1e6 / f64::from(writes))
}

/// Until `asker` has gone.
fn serve(mut asker: UnixStream, disk: &File, mut members: Vec<UnixStream>) -> io::Result<()> {
    let mut block = aligned_payload(BLOCK);
    block.resize(BLOCK, 0);
    while asker.read_exact(&mut block).is_ok() {
        members.iter_mut().try_for_each(|member| member.write_all(&block))?;
        disk.write_all_at(&block, 0)?;
        members.iter_mut().try_for_each(|member| member.read_exact(&mut [0]))?;
        asker.write_all(&[0])?;
    }
    Ok(())
}

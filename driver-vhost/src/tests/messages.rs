//! The front end's socket, byte by byte.

use super::*;
use ashlar_guest::{Guest, Request};
use ashlar_memory_disk::until;
use rustix::fs::{MemfdFlags, OFlags, memfd_create};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{PidfdFlags, getpid, pidfd_open};
use std::io::{ErrorKind, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

const GET_FEATURES: u32 = 1;
const SET_FEATURES: u32 = 2;
const SET_LOG_BASE: u32 = 6;
const SET_LOG_FD: u32 = 7;
const GET_VRING_BASE: u32 = 11;
const SET_VRING_KICK: u32 = 12;
const SET_VRING_CALL: u32 = 13;
const SET_PROTOCOL_FEATURES: u32 = 16;

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_ne_bytes()).collect()
}

fn connect(path: &Path) -> UnixStream {
    let socket = UnixStream::connect(path).expect("a socket");
    socket.set_read_timeout(Some(LONG)).expect("a socket");
    socket
}

fn send(socket: &UnixStream, bytes: &[u8], descriptors: &[BorrowedFd]) {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(64))];
    let mut attached = SendAncillaryBuffer::new(&mut space);
    assert!(attached.push(SendAncillaryMessage::ScmRights(descriptors)));
    sendmsg(socket, &[IoSlice::new(bytes)], &mut attached, SendFlags::empty()).expect("sent");
}

#[test]
fn a_message_may_come_in_pieces() {
    let rig = Rig::new();
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let mut socket = connect(&socket);
    for byte in words(&[GET_VRING_BASE, 1, 8, 3, 0]) {
        socket.write_all(&[byte]).expect("connected");
        // Not a condition to wait for: a server that takes a piece for the whole has this long to show it.
        std::thread::sleep(Duration::from_millis(5));
    }
    let mut reply = [0; 20];
    socket.read_exact(&mut reply).expect("a reply");
    assert_eq!(reply[..], words(&[GET_VRING_BASE, 5, 8, 3, 0]));
}

#[test]
fn a_message_that_is_not_understood_ends_its_connection() {
    let rig = Rig::new();
    let (_export, path) = rig.serve("a", disk(Completing::AtOnce));
    let file = tempfile::tempfile().expect("a file");
    let messages: [(&str, &[u32], usize); 10] = [
        ("an unknown request", &[999, 1, 0], 0),
        ("another version", &[GET_FEATURES, 2, 0], 0),
        ("a reply", &[GET_FEATURES, 5, 0], 0),
        ("4 GiB", &[SET_FEATURES, 1, u32::MAX], 0),
        ("half a payload", &[SET_FEATURES, 1, 4, 0], 0),
        ("no descriptor", &[SET_VRING_CALL, 1, 8, 0, 0], 0),
        ("a log without a descriptor", &[SET_LOG_BASE, 1, 16, 1, 0, 0, 0], 0),
        ("too many descriptors", &[SET_VRING_CALL, 1, 8, 0, 0], 64),
        ("a request of a feature that is not offered", &[SET_LOG_FD, 1, 0], 1),
        ("features that are not offered", &[SET_PROTOCOL_FEATURES, 1, 8, !0, !0], 0),
    ];
    for (what, message, descriptors) in messages {
        let mut socket = connect(&path);
        send(&socket, &words(message), &vec![file.as_fd(); descriptors]);
        let read = socket.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(read, Ok(0) | Err(ErrorKind::ConnectionReset)), "{what}: {read:?}");
    }
    assert_eq!(Guest::on(&path).run(&Request::flush()).status, OK);
}

#[test]
fn a_front_ends_descriptors_outlive_neither_an_exec_nor_its_connection() {
    let rig = Rig::new();
    let (_export, socket) = rig.serve("a", disk(Completing::AtOnce));
    let file = memfd_create("of-a-front-end", MemfdFlags::CLOEXEC).expect("a file in memory");
    let copies = || -> Vec<String> {
        let open = std::fs::read_dir("/proc/self/fd").expect("procfs").flatten();
        let is_it = |target: PathBuf| target.to_string_lossy().contains("of-a-front-end");
        let same = open.filter(|entry| std::fs::read_link(entry.path()).is_ok_and(is_it));
        let numbers = same.map(|entry| entry.file_name().to_string_lossy().into_owned());
        numbers.filter(|number| *number != file.as_raw_fd().to_string()).collect()
    };
    let mut socket = connect(&socket);
    send(&socket, &words(&[SET_VRING_CALL, 1, 8, 0, 0, GET_FEATURES, 1, 0]), &[file.as_fd(); 3]);
    socket.read_exact(&mut [0; 20]).expect("a reply");
    let [copy] = &copies()[..] else { panic!("the server keeps one of the three") };
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{copy}")).expect("procfs");
    let flags = info.lines().find_map(|line| u32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
    assert!(OFlags::from_bits_retain(flags.expect("flags")).contains(OFlags::CLOEXEC));
    drop(socket);
    until("it is closed", || copies().is_empty());
}

#[test]
fn only_an_eventfd_is_taken_for_kicks() {
    let rig = Rig::new();
    let (_export, path) = rig.serve("a", disk(Completing::AtOnce));
    let process = pidfd_open(getpid(), PidfdFlags::empty()).expect("a pidfd");
    let (pipe, _writer) = std::io::pipe().expect("a pipe");
    for kick in [process.as_fd(), pipe.as_fd()] {
        let mut guest = Guest::on(&path);
        send(guest.socket(), &words(&[SET_VRING_KICK, 1, 8, 0, 0]), &[kick]);
        guest.await_end();
    }
}

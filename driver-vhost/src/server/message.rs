//! Messages on the front end's socket ("Message Specification"). Their numbers and payloads are the `vhost` crate's; why it doesn't read them:
//! docs/decisions/066-restart-in-place.md.
//!
//! M1: nothing is read beyond the end of a message, so between two of them the socket can go to another process.
//! M2: no descriptor that arrives outlives an `exec`: it would keep a guest's memory for as long as the gateway runs.

use rustix::io::{Errno, retry_on_intr};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use vhost::vhost_user::message::{FrontendReq, MAX_ATTACHED_FD_ENTRIES, MAX_MSG_SIZE, VhostUserMsgValidator};
use vm_memory::ByteValued;

// Flags.
pub const VERSION_1: u32 = 1;
const REPLY: u32 = 1 << 2;
const NEED_REPLY: u32 = 1 << 3;

#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    #[error("the front end has closed its socket")]
    Ended,
    #[error("request {request} with flags {flags:#x} and {size} bytes is not understood")]
    Header { request: u32, flags: u32, size: u32 },
    #[error("the payload of {0:?} is too short, or has a value that is not allowed")]
    Payload(FrontendReq),
    #[error("{0:?} lacks a descriptor")]
    NoDescriptor(FrontendReq),
    #[error(
        "a message has more than {MAX_ATTACHED_FD_ENTRIES} descriptors, or the process has reached its open file limit"
    )]
    Descriptors,
    #[error(transparent)]
    Socket(io::Error),
}

impl From<Errno> for MessageError {
    fn from(errno: Errno) -> MessageError {
        match errno {
            Errno::CONNRESET | Errno::PIPE => MessageError::Ended,
            errno => MessageError::Socket(errno.into()),
        }
    }
}

/// Its payload and its descriptors are taken from the front. Descriptors that nobody takes are closed with it.
#[derive(Debug)]
pub struct Message {
    pub request: FrontendReq,
    pub needs_reply: bool,
    payload: Vec<u8>,
    files: std::vec::IntoIter<File>,
}

#[derive(Debug, Default)]
pub struct Reply {
    pub payload: Vec<u8>,
    pub file: Option<File>,
}

impl Reply {
    pub fn of(payload: &[u8]) -> Reply {
        Reply { payload: payload.to_vec(), file: None }
    }

    pub fn number(number: u64) -> Reply {
        Reply::of(&number.to_ne_bytes())
    }
}

impl Message {
    /// Blocks until all of it is there.
    pub fn receive(socket: &UnixStream) -> Result<Message, MessageError> {
        let (mut header, mut files) = ([[0; 4]; 3], Vec::new());
        fill(socket, header.as_flattened_mut(), &mut files)?;
        let [number, flags, size] = header.map(u32::from_ne_bytes);
        let is_sound = flags & !NEED_REPLY == VERSION_1 && size as usize <= MAX_MSG_SIZE;
        let request = FrontendReq::try_from(number).ok().filter(|_| is_sound);
        let request = request.ok_or(MessageError::Header { request: number, flags, size })?;
        let mut payload = vec![0; size as usize];
        fill(socket, &mut payload, &mut files)?;
        Ok(Message { request, needs_reply: flags & NEED_REPLY != 0, payload, files: files.into_iter() })
    }

    pub fn take<T: ByteValued + Default + VhostUserMsgValidator>(&mut self) -> Result<T, MessageError> {
        let mut value = T::default();
        value.as_mut_slice().copy_from_slice(&self.take_bytes(size_of::<T>())?);
        if value.is_valid() { Ok(value) } else { Err(MessageError::Payload(self.request)) }
    }

    pub fn take_bytes(&mut self, len: usize) -> Result<Vec<u8>, MessageError> {
        if len > self.payload.len() {
            return Err(MessageError::Payload(self.request));
        }
        Ok(self.payload.drain(..len).collect())
    }

    pub fn take_file(&mut self) -> Result<File, MessageError> {
        self.files.next().ok_or(MessageError::NoDescriptor(self.request))
    }

    /// Blocks while the front end doesn't read.
    pub fn answer(&self, socket: &UnixStream, reply: &Reply) -> Result<(), MessageError> {
        let size = u32::try_from(reply.payload.len()).expect("a reply is no longer than a request may be");
        let header = [self.request.into(), VERSION_1 | REPLY, size].map(u32::to_ne_bytes);
        let (bytes, file) = ([header.as_flattened(), &reply.payload].concat(), reply.file.as_ref().map(AsFd::as_fd));
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut attached = SendAncillaryBuffer::new(&mut space);
        if file.is_some() {
            assert!(attached.push(SendAncillaryMessage::ScmRights(file.as_slice())), "the space is made for it");
        }
        let mut sent = 0;
        while sent < bytes.len() {
            let rest = [IoSlice::new(&bytes[sent..])];
            sent += retry_on_intr(|| sendmsg(socket, &rest, &mut attached, SendFlags::NOSIGNAL))?;
            attached.clear();
        }
        Ok(())
    }
}

fn fill(socket: &UnixStream, bytes: &mut [u8], files: &mut Vec<File>) -> Result<(), MessageError> {
    let mut filled = 0;
    while filled < bytes.len() {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_ATTACHED_FD_ENTRIES))];
        let mut attached = RecvAncillaryBuffer::new(&mut space);
        let mut rest = [IoSliceMut::new(&mut bytes[filled..])];
        // M2.
        let received = retry_on_intr(|| recvmsg(socket, &mut rest, &mut attached, RecvFlags::CMSG_CLOEXEC))?;
        for message in attached.drain() {
            if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                files.extend(descriptors.map(File::from));
            }
        }
        if received.flags.contains(ReturnFlags::CTRUNC) || files.len() > MAX_ATTACHED_FD_ENTRIES {
            return Err(MessageError::Descriptors);
        }
        if received.bytes == 0 {
            return Err(MessageError::Ended);
        }
        filled += received.bytes;
    }
    Ok(())
}

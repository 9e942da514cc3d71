//! What a gateway leaves to the program that it executes in its own place. Descriptors travel as `SCM_RIGHTS` in a socket that is the
//! successor's standard input; the first is a file in memory that says, in JSON, what the others are.

use crate::vhost::Left;
use ashlar_client::ClosedSession;
use ashlar_driver_nbd::{Handover, Parked};
use ashlar_driver_vhost as vhost;
use ashlar_types::{BootId, DiskName, SessionId, StableId};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Read, Seek, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::SystemTime;

/// Rises when a successor can't do with what is packed here. A successor is asked beforehand whether it reads it.
pub const VERSION: u32 = 2;
/// `SCM_MAX_FD` of unix(7).
const DESCRIPTORS_PER_MESSAGE: usize = 253;

#[derive(Debug)]
pub struct Parcel {
    /// Whoever asked for the restart, and waits to hear of its end.
    pub asker: UnixStream,
    pub began: SystemTime,
    pub nbd: Handover,
    pub vhost: Vec<Left>,
    /// `None` if the successor has to fence its predecessor.
    pub sessions: Option<(BootId, Vec<ClosedSession>)>,
}

/// Behind the file come the asker, NBD's listeners and connections, and the descriptors of each vhost-user socket.
#[derive(Serialize, Deserialize)]
struct Contents {
    began: SystemTime,
    listeners: usize,
    connections: Vec<Parked>,
    lost: usize,
    vhost: Vec<Socket>,
    sessions: Option<(BootId, Vec<Session>)>,
}

#[derive(Serialize, Deserialize)]
struct Session {
    name: String,
    session: SessionId,
    next_number: u64,
    next_connection: u64,
}

impl Session {
    fn of(ClosedSession { name, session, next_number, next_connection }: &ClosedSession) -> Session {
        Session {
            name: name.to_string(),
            session: *session,
            next_number: *next_number,
            next_connection: *next_connection,
        }
    }

    fn closed(self) -> Option<ClosedSession> {
        let Session { name, session, next_number, next_connection } = self;
        Some(ClosedSession { name: name.parse::<DiskName>().ok()?, session, next_number, next_connection })
    }
}

/// [`Left`], with the number of its descriptors.
#[derive(Serialize, Deserialize)]
struct Socket {
    volume: u64,
    name: String,
    session: Option<u64>,
    descriptors: usize,
    parked: vhost::Parked,
}

impl Socket {
    fn of(left: &Left) -> Socket {
        Socket {
            volume: left.volume.0,
            name: left.name.to_string(),
            session: left.session.map(|session| session.0),
            descriptors: left.handover.descriptors.len(),
            parked: left.handover.parked.clone(),
        }
    }

    fn with(self, descriptors: impl Iterator<Item = OwnedFd>) -> io::Result<Left> {
        Ok(Left {
            volume: StableId(self.volume),
            name: self.name.parse().map_err(io::Error::other)?,
            session: self.session.map(SessionId),
            handover: vhost::Handover {
                descriptors: descriptors.take(self.descriptors).collect(),
                parked: self.parked,
            },
        })
    }
}

impl Parcel {
    /// The end of a socket from which it can be unpacked.
    pub fn pack(&self) -> io::Result<OwnedFd> {
        let Handover { listeners, connections, lost } = &self.nbd;
        let parked = connections.iter().map(|(_, parked)| parked.clone()).collect();
        let mut file = File::from(memfd_create("ashlar-handover", MemfdFlags::CLOEXEC)?);
        file.write_all(&serde_json::to_vec(&Contents {
            began: self.began,
            listeners: listeners.len(),
            connections: parked,
            lost: *lost,
            vhost: self.vhost.iter().map(Socket::of).collect(),
            sessions: self.sessions.as_ref().map(|(boot, all)| (*boot, all.iter().map(Session::of).collect())),
        })?)?;
        file.rewind()?;
        let sockets = listeners.iter().chain(connections.iter().map(|(socket, _)| socket));
        let sockets = sockets.chain(self.vhost.iter().flat_map(|left| &left.handover.descriptors)).map(AsFd::as_fd);
        let all: Vec<BorrowedFd> = [file.as_fd(), self.asker.as_fd()].into_iter().chain(sockets).collect();
        let (ours, theirs) = UnixStream::pair()?;
        for some in all.chunks(DESCRIPTORS_PER_MESSAGE) {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_PER_MESSAGE))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            assert!(control.push(SendAncillaryMessage::ScmRights(some)), "the space is made for them");
            // Nobody reads yet, so to wait would be for ever.
            sendmsg(&ours, &[IoSlice::new(&[0])], &mut control, SendFlags::DONTWAIT)?;
        }
        Ok(theirs.into())
    }

    pub fn unpack(from: impl AsFd) -> io::Result<Parcel> {
        let mut all = Vec::new();
        loop {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_PER_MESSAGE))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            if recvmsg(&from, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes == 0 {
                break;
            }
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(some) = message {
                    all.extend(some);
                }
            }
        }
        let missing = || io::Error::new(io::ErrorKind::InvalidData, "descriptors are missing");
        let (mut all, mut text) = (all.into_iter(), Vec::new());
        File::from(all.next().ok_or_else(missing)?).read_to_end(&mut text)?;
        let contents: Contents = serde_json::from_slice(&text)?;
        let asker = all.next().ok_or_else(missing)?.into();
        // Else a client would get another one's volume.
        let of_nbd = contents.listeners.saturating_add(contents.connections.len());
        if all.len() != contents.vhost.iter().map(|socket| socket.descriptors).fold(of_nbd, usize::saturating_add) {
            return Err(missing());
        }
        let listeners = all.by_ref().take(contents.listeners).collect();
        let connections = all.by_ref().take(contents.connections.len()).zip(contents.connections).collect();
        let vhost = contents.vhost.into_iter().map(|socket| socket.with(&mut all)).collect::<io::Result<_>>()?;
        // Without the numbers of every session, the boot id must not be used again.
        let sessions = contents
            .sessions
            .and_then(|(boot, all)| Some((boot, all.into_iter().map(Session::closed).collect::<Option<_>>()?)));
        let nbd = Handover { listeners, connections, lost: contents.lost };
        Ok(Parcel { asker, began: contents.began, nbd, vhost, sessions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As 0.4.0 writes it.
    const PARKED: &str = r#"{"export":"v@s","grant":7,"peer":{"origin":{"Tcp":"10.0.0.1:5"},"tls":null},"style":{"headers":"Extended","contexts":["Allocation","Depth",{"ChangedSince":9}]},"input":[33,228]}"#;
    const SOCKET: &str = r#"{"volume":7,"name":"v@s","session":9,"descriptors":8,"parked":{"listener":0,"waiting":1,"front_end":{"socket":4,"features":5637176902,"protocol_features":37417,"writeback":true,"channel":5,"size_read":8388608,"regions":[{"file":2,"offset":4096,"len":8192,"guest_address":0,"user_address":65536}],"record":{"file":3,"offset":0,"queues":1,"queue_size":128},"queues":[{"size":128,"addresses":[65536,67584,69632],"base":3,"is_enabled":true,"kick":6,"call":7,"error":null}]}}}"#;

    #[test]
    fn the_contents_are_read_and_written_as_0_4_0_does() {
        let began = r#"{"secs_since_epoch":1,"nanos_since_epoch":0}"#;
        let sessions = r#"[5,[{"name":"v@s","session":9,"next_number":8,"next_connection":7}]]"#;
        let text = format!(
            r#"{{"began":{began},"listeners":2,"connections":[{PARKED}],"lost":1,"vhost":[{SOCKET}],"sessions":{sessions}}}"#
        );
        let contents: Contents = serde_json::from_str(&text).expect("version 2");
        assert_eq!(serde_json::to_string(&contents).expect("plain data"), text);
    }

    #[test]
    fn each_socket_arrives_with_what_is_known_of_it_also_where_they_take_several_messages() {
        let parked: Parked = serde_json::from_str(PARKED).expect("version 2");
        assert_eq!(serde_json::to_string(&parked).expect("plain data"), PARKED);
        let socket = |number: u64| {
            let (mut far, near) = UnixStream::pair().expect("a pair");
            far.write_all(&number.to_be_bytes()).expect("room");
            OwnedFd::from(near)
        };
        let number_in = |socket: OwnedFd| {
            let mut bytes = [0; 8];
            UnixStream::from(socket).read_exact(&mut bytes).expect("written before");
            u64::from_be_bytes(bytes)
        };
        let connections = (0..260).map(|grant| {
            let mut parked = parked.clone();
            parked.grant = grant;
            (socket(grant), parked)
        });
        let nbd = Handover { listeners: vec![socket(1000)], connections: connections.collect(), lost: 0 };
        let left = |first: u64| {
            let known: Socket = serde_json::from_str(SOCKET).expect("version 2");
            known.with((first..).map(socket)).expect("a name")
        };
        let vhost = vec![left(3000), left(4000)];
        let name = "v@s".parse().expect("a name");
        let closed = Some((
            BootId(u64::MAX),
            vec![ClosedSession { name, session: SessionId(9), next_number: 8, next_connection: 7 }],
        ));
        let packed =
            Parcel { asker: socket(2000).into(), began: SystemTime::now(), nbd, vhost, sessions: closed.clone() }
                .pack();
        let Parcel { asker, nbd, vhost, sessions, .. } = Parcel::unpack(packed.expect("packed")).expect("unpacked");
        assert_eq!(sessions, closed);
        assert_eq!(vhost.len(), 2);
        for (left, first) in vhost.into_iter().zip([3000, 4000]) {
            assert_eq!(serde_json::to_string(&Socket::of(&left)).expect("plain data"), SOCKET);
            assert!(left.handover.descriptors.into_iter().map(number_in).eq(first..first + 8));
        }
        assert_eq!(number_in(asker.into()), 2000);
        assert_eq!(nbd.listeners.into_iter().map(number_in).collect::<Vec<_>>(), [1000]);
        assert_eq!(nbd.connections.len(), 260);
        nbd.connections.into_iter().for_each(|(socket, parked)| assert_eq!(number_in(socket), parked.grant));
    }
}

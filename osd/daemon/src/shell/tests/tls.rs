use super::toy::{CLUSTER, Client, Heard, OSD, Running, bytes_of, hello, request, start_with};
use super::{ToControl, ToData, extents};
use ashlar_osd_core::Action;
use ashlar_trust::{Authority, Credentials, Identity, LIFETIME_DEFAULT, Role, server_name};
use ashlar_types::capability::DataPath;
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, OsdId, Revision};
use ashlar_wire::{Hello, IoKind, Message, PeerHello};
use bytes::Bytes;
use rustls::{ClientConnection, StreamOwned};
use std::io::{Read, Write};
use std::net::TcpStream;

type Secure = StreamOwned<ClientConnection, TcpStream>;

struct Issuer(Authority, tempfile::TempDir);

impl Issuer {
    fn new() -> Issuer {
        Issuer(Authority::generate(CLUSTER).expect("a CA"), tempfile::tempdir().expect("a folder"))
    }

    fn issue(&self, role: Role) -> Credentials {
        let identity = Identity::new(CLUSTER, role, "h1".parse().expect("a name"));
        self.0.issue(&identity, LIFETIME_DEFAULT, &self.1.path().join(role.word())).expect("issued")
    }

    fn shell(&self, role: Role, first: Vec<Action>) -> Running {
        let shell = start_with(first, Some(self.issue(role)));
        turn(&shell, 1, true);
        shell
    }

    fn dial(&self, role: Role, shell: &Running) -> Secure {
        let session = ClientConnection::new(self.issue(role).client_config(Role::Osd), server_name());
        StreamOwned::new(session.expect("a session"), shell.stranger().stream)
    }

    fn client(&self, shell: &Running) -> Client<Secure> {
        let mut stream = self.dial(Role::Gateway, shell);
        assert!(is_answered(&mut stream, &hello(1)));
        Client::over(stream)
    }
}

fn turn(shell: &Running, revision: u64, tls: bool) {
    publish(shell, revision, DataPath { tls, ..DataPath::default() });
}

fn publish(shell: &Running, revision: u64, data_path: DataPath) {
    let revision = Revision(revision);
    shell.port.send(ToData::View(Box::new(ClusterView { revision, data_path, ..ClusterView::default() })));
    shell.hears(Heard::View);
}

fn is_answered(stream: &mut (impl Read + Write), message: &Message) -> bool {
    stream.write_all(&bytes_of(message)).and_then(|()| stream.read_exact(&mut [0; 512])).is_ok()
}

#[test]
fn payloads_of_all_sizes_go_through_tls_to_the_disk_and_back() {
    let issuer = Issuer::new();
    let shell = issuer.shell(Role::Osd, Vec::new());
    let mut client = issuer.client(&shell);
    for len in [4096, 16 << 10, 132 << 10, 4 << 20] {
        let data: Bytes = (0..len).map(|at: u32| (at % 251) as u8).collect();
        client.send(&request(1, IoKind::Write, 0, len, data.clone()));
        client.reply();
        // In the end more than the socket holds.
        (0..6).for_each(|number| client.send(&request(number, IoKind::Read, 0, len, Bytes::new())));
        assert!((0..6).all(|_| client.reply().payload == data), "{len}");
    }
    assert_eq!(shell.count("disk_write_copied_bytes_total"), 0, "plaintext is aligned, too");
    shell.stop();
}

#[test]
fn a_hello_has_to_fit_the_role_in_the_certificate() {
    let issuer = Issuer::new();
    let shell = issuer.shell(Role::Osd, Vec::new());
    let from = PeerHello::Osd { id: OsdId(2), boot: BootId(2) };
    let of_osd = Message::Hello(Hello { cluster: CLUSTER, to: OSD, from, connection: 1 });
    let admitted = |hello: &Message| -> Vec<Role> {
        Role::ALL.into_iter().filter(|role| is_answered(&mut issuer.dial(*role, &shell), hello)).collect()
    };
    assert_eq!(admitted(&of_osd), [Role::Osd]);
    assert_eq!(admitted(&hello(1)), [Role::Gateway, Role::Api, Role::Admin]);
    shell.stop();
}

#[test]
fn a_certificate_of_another_ca_is_refused() {
    let (issuer, other) = (Issuer::new(), Issuer::new());
    let shell = issuer.shell(Role::Osd, Vec::new());
    // It trusts the OSD, so that it is the OSD that refuses.
    let mut config = (*issuer.issue(Role::Gateway).client_config(Role::Osd)).clone();
    config.client_auth_cert_resolver =
        other.issue(Role::Gateway).client_config(Role::Osd).client_auth_cert_resolver.clone();
    let session = ClientConnection::new(config.into(), server_name()).expect("a session");
    assert!(!is_answered(&mut StreamOwned::new(session, shell.stranger().stream), &hello(1)));
    shell.stop();
}

#[test]
fn turning_tls_on_or_off_ends_and_refuses_connections_of_the_other_kind() {
    let issuer = Issuer::new();
    let shell = start_with(Vec::new(), Some(issuer.issue(Role::Osd)));
    let mut plain = shell.client();
    turn(&shell, 2, true);
    shell.hears(Heard::Closed);
    // A late view changes nothing.
    turn(&shell, 1, false);
    assert!(!is_answered(&mut plain.stream, &extents(1)) && !is_answered(&mut shell.stranger().stream, &hello(1)));
    let mut secure = issuer.client(&shell);
    turn(&shell, 3, false);
    assert!(!is_answered(&mut secure.stream, &extents(1)));
    shell.client();
    shell.stop();
}

#[test]
fn with_tls_between_hosts_local_clients_stay_connected_and_may_use_either_kind() {
    let issuer = Issuer::new();
    let shell = start_with(Vec::new(), Some(issuer.issue(Role::Osd)));
    let mut earlier = shell.client();
    publish(&shell, 1, DataPath { tls_between_hosts: true, ..DataPath::default() });
    let data = Bytes::from(vec![7; 4096]);
    earlier.send(&request(1, IoKind::Write, 0, 4096, data.clone()));
    earlier.reply();
    let (mut plain, mut secure) = (shell.client(), issuer.client(&shell));
    let read = request(1, IoKind::Read, 0, 4096, Bytes::new());
    plain.send(&read);
    secure.send(&read);
    assert!(plain.reply().payload == data && secure.reply().payload == data);
    shell.stop();
}

#[test]
fn an_osd_without_credentials_does_not_fall_back_to_plaintext() {
    let shell = start_with(Vec::new(), None);
    turn(&shell, 1, true);
    assert!(!is_answered(&mut shell.stranger().stream, &hello(1)));
    shell.stop();
}

#[test]
fn a_record_that_was_changed_on_the_way_ends_the_connection() {
    let issuer = Issuer::new();
    let shell = issuer.shell(Role::Osd, Vec::new());
    let (mut stream, mut record) = (issuer.client(&shell).stream, Vec::new());
    stream.conn.writer().write_all(&bytes_of(&extents(1))).expect("encrypted");
    stream.conn.write_tls(&mut record).expect("taken");
    record[100] ^= 1;
    stream.sock.write_all(&record).expect("sent");
    shell.hears(Heard::Closed);
    assert_eq!(shell.count("messages_received_total"), 1, "the hello");
    shell.stop();
}

#[test]
fn a_link_comes_up_only_to_the_certificate_of_an_osd() {
    let (issuer, osd) = (Issuer::new(), OsdId(2));
    for (role, heard) in [(Role::Osd, Heard::LinkUp), (Role::Gateway, Heard::LinkDown)] {
        let peer = issuer.shell(role, Vec::new());
        let mut shell = issuer.shell(Role::Osd, vec![Action::Link { osd, boot: BootId(9), address: "peer".into() }]);
        let Some(ToControl::Connect { serial, .. }) = shell.outbox.blocking_recv() else { panic!("it connects") };
        shell.port.send(ToData::Connected { osd, serial, result: Ok(peer.stranger().stream.into()) });
        shell.hears(heard);
        shell.stop();
        peer.stop();
    }
}

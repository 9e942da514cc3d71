use super::*;
use ashlar_trust::{Authority, Identity, LIFETIME_DEFAULT};
use ashlar_types::{BootId, OsdId};
use ashlar_wire::{HelloReply, HelloStatus};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

const CLUSTER: ClusterId = ClusterId(5);

struct Issuer(Authority, tempfile::TempDir);

impl Issuer {
    fn new() -> Issuer {
        Issuer(Authority::generate(CLUSTER).expect("a CA"), tempfile::tempdir().expect("a folder"))
    }

    fn issue(&self, role: Role) -> Credentials {
        let identity = Identity::new(CLUSTER, role, "h1".parse().expect("a name"));
        self.0.issue(&identity, LIFETIME_DEFAULT, &self.1.path().join(role.word())).expect("issued")
    }
}

async fn dial(own: Option<Credentials>, server: Credentials) -> Result<(), String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move { TlsAcceptor::from(server.server_config()).accept(listener.accept().await?.0).await });
    let target = Target { cluster: CLUSTER, osd: OsdId(1), boot: BootId(1), address };
    super::dial(target, TlsScope::Everywhere, own).await.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn tls_accepts_only_an_osd_of_the_cluster_and_explains_a_failure() {
    let (issuer, other) = (Issuer::new(), Issuer::new());
    let own = Some(issuer.issue(Role::Gateway));
    assert_eq!(dial(own.clone(), issuer.issue(Role::Osd)).await, Ok(()));
    for (own, server, why) in [
        (own.clone(), issuer.issue(Role::Api), "the role osd is needed"),
        (own, other.issue(Role::Osd), "not signed by the CA"),
        (None, issuer.issue(Role::Osd), "no `credentials`"),
    ] {
        let error = dial(own, server).await.expect_err(why);
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn data_buffered_by_tls_is_flushed_without_a_further_message() {
    const FRAMES: usize = 40;
    let (issuer, (near, far)) = (Issuer::new(), tokio::io::duplex(4096));
    let connector = TlsConnector::from(issuer.issue(Role::Gateway).client_config(Role::Osd));
    let acceptor = TlsAcceptor::from(issuer.issue(Role::Osd).server_config());
    let both = tokio::try_join!(connector.connect(ashlar_trust::server_name(), near), acceptor.accept(far));
    let (near, far) = both.expect("a handshake");
    let (mut near, mut far) = (Connection::new(Box::new(near), CLUSTER), Connection::new(Box::new(far), CLUSTER));
    let message = Message::HelloReply(HelloReply { osd: OsdId(1), boot: BootId(1), status: HelloStatus::Welcome });
    (0..FRAMES).for_each(|_| near.send(Channel::NONE, message.clone()));
    let mut inbox = Vec::new();
    let all = std::future::poll_fn(|cx| {
        near.poll_flush(cx).and_then(|()| far.poll_receive(cx, |_, message| inbox.push(message))).expect("connected");
        if inbox.len() == FRAMES { Poll::Ready(()) } else { Poll::Pending }
    });
    tokio::time::timeout(Duration::from_secs(60), all).await.expect("all of it arrives");
}

#[tokio::test]
async fn another_user_who_has_the_name_and_the_port_of_an_osd_gets_only_a_tls_handshake() {
    use std::io::Read;
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixListener};
    if !rustix::process::geteuid().is_root() {
        return eprintln!("skipped: listening as another user needs root");
    }
    let boot = BootId(u64::from(std::process::id()));
    let listen = move || {
        rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(65534)).expect("allowed for root");
        let name = SocketAddr::from_abstract_name(format!("ashlar/{CLUSTER}/osd.1/{boot}")).expect("short");
        (UnixListener::bind_addr(&name).expect("free"), std::net::TcpListener::bind("127.0.0.1:0").expect("a port"))
    };
    let (unix, tcp) = std::thread::spawn(listen).join().expect("no panic");
    let target =
        Target { cluster: CLUSTER, osd: OsdId(1), boot, address: tcp.local_addr().expect("bound").to_string() };
    let first_byte = std::thread::spawn(move || {
        let mut byte = [0];
        tcp.accept().and_then(|(mut stream, _)| stream.read_exact(&mut byte)).map(|()| (byte, tcp))
    });
    let issuer = Issuer::new();
    assert!(super::dial(target, TlsScope::BetweenHosts, Some(issuer.issue(Role::Gateway))).await.is_err());
    assert_eq!(first_byte.join().expect("no panic").expect("connected").0, [22]);
    assert_eq!(unix.accept().expect("it was tried").0.read(&mut [0]).expect("closed"), 0);
}

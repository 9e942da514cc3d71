use crate::hosts::{Host, Invitation, JoinRefusal};
use crate::replacement::{Phase, Replacement};
use crate::tls::Verifier;
use crate::*;
use ashlar_types::ClusterId;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use x509_cert::der::Decode;
use x509_cert::time::Time;

const HOUR: u64 = 3600;

struct Cluster {
    id: ClusterId,
    authority: Authority,
    folder: tempfile::TempDir,
}

impl Cluster {
    fn new(id: u128) -> Cluster {
        let (id, folder) = (ClusterId(id), tempfile::tempdir().expect("a folder"));
        Cluster { id, authority: Authority::generate(id).expect("a CA"), folder }
    }

    fn sign(&self, role: Role, at: u64) -> (Key, Issued) {
        let (key, identity) =
            (Key::generate().expect("a key"), Identity::new(self.id, role, "h1".parse().expect("a name")));
        let issued = self.authority.sign(&identity, key.public(), at, LIFETIME_DEFAULT).expect("signed");
        (key, issued)
    }

    fn issued_at(&self, role: Role, at: u64) -> Credentials {
        let (key, issued) = self.sign(role, at);
        Credentials::save(&self.folder.path().join(role.word()), &key, &issued).expect("saved")
    }

    fn of(&self, role: Role) -> Credentials {
        self.issued_at(role, unix_now())
    }
}

/// Whom the server sees, or why one side gave up.
fn shake(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> Result<Option<Certificate>, rustls::Error> {
    let mut sides: [Connection; 2] =
        [ClientConnection::new(client, server_name())?.into(), ServerConnection::new(server)?.into()];
    for turn in 0..4 {
        let mut bytes = Vec::new();
        sides[turn % 2].write_tls(&mut bytes).expect("memory");
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            sides[1 - turn % 2].read_tls(&mut rest).expect("memory");
            sides[1 - turn % 2].process_new_packets()?;
        }
    }
    assert!(!sides[1].is_handshaking());
    Ok(Certificate::of_peer(&sides[1]))
}

fn refusal(client: &Credentials, server: &Credentials) -> Option<Distrust> {
    let error = shake(client.client_config(Role::Mds), server.node_server_config(None)).err()?;
    Some(Distrust::of(&error).expect("about a certificate").clone())
}

#[test]
fn a_server_of_another_cluster_ca_or_role_is_refused() {
    let ours = Cluster::new(1);
    let client = ours.of(Role::Gateway);
    let seen = shake(client.client_config(Role::Mds), ours.of(Role::Mds).server_config());
    assert_eq!(seen, Ok(Some(client.certificate())));
    assert!(matches!(refusal(&client, &Cluster::new(2).of(Role::Mds)), Some(Distrust::ForeignCluster { .. })));
    assert!(matches!(refusal(&client, &Cluster::new(1).of(Role::Mds)), Some(Distrust::WrongAuthority { .. })));
    assert!(matches!(refusal(&client, &ours.of(Role::Osd)), Some(Distrust::WrongRole { .. })));
}

#[test]
fn a_client_with_a_forged_or_a_copied_certificate_is_refused() {
    let ours = Cluster::new(1);
    let server = ours.of(Role::Mds);
    let (real_key, real) = ours.sign(Role::Admin, unix_now());
    let (own_key, forged) = Cluster::new(1).sign(Role::Admin, unix_now());
    let is_accepted = |key: &Key, chain: &[&Vec<u8>]| {
        let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key.0.serialize_der());
        let key = tls::PROVIDER.key_provider.load_private_key(key.into()).expect("a key");
        let key = CertifiedKey::new(chain.iter().map(|der| der.to_vec().into()).collect(), key);
        let verifier =
            Verifier { cluster: ours.id, authorities: vec![server.authority()], role: None, is_mandatory: true };
        shake(tls::client(verifier, Some(Arc::new(key))), server.node_server_config(None)).is_ok()
    };
    assert!(is_accepted(&real_key, &[&real.certificate, &real.authority]));
    assert!(!is_accepted(&own_key, &[&real.certificate, &real.authority]));
    assert!(!is_accepted(&own_key, &[&forged.certificate, &forged.authority, &real.authority]));
}

#[test]
fn a_clock_that_is_an_hour_off_does_no_harm_and_days_are_named() {
    let ours = Cluster::new(1);
    let (server, now) = (ours.of(Role::Mds), unix_now());
    let issued_at = |at| refusal(&ours.issued_at(Role::Osd, at), &server).map(|refusal| refusal.to_string());
    assert_eq!((issued_at(now + HOUR), issued_at(now - HOUR)), (None, None));
    assert!(issued_at(now + 78 * HOUR).expect("refused").contains("3 days in the future; set the clock"));
    assert!(issued_at(now - LIFETIME_DEFAULT - 5 * HOUR).expect("refused").contains("osd:h1 expired 5 hours ago"));
}

#[test]
fn a_renewed_file_is_picked_up_and_a_damaged_one_is_not() {
    let ours = Cluster::new(1);
    let (client, server) = (ours.issued_at(Role::Osd, unix_now() - 2 * LIFETIME_DEFAULT), ours.of(Role::Mds));
    assert!(refusal(&client, &server).is_some());
    assert!(!client.renew_locally().expect("no CA here"));
    ours.authority.save(&Authority::path_beside(client.path())).expect("saved");
    assert!(Credentials::load(client.path()).and_then(|other| other.renew_locally()).expect("renewed"));
    assert_eq!((refusal(&client, &server), client.certificate().lifetime()), (None, LIFETIME_DEFAULT));
    std::fs::write(client.path(), "half").expect("ours");
    assert_eq!(refusal(&client, &server), None);
    assert!(matches!(Credentials::load(client.path()), Err(TrustError::Damaged { .. })));
    std::fs::set_permissions(server.path(), PermissionsExt::from_mode(0o644)).expect("ours");
    assert!(matches!(Credentials::load(server.path()), Err(TrustError::Exposed { .. })));
}

#[test]
fn the_earliest_and_the_latest_validity_are_read() {
    let cluster = Cluster::new(1);
    let issued_at = |now| Certificate::parse(&cluster.sign(Role::Osd, now).1.certificate).expect("readable");
    assert_eq!(issued_at(0).expires_at, LIFETIME_DEFAULT);
    assert_eq!(issued_at(u64::MAX).expires_at, 253_402_300_799, "the end of the year 9999");
}

#[test]
fn no_damaged_byte_of_a_certificate_panics() {
    // With both of X.509's forms of a time: it ends in 2050.
    let (_, issued) = Cluster::new(1).sign(Role::Osd, 2_524_000_000);
    assert_eq!(Certificate::parse(&issued.certificate).map(|read| read.lifetime()), Ok(LIFETIME_DEFAULT));
    assert!(Time::from_der(b"\x18\x1399991231235959-0100").is_err());
    for at in 0..issued.certificate.len() {
        assert!(Certificate::parse(&issued.certificate[..at]).is_err());
        for byte in [0, b'+', b'-', b'.', b'0', b'6', b'9', b'Z', 0x80, 0xff] {
            let mut damaged = issued.certificate.clone();
            damaged[at] = byte;
            let _ = Certificate::parse(&damaged);
        }
    }
}

#[test]
fn a_token_pins_its_ca_and_a_bad_copy_is_no_token() {
    let ours = Cluster::new(1);
    let server = ours.of(Role::Mds);
    let token = JoinToken::draw(&server, "h2".parse().expect("a name"), vec!["a:1".into(), "[::1]:2".into()]);
    let token = token.expect("drawn");
    assert_eq!(shake(token.client_config(), server.node_server_config(None)), Ok(None));
    assert!(shake(token.client_config(), server.server_config()).is_err());
    assert!(shake(token.client_config(), Cluster::new(1).of(Role::Mds).node_server_config(None)).is_err());
    let text = token.encode();
    assert_eq!(text.parse(), Ok(token));
    for at in 0..text.len() {
        let other = if &text[at..=at] == "A" { "B" } else { "A" };
        assert_eq!(text[..at].parse::<JoinToken>(), Err(TokenError));
        assert_eq!([&text[..at], other, &text[at + 1..]].concat().parse::<JoinToken>(), Err(TokenError));
    }
}

#[test]
fn a_token_serves_one_attempt_in_its_time() {
    let (first, second) = (Fingerprint::of(b"1"), Fingerprint::of(b"2"));
    let invitation =
        Invitation { secret: Fingerprint::of(b"s"), roles: [Role::Osd].into(), expires_at: 9, used_by: None };
    let mut host = Host { invitation: Some(invitation), ..Host::new("h2".parse().expect("a name")) };
    assert_eq!(host.redeem(b"x", second, 0, 0), Err(JoinRefusal::Unknown));
    assert_eq!(host.redeem(b"s", second, 9, 10), Err(JoinRefusal::Expired { seconds: 1 }));
    assert_eq!(host.redeem(b"s", second, HOUR, 0), Err(JoinRefusal::Clock { seconds: HOUR, way: "ahead of" }));
    for _ in 0..2 {
        assert_eq!(host.redeem(b"s", first, 0, 0), Ok([Role::Osd].into()));
    }
    assert_eq!(host.redeem(b"s", second, 0, 0), Err(JoinRefusal::Used));
    assert_eq!(host.revoked().redeem(b"s", first, 0, 0), Err(JoinRefusal::Unknown));
}

/// Returns a metadata host's credentials, and a replacement in its first phase whose key is beside them.
fn begin_replacement(ours: &Cluster) -> (Credentials, Replacement) {
    let node = ours.of(Role::Mds);
    ours.authority.save(&Authority::path_beside(node.path())).expect("saved");
    let certificates = ours.authority.create_successor(ours.id, node.path()).expect("created");
    (node, Replacement::begin(certificates, None, 0))
}

#[test]
fn a_host_has_the_key_for_its_certificate_at_every_step_of_a_replacement() {
    let ours = Cluster::new(1);
    let (node, replacement) = begin_replacement(&ours);
    let (old, new) = (replacement.old_ca(), replacement.new_ca());
    // The last step is what a host sees after the metadata was restored from the first phase.
    for (phase, issuer, trusted) in
        [(Phase::Trust, old, 2), (Phase::Reissue, new, 2), (Phase::Distrust, new, 1), (Phase::Trust, new, 1)]
    {
        assert!(node.follow(&Replacement { phase, ..replacement.clone() }).expect("followed"));
        assert!(node.renew_locally().expect("renewed"), "{phase:?}");
        assert_eq!((node.authority(), node.trusted().len()), (issuer, trusted), "{phase:?}");
    }
    let (key, late) = ours.sign(Role::Mds, unix_now());
    assert!(!node.replace_certificate(old, &key, &late).expect("compared"), "a renewal by the old CA is dropped");
    Authority::find(node.path(), new).expect("readable").expect("kept").promote(node.path()).expect("promoted");
    assert_eq!(Authority::load(&Authority::path_beside(node.path())).expect("a CA").fingerprint(), new);
    assert!(Authority::find(node.path(), old).expect("readable").is_none());
}

#[test]
fn a_client_of_the_old_ca_reaches_a_reissued_node_until_the_last_phase() {
    let ours = Cluster::new(1);
    let ((node, replacement), client) = (begin_replacement(&ours), ours.of(Role::Admin));
    let connect = |certificates| shake(client.client_config(Role::Mds), node.node_server_config(certificates));
    node.follow(&Replacement { phase: Phase::Reissue, ..replacement.clone() }).expect("followed");
    connect(None).expect_err("the client does not know the new CA");
    assert_eq!(connect(Some(&replacement.certificates)), Ok(Some(client.certificate())));

    client.follow(&replacement).expect("followed");
    node.follow(&Replacement { phase: Phase::Distrust, ..replacement.clone() }).expect("followed");
    let refusal = connect(Some(&replacement.certificates)).expect_err("the node has dropped the old CA");
    assert!(
        matches!(Distrust::of(&refusal), Some(Distrust::WrongAuthority { holder, .. }) if holder.role == Role::Admin)
    );
}

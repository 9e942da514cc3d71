//! Who asks which targets there are may have to prove himself first.

use crate::initiator::*;
use crate::support::{Disks, MIB, Running, iqn};
use ashlar_driver_iscsi::protocol::Algorithm;
use ashlar_driver_iscsi::{Access, Chap, Credentials, Settings};
use ashlar_memory_disk::{Completing, has, run, succeed};

fn guarded() -> Running {
    let credentials = |name: &str, secret: &str| Credentials { name: name.to_owned(), secret: secret.into() };
    let chap = Chap::new(credentials("finder", "twelve-bytes"), Some(credentials("store", "twelve-others")));
    let settings = Settings { allows_md5: true, ..Settings::default() };
    let running = Running::with(settings, Disks::guarded(Access::Chap(chap.expect("two secrets"))));
    running.add("disk", MIB, Completing::AtOnce, Access::Free);
    running
}

#[test]
fn libiscsi_lists_targets_when_it_proves_who_it_is() {
    let running = guarded();
    if !has("iscsi-inq", &["--help"]) {
        return;
    }
    succeed("iscsi-inq", &[&running.url("disk")]);
    let url = |user: &str| format!("iscsi://{user}{}", running.portals[0]);
    assert!(succeed("iscsi-ls", &[&url("finder%twelve-bytes@")]).contains(&iqn("disk")));
    for user in ["", "finder%something-else@", "other%twelve-bytes@"] {
        assert!(!run("iscsi-ls", &[&url(user)]).status.success(), "{user}");
    }
}

#[test]
fn both_sides_prove_who_they_are_before_the_list_is_told() {
    let running = guarded();
    let names = [("InitiatorName", "iqn.a:finder"), ("SessionType", "Discovery")];
    let mut stranger = Initiator::connect(running.portals[0]);
    assert_eq!(stranger.login(OPERATIONAL | TO_FULL, &names).login_status(), 0x0201);
    assert!(stranger.is_closed());

    let mut initiator = Initiator::connect(running.portals[0]);
    let chosen = initiator.login(SECURITY, &[&names[..], &[("AuthMethod", "CHAP,None")]].concat());
    assert_eq!(chosen.value("AuthMethod").as_deref(), Some("CHAP"));
    let asked = initiator.login(SECURITY, &[("CHAP_A", "7")]);
    let id = asked.value("CHAP_I").and_then(|id| id.parse().ok()).expect("an id");
    let response = Algorithm::Sha256.response(id, b"twelve-bytes", &bytes(&asked.value("CHAP_C").expect("one")));
    let keys = [("CHAP_N", "finder"), ("CHAP_R", &hex(&response)), ("CHAP_I", "9"), ("CHAP_C", "0x0102030405060708")];
    let proof = initiator.login(TO_FULL, &keys);
    let expected = Algorithm::Sha256.response(9, b"twelve-others", &[1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!((proof.login_status(), proof.value("CHAP_N").as_deref()), (0, Some("store")));
    assert_eq!(proof.value("CHAP_R"), Some(hex(&expected)));
    initiator.send_targets("All");
    assert_eq!(initiator.receive().value("TargetName"), Some(iqn("disk")));
}

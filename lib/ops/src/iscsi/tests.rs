use super::*;
use ashlar_types::StableId;
use ashlar_types::iscsi::IscsiLogin;

fn db() -> Name {
    Name::new("db").unwrap()
}

fn target(gateways: &[&str], initiators: &[Option<&str>], tenure: u64) -> IscsiTarget {
    let entry = |name: &Option<&str>| IscsiInitiator { name: name.map(str::to_owned), ..Default::default() };
    let gateways = gateways.iter().map(ToString::to_string).collect();
    let initiators = initiators.iter().map(entry).collect();
    IscsiTarget { name: "iqn".into(), volume: StableId(1), volume_name: db(), gateways, tenure, initiators }
}

fn moving(from: &str, to: &str) -> Option<ControlRequest> {
    Some(ControlRequest::MoveAttachment { name: db().into(), from: from.into(), to: to.into() })
}

#[test]
fn a_target_moves_to_its_next_path_and_is_deleted_with_the_last() {
    let detach = || ControlRequest::Detach { name: db().into(), gateway: Some("a".into()) };
    let without_a = |paths: &[&str]| without_path(Some(target(paths, &[], 0)), &db(), "a", detach());
    assert_eq!(without_a(&["a", "b"]), Update::Put(target(&["b"], &[], 1), moving("a", "b")));
    assert_eq!(without_a(&["b", "a"]), Update::Put(target(&["b"], &[], 0), None));
    assert_eq!(without_a(&["a"]), Update::Delete(detach()));
    assert_eq!(without_a(&["b"]), Update::Keep(detach()));
}

#[test]
fn an_initiator_is_detached_only_if_that_locks_it_out() {
    let (x, y) = (Some("x"), Some("y"));
    let without_x = |all: &[Option<&str>]| without_initiator(Some(target(&["a"], all, 0)), &db(), "x");
    assert_eq!(without_x(&[x, y]).unwrap(), Update::Put(target(&["a"], &[y], 1), moving("a", "a")));
    assert!(matches!(without_x(&[x]), Ok(Update::Delete(ControlRequest::Detach { gateway: None, .. }))));
    assert!(matches!(without_x(&[x, None]), Err(AttachmentError::OpenTarget { .. })));
    assert!(matches!(without_x(&[y]), Err(AttachmentError::UnknownInitiator { .. })));
}

#[test]
fn a_host_that_joins_again_can_keep_the_secrets_of_the_same_user() {
    let entry = |user: &str, secret: &str| {
        let login = |user: &str| Some(IscsiLogin { user: user.into(), secret: secret.into() });
        IscsiInitiator { login: login(user), mutual: login("target"), ..Default::default() }
    };
    for (user, how, secret) in
        [("u", Join::KeepSecrets, "old"), ("u", Join::Replace, "new"), ("v", Join::KeepSecrets, "new")]
    {
        let mut shared = IscsiTarget { initiators: vec![entry("u", "old")], ..target(&["a"], &[], 0) };
        assert_eq!(join(&mut shared, "b", &mut entry(user, "new"), how), Some(entry("u", "old")));
        assert_eq!(shared, IscsiTarget { initiators: vec![entry(user, secret)], ..target(&["a", "b"], &[], 0) });
    }
}

#[test]
fn omitted_options_neither_remove_a_secret_nor_admit_a_host_with_a_path() {
    let login = Some(IscsiLogin { user: "u".into(), secret: "s".into() });
    let named = IscsiInitiator { name: Some("x".into()), login, ..Default::default() };
    let with_paths = |paths: &[&str]| IscsiTarget { initiators: vec![named.clone()], ..target(paths, &[], 0) };
    for (name, how, expected) in
        [(Some("x"), Join::KeepEntry, named.clone()), (None, Join::PathOnly, Default::default())]
    {
        let mut shared = with_paths(&["a"]);
        let mut entry = IscsiInitiator { name: name.map(str::to_owned), ..Default::default() };
        join(&mut shared, "b", &mut entry, how);
        assert_eq!((shared, entry), (with_paths(&["a", "b"]), expected));
    }
}

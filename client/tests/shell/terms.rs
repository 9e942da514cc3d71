//! Policies and limits reach the volumes that a gateway has open.

use super::*;
use ashlar_types::control::AttachGrant;
use ashlar_types::export::{ExportPolicy, Terms};
use ashlar_types::qos::{Limits, Rate};

fn resizable() -> Terms {
    Terms { policy: ExportPolicy { resizable: true, ..ExportPolicy::default() }, ..Terms::default() }
}

#[tokio::test]
async fn a_new_policy_reaches_an_open_volume_and_an_older_grant_does_not_undo_it() {
    let setup = Setup::new(MIB).await;
    let gateway = setup.gateway(PATIENCE).await;
    let open = gateway.open("disk").await.expect("granted");
    assert!(!open.policy().resizable);
    setup.mds.set_terms(resizable());
    timeout(PATIENCE, open.terms().wait_for(|terms| terms.policy.resizable)).await.expect("in time").expect("open");
    assert!(gateway.open("disk").await.expect("granted").policy().resizable);
}

#[tokio::test]
async fn a_change_that_overtakes_the_grant_is_not_missed() {
    let setup = Setup::new(MIB).await;
    setup.mds.set_terms(resizable());
    let gateway = setup.gateway(PATIENCE).await;
    let open = gateway.open("disk").await.expect("granted");
    timeout(PATIENCE, open.terms().wait_for(|terms| terms.policy.resizable)).await.expect("in time").expect("open");
}

fn write_bytes(per_second: u64) -> Terms {
    let write_bytes = Rate { per_second, ..Rate::default() };
    Terms { volume_limits: Limits { write_bytes, ..Limits::default() }, ..Terms::default() }
}

#[tokio::test]
async fn a_limit_holds_over_all_connections_and_what_waits_goes_on_when_it_is_raised_or_lifted() {
    for is_lifted in [false, true] {
        let setup = Setup::new(MIB).await;
        setup.mds.will_grant([Ok(AttachGrant { terms: Box::new(write_bytes(1)), ..grant(11, MIB) })]);
        let gateway = setup.gateway(PATIENCE).await;
        let one = Caller::new(gateway.open("disk").await.expect("granted"));
        let other = Caller::new(gateway.open("disk").await.expect("granted"));
        one.write(0, pattern(4096, 1)).await;
        // More than an hour of debt.
        let mut write = other.submit(BlockOp::Write { offset: 0, data: Bytes::from(pattern(4096, 2)) });
        assert!(one.read(4096, 4096).await == [0; 4096], "reads elsewhere go on");
        let read = one.submit(BlockOp::Read { offset: 0, len: 4096 });
        assert!(timeout(Duration::from_millis(100), &mut write).await.is_err(), "it waits");
        // At this rate it is the timer that lets it go on.
        if is_lifted {
            gateway.lift_limits()
        } else {
            setup.mds.set_terms(write_bytes(40_000))
        }
        let Ok(Ok(Ok(BlockReply::Data(pieces)))) = timeout(PATIENCE, read).await else { panic!("no data") };
        assert!(pieces.concat() == pattern(4096, 2), "a read follows the write before it");
    }
}

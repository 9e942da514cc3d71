//! Policies and limits reach the volumes that a gateway has open.

use super::*;
use ashlar_types::export::{ExportPolicy, Terms};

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

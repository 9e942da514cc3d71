use super::*;
use ashlar_types::{AttachmentId, ClusterId, StableId};
use std::path::Path;

fn tenure(volume: u64, attachment: u64) -> Tenure {
    Tenure::new(ClusterId(1), StableId(volume), AttachmentId(attachment), 1)
}

fn load(directory: &Path, name: &str) -> Guests {
    Guests::load(Store::new(directory.join(name), Some(directory.join("address"))))
}

fn visit(guests: &Guests, pid: Option<u32>, tenure: Tenure) -> Visit {
    let local = |pid: u32| Source::Local { user: 0, holder: Holder::Process(Some(pid.cast_signed())) };
    guests.visit("v", &"v".parse().expect("a name"), tenure, pid.map_or(Source::Remote, local))
}

#[tokio::test]
async fn a_process_that_lost_its_connection_gets_only_its_own_tenure_until_it_is_readmitted() {
    let directory = tempfile::tempdir().expect("a directory");
    let (old, new) = (Some(std::process::id()), Some(std::os::unix::process::parent_id()));
    visit(&load(directory.path(), "a"), old, tenure(1, 1)).record().await.expect("recorded");
    // The gateway's next process, and another cluster's gateway at its address.
    for guests in ["a", "b"].map(|name| load(directory.path(), name)) {
        visit(&guests, old, tenure(1, 1)).check(None).await.expect("not fenced");
        for later in [tenure(1, 2), tenure(2, 1)] {
            assert!(matches!(visit(&guests, old, later).check(None).await, Err(Refusal::Fenced(_))));
            visit(&guests, new, later).check(None).await.expect("a new process");
        }
        let readmit = |present| guests.readmit(&"v".parse().expect("a name"), &[present]);
        assert_eq!([readmit(tenure(1, 1)), readmit(tenure(1, 2))], [0, 1]);
        visit(&guests, old, tenure(1, 2)).check(None).await.expect("readmitted");
    }
}

#[tokio::test]
async fn a_process_that_closed_the_disk_may_open_a_later_tenure() {
    let directory = tempfile::tempdir().expect("a directory");
    let (guests, own) = (load(directory.path(), "a"), Some(std::process::id()));
    let first = visit(&guests, own, tenure(1, 1));
    first.record().await.expect("recorded");
    first.leave();
    drop(first);
    visit(&guests, own, tenure(1, 2)).check(None).await.expect("not fenced");
}

#[tokio::test]
async fn an_outdated_name_works_only_for_a_new_local_process_and_the_same_volume() {
    let directory = tempfile::tempdir().expect("a directory");
    let (guests, own, named) = (load(directory.path(), "a"), Some(std::process::id()), Some(tenure(1, 1)));
    visit(&guests, None, tenure(1, 1)).check(named).await.expect("current");
    assert!(matches!(visit(&guests, None, tenure(1, 2)).check(named).await, Err(Refusal::Outdated)));
    visit(&guests, own, tenure(1, 2)).check(named).await.expect("a new process");
    assert!(matches!(visit(&guests, own, tenure(2, 2)).check(named).await, Err(Refusal::OtherVolume)));
}

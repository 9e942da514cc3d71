//! Paged lists.

use super::*;
use ashlar_types::control::{ListKind, ListQuery};

fn pages(cluster: &Cluster, kind: ListKind, pool: Option<&str>) -> Vec<ControlReply> {
    let (mut query, mut pages) = (ListQuery::new(kind), Vec::new());
    (query.limit, query.pool) = (2, pool.map(name));
    loop {
        let reply = cluster.state.query(&ControlRequest::ListPage(Box::new(query.clone())));
        let Some(Ok(ControlReply::Page { items, next })) = reply else { panic!("{reply:?}") };
        pages.push(*items);
        if next.is_none() {
            return pages;
        }
        query.after = next;
    }
}

#[test]
fn the_pages_of_a_list_add_up_to_the_unpaged_one() {
    let mut cluster = Cluster::with_pool(3, 3);
    for volume in ["a", "b", "c", "d", "e"] {
        cluster.volume(volume, 512).expect("made");
        cluster.snapshot(volume, "s").expect("taken");
        cluster.attach_disk(volume, "g").expect("attached");
    }
    cluster.pool("empty", 3).expect("made");
    for request in [
        ControlRequest::VolumeList,
        ControlRequest::SnapshotList { volume: None },
        ControlRequest::AttachmentList { gateway: None },
    ] {
        let (kind, whole) = (ListQuery::of(&request).expect("a list").kind, cluster.ask(request).expect("a read"));
        let mut all = pages(&cluster, kind, Some("p"));
        assert_eq!((all.len(), &all), (3, &pages(&cluster, kind, None)));
        assert_eq!(ControlReply::join_pages(all.clone()).as_ref(), Some(&whole));
        // A volume that migrates meanwhile appears again.
        all.insert(0, all[2].clone());
        assert_eq!(ControlReply::join_pages(all), Some(whole));
    }
    assert_eq!(pages(&cluster, ListKind::Volumes, Some("empty")), [ControlReply::Volumes(Vec::new())]);
}

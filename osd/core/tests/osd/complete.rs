//! R26 and R27 at an OSD.

use crate::support::MIB;
use crate::support::node::{ME, Node, PG, in_layer};
use ashlar_types::control::{ControlRequest, OfferedCopy};
use ashlar_types::view::{Barrier, PgConfig};
use ashlar_types::{BootId, Epoch, IdSet, OsdId, VolumeId};
use ashlar_wire::{IoKind, IoStatus};

#[test]
fn a_primary_below_min_size_serves_reads_only_while_its_epoch_is_confirmed() {
    for (min_size, unconfirmed) in [(2, None), (1, Some(IoStatus::Ok))] {
        let mut node = Node::new(64 * MIB);
        node.lead(1, &[7, 8, 9], &[7], min_size);
        assert_eq!(node.request(in_layer(1), IoKind::Read, 0..1, 0), Some(IoStatus::Ok));
        node.confirms_epochs = false;
        assert_eq!(node.request(in_layer(1), IoKind::Read, 0..1, 0), Some(IoStatus::Ok));
        node.pass(2000);
        assert_eq!(node.request(in_layer(1), IoKind::Read, 0..1, 0), unconfirmed);
        node.confirms_epochs = true;
        node.pass(500);
        assert!(node.answers.len() == 3 && node.answers.values().all(|status| *status == IoStatus::Ok));
    }
}

#[test]
fn a_volume_that_another_volumes_barrier_names_as_gone_is_refused_before_that_has_passed() {
    let mut node = Node::new(64 * MIB);
    node.lead(1, &[7, 8, 9], &[7], 2);
    let (floor, retire, gone) = (Default::default(), IdSet::default(), IdSet::range(VolumeId(1), VolumeId(1)));
    let barrier = Barrier { id: 1, volume: VolumeId(2), floor, gone, retire, pgs: vec![PG] };
    node.change_view(|view| view.barriers.push(barrier));
    assert_eq!(node.request(in_layer(1), IoKind::Read, 0..1, 0), Some(IoStatus::LayerGone));
}

#[test]
fn a_member_offers_its_copy_once_the_lease_of_the_last_primary_has_run_out() {
    let mut node = Node::new(64 * MIB);
    node.follow(8, 1, &[7, 8], 2);
    let (members, in_sync) = (vec![ME, OsdId(8)], vec![OsdId(8)]);
    let config =
        PgConfig { pg: PG, epoch: Epoch(3), members, in_sync, primary: None, primary_boot: BootId(0), min_size: 2 };
    node.show_pg(config, None);
    let offered = |node: &Node| -> Vec<OfferedCopy> {
        let copies = |request: &ControlRequest| match request {
            ControlRequest::CopyOffer(offer) => offer.copies.clone(),
            _ => Vec::new(),
        };
        node.controls.iter().flat_map(copies).collect()
    };
    node.pass(2300);
    assert_eq!(offered(&node), []);
    node.pass(200);
    assert_eq!(offered(&node), [OfferedCopy::new(PG, Epoch(3), Epoch(1), false)]);
}

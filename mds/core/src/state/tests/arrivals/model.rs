//! Layers hold numbered blocks here, so that every stack can be compared after every command. Unlike the simulator,
//! this also reverts volumes, and stops at every stage of a move.

use super::*;
use crate::state::mix;
use ashlar_types::LayerId;
use std::collections::BTreeMap;

const BLOCKS: u64 = 6;
const NAMES: [&str; 4] = ["s", "t", "u", "w"];

/// The value 0 is a discarded block.
type Blocks = BTreeMap<u64, u64>;

struct Model {
    cluster: Cluster,
    seed: u64,
    layers: BTreeMap<LayerId, Blocks>,
    /// What each volume and snapshot must read, by its name.
    disks: BTreeMap<String, Blocks>,
    worker: Option<SessionId>,
}

impl Model {
    fn below(&mut self, end: u64) -> u64 {
        self.seed = mix(self.seed);
        self.seed % end
    }

    fn read(&self, grant: &AttachGrant, block: u64) -> Option<u64> {
        let own = grant.layers.iter().find_map(|layer| self.layers.get(layer)?.get(&block).copied());
        own.or_else(|| {
            let base = grant.base?;
            match self.cluster.state.base_grant(base.volume, base.layer) {
                Ok(ControlReply::Opened(below)) => self.read(&below, block),
                other => panic!("{other:?}"),
            }
        })
    }

    fn check(&self) {
        let state = &self.cluster.state;
        for (text, expected) in &self.disks {
            let DiskName { volume, snapshot } = disk(text);
            let volume = state.volume(&volume).expect("there");
            let top = snapshot.map_or(volume.top, |snapshot| volume.snapshots[&snapshot].layer);
            let grant = state.unattached_grant(volume, top, volume.size);
            for block in 0..BLOCKS {
                let (found, wanted) = (self.read(&grant, block), expected.get(&block).copied());
                assert_eq!(found.unwrap_or(0), wanted.unwrap_or(0), "block {block} of {text}: {grant:?}");
            }
        }
    }

    /// Copies some blocks, or the rest.
    fn work(&mut self, job: JobId, finishes: bool) {
        let replaced = self.cluster.state.jobs_to_take().next().and_then(|(_, worker)| worker);
        if replaced.is_none() || replaced != self.worker || self.below(8) == 0 {
            self.worker = self.cluster.take(job, replaced);
        }
        let Some(session) = self.worker else { return };
        let Ok(copy) = self.cluster.layer_copy(job, session) else { return };
        let (to, from) = match copy {
            Some(copy) => (copy.work.grant.layers[0], copy.source),
            None => {
                let grant = self.cluster.work(job, session).expect("granted").grant;
                (grant.layers[0], AttachGrant { layers: Vec::new(), ..grant })
            }
        };
        for block in 0..BLOCKS {
            if let Some(value) = self.read(&from, block).filter(|_| finishes || self.below(2) == 0) {
                self.layers.entry(to).or_default().entry(block).or_insert(value);
            }
        }
        if finishes {
            self.cluster.ask(ControlRequest::JobDone { job, session }).expect("its worker");
        }
    }

    /// Moves the blocks of some merges, and ends those if asked to.
    fn merge(&mut self, ends: bool) {
        for merge in self.cluster.state.view_since(Revision(0)).merges {
            for (block, value) in self.layers.remove(&merge.from).unwrap_or_default() {
                self.layers.entry(merge.into).or_default().entry(block).or_insert(value);
            }
            if ends {
                self.cluster.ask(ControlRequest::MergeDone { merge: merge.id, pgs: merge.pgs }).expect("never refused");
            }
        }
    }

    fn pass_a_barrier(&mut self) {
        let mut barriers = self.cluster.state.view_since(Revision(0)).barriers;
        if barriers.is_empty() {
            return;
        }
        let barrier = barriers.swap_remove(self.below(barriers.len() as u64) as usize);
        self.cluster.ask(ControlRequest::BarrierPassed { barrier: barrier.id, pgs: barrier.pgs }).expect("noted");
        self.layers.retain(|layer, _| self.cluster.state.layers.contains_key(layer));
    }

    fn step(&mut self, value: u64) {
        let snapshot = NAMES[self.below(4) as usize];
        let (of_snapshot, volume) = (format!("v@{snapshot}"), self.cluster.v());
        let job = self.cluster.jobs().first().map(|job| job.id);
        match (self.below(40), job) {
            (0..8, _) if !self.cluster.state.is_leaving(volume.id) => {
                let (block, value) = (self.below(BLOCKS), if self.below(4) == 0 { 0 } else { value });
                self.layers.entry(volume.layers[0]).or_default().insert(block, value);
                self.disks.get_mut("v").expect("there").insert(block, value);
            }
            (8..10, _) if self.cluster.snapshot("v", snapshot).is_ok() => {
                self.disks.insert(of_snapshot, self.disks["v"].clone());
            }
            (10, _) => {
                let request =
                    ControlRequest::SnapshotGroupCreate { name: name(snapshot), volumes: vec![name("v")], taken_at: 1 };
                if self.cluster.ask(request).is_ok() {
                    self.disks.insert(of_snapshot, self.disks["v"].clone());
                }
            }
            (11..14, _) if self.cluster.snapshot_delete("v", snapshot).is_ok() => drop(self.disks.remove(&of_snapshot)),
            (14, _) if self.cluster.revert("v", snapshot, true).is_ok() => {
                self.disks.insert("v".into(), self.disks[&of_snapshot].clone());
            }
            (15, _) => {
                let clone =
                    ControlRequest::VolumeClone { source: disk(&of_snapshot), names: vec![name("c")], pool: None };
                if self.cluster.ask(clone).is_ok() {
                    self.disks.insert("c".into(), self.disks[&of_snapshot].clone());
                } else if self.disks.remove("c").is_some() {
                    self.cluster
                        .ask(ControlRequest::VolumeDelete { name: name("c"), with_snapshots: true })
                        .expect("free");
                }
            }
            (16..19, None) => drop(self.cluster.migrate(if volume.pool == PoolId(1) { "q" } else { "p" }, None)),
            (16, Some(job)) if self.below(6) == 0 => drop(self.cluster.ask(ControlRequest::JobCancel { job })),
            (19..21, Some(job)) => self.work(job, false),
            (21..28, Some(job)) => self.work(job, true),
            (28, _) => self.merge(false),
            (29..31, _) => self.merge(true),
            _ => self.pass_a_barrier(),
        }
    }
}

#[test]
fn every_volume_and_snapshot_keeps_its_contents_through_any_moves() {
    let mut moves = 0;
    for seed in 0..60 {
        let disks = [("v".to_owned(), Blocks::new())].into();
        let mut model =
            Model { cluster: Cluster::with_two_pools(), seed, layers: BTreeMap::new(), disks, worker: None };
        for value in 1..400 {
            let had_tail = model.cluster.state.volume(&name("v")).expect("there").tail().is_some();
            model.step(value);
            model.check();
            moves += u32::from(!had_tail && model.cluster.state.volume(&name("v")).expect("there").tail().is_some());
        }
        let Model { mut cluster, disks, .. } = model;
        assert_eq!(ClusterState::decode(&cluster.state.encode()).as_ref(), Ok(&cluster.state));
        for volume in disks.keys().rev().filter(|text| !text.contains('@')) {
            cluster.ask(ControlRequest::VolumeDelete { name: name(volume), with_snapshots: true }).expect("free");
        }
        cluster.pass_all_barriers();
        assert_eq!((cluster.state.volumes.len(), cluster.state.layers.len()), (0, 0), "seed {seed}");
    }
    assert!(moves > 60, "only {moves} cutovers with snapshots");
}

//! Layers hold numbered blocks here, so that every stack can be compared after every command. Unlike the simulator,
//! this also reverts volumes, makes them non-persistent, and stops and restores the metadata at every stage of a move.
//! Each seed draws whether it also has keys, a mirror and the bin.

use super::*;
use crate::state::mix;
use crate::state::volumes::layers::snapshot::SnapshotRecord;
use crate::state::volumes::volume::Volume;
use ashlar_types::LayerId;
use ashlar_types::mirror::{
    MirrorAction, MirrorChange, MirrorId, MirrorRole, MirrorSettings, PeerState, PeerView, PointId,
};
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
    /// What `v` falls back to while it is non-persistent.
    base: Option<Blocks>,
    /// What the OSDs have stored of the barriers, and the states that a restore may begin with.
    survey: Survey,
    backups: Vec<ClusterState>,
    has_keys: bool,
    has_mirror: bool,
    has_bin: bool,
    /// The mirror's point that the replica has, and the replica's blocks.
    replica: Option<(PointId, Blocks)>,
    /// How many transfers have followed a revert.
    branched: u32,
}

impl Model {
    fn below(&mut self, end: u64) -> u64 {
        self.seed = mix(self.seed);
        self.seed % end
    }

    fn read(&self, state: &ClusterState, grant: &AttachGrant, block: u64) -> Option<u64> {
        let own = grant.layers.iter().find_map(|layer| self.layers.get(layer)?.get(&block).copied());
        own.or_else(|| {
            let base = grant.base?;
            match state.base_grant(base.volume, base.layer).map(|reply| reply.split_encrypted().0) {
                Ok(ControlReply::Opened(below)) => self.read(state, &below, block),
                other => panic!("{other:?}"),
            }
        })
    }

    fn check(&self) {
        self.disks.iter().for_each(|(text, expected)| self.check_disk(&self.cluster.state, text, expected));
        let state = &self.cluster.state;
        for backing in state.backings().values().filter(|backing| !backing.has_volume() && backing.barrier.is_none()) {
            assert!(
                backing.tail().is_none_or(|(tail, _)| state.volumes.layers().contains_key(&tail)),
                "{backing:?} keeps its source"
            );
        }
    }

    fn check_disk(&self, state: &ClusterState, text: &str, expected: &Blocks) {
        let DiskName { volume, snapshot } = disk(text);
        let volume = state.volume(&volume).expect("there");
        let top = snapshot.map_or(state.backing_of(volume).top, |snapshot| volume.snapshots[&snapshot].layer);
        self.check_stack(state, volume, top, expected);
    }

    fn check_stack(&self, state: &ClusterState, volume: &Volume, top: LayerId, expected: &Blocks) {
        let grant = state.unattached_grant(state.backing_of(volume), top, volume.size);
        for block in 0..BLOCKS {
            let (found, wanted) = (self.read(state, &grant, block), expected.get(&block).copied());
            assert_eq!(
                found.unwrap_or(0),
                wanted.unwrap_or(0),
                "block {block} of {}: {:?}",
                volume.name,
                (grant.volume, &grant.layers, grant.base)
            );
        }
    }

    /// Each backup must bring `v` back with its contents, and likewise its snapshots that still exist. Returns how many had to
    /// find the volume under another id.
    fn check_restores(&mut self) -> usize {
        self.cluster.store_barriers(&mut self.survey);
        self.merge(true);
        self.cluster.store_barriers(&mut self.survey);
        let real = self.cluster.state.volume(&name("v")).expect("there");
        let mut found = 0;
        for backup in &self.backups {
            let (state, findings) =
                backup.clone().restored(std::slice::from_ref(&self.survey), 1_800_000_000).expect("restored");
            assert!(!findings.contains(&Finding::Deleted(name("v"))), "{findings:?}");
            // The backup lacks a new key.
            if self.has_keys && findings.contains(&Finding::KeyLost(name("v"))) {
                continue;
            }
            if findings.contains(&Finding::Moved(name("v"))) {
                let state = &self.cluster.state;
                assert!(
                    state.origins(state.backing_of(real)).count() > 4,
                    "{findings:?}: {:?} is now {real:?}",
                    backup.volumes
                );
                continue;
            }
            let restored = state.volume(&name("v")).expect("there");
            if self.base.is_none() {
                self.check_disk(&state, "v", &self.disks["v"]);
            }
            let known = backup.volume(&name("v")).expect("there").id();
            if let Some(base) = self.base.as_ref().filter(|_| real.id() != known) {
                // An attachment that the backup knows keeps its temporary writes.
                let kept = state.mode_base(known).filter(|_| restored.id() == known);
                self.check_stack(&state, restored, kept.unwrap_or(state.backing_of(restored).top), base);
            }
            if restored.id() == known {
                continue;
            }
            found += 1;
            let is_same = |it: &&SnapshotRecord| real.snapshots.get(&it.name).is_some_and(|real| real.id == it.id);
            let mut disks: BTreeMap<_, _> =
                self.disks.get_key_value("v").filter(|_| self.base.is_none()).into_iter().collect();
            for snapshot in backup.volumes.table()[&known].snapshots.values().filter(is_same) {
                // A restore sets the points of a mirror aside.
                let is_kept = restored.snapshots.contains_key(&snapshot.name);
                assert!(is_kept || snapshot.name.as_str().starts_with("mirror-"), "{snapshot:?}: {findings:?}");
                disks.extend(self.disks.get_key_value(&format!("v@{}", snapshot.name)).filter(|_| is_kept));
            }
            let disks = disks.into_iter().map(|(text, blocks)| (text.clone(), blocks.clone())).collect();
            let (layers, survey) = (self.layers.clone(), self.survey.clone());
            let (worker, base, backups, replica) = Default::default();
            Model { cluster: Cluster { state }, layers, disks, worker, base, survey, backups, replica, ..*self }
                .finish_jobs();
        }
        found
    }

    /// The job that a restore has begun must end, and change no contents on its way.
    fn finish_jobs(mut self) {
        for _ in 0..40 {
            self.check();
            if let Some(job) = self.cluster.jobs().last() {
                self.work(job.id, true);
            }
            self.merge(true);
            self.pass_a_barrier();
        }
        assert!(self.cluster.jobs().is_empty(), "{:?}", self.cluster.jobs());
    }

    /// Makes `v` non-persistent and attaches it, or ends its attachment, or makes it persistent again.
    fn change_mode(&mut self) {
        let attach =
            |cluster: &mut Cluster| cluster.attach("g", AttachMode::Exclusive).map(|_| drop(cluster.open("g", 1)));
        let Some(base) = self.base.clone() else {
            // The model writes without an attachment, which the state cannot know of.
            let is_used = self.cluster.state.was_ever_written(self.cluster.state.volume(&name("v")).expect("there"));
            if is_used && self.cluster.set_mode("v", DiskMode::IndependentNonpersistent).is_ok() {
                self.base = Some(self.disks["v"].clone());
                attach(&mut self.cluster).expect("free");
            }
            return;
        };
        self.cluster.ask(ControlRequest::Detach { name: disk("v"), gateway: None }).expect("attached");
        self.disks.insert("v".into(), base);
        if self.below(2) == 0 {
            return attach(&mut self.cluster).expect("free");
        }
        self.cluster.set_mode("v", DiskMode::Dependent).expect("detached");
        self.base = None;
    }

    /// Copies some blocks, or the rest.
    fn work(&mut self, job: JobId, finishes: bool) {
        let replaced = self.cluster.state.jobs_to_take().find(|(it, _)| *it == job).and_then(|(_, worker)| worker);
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
            if let Some(value) = self.read(&self.cluster.state, &from, block).filter(|_| finishes || self.below(2) == 0)
            {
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
        self.survey
            .pgs
            .entry(PgId { pool: barrier.pgs[0].pool, index: 0 })
            .or_default()
            .fences
            .raise(&barrier.fences());
        self.cluster.ask(ControlRequest::BarrierPassed { barrier: barrier.id, pgs: barrier.pgs }).expect("noted");
        self.layers.retain(|layer, _| self.cluster.state.volumes.layers().contains_key(layer));
    }

    fn migrate(&mut self, from: PoolId) {
        let (is_new_key, stays) = (self.has_keys && self.below(2) == 0, self.below(2) == 0);
        let pool = name(if (from == PoolId(1)) == (is_new_key && stays) { "p" } else { "q" });
        let request = ControlRequest::VolumeMigrate { name: name("v"), pool, provision: None, rate: None };
        if self.cluster.ask(request.encrypted_if(is_new_key)).is_ok() && self.has_keys {
            self.cluster.create_keys();
        }
    }

    fn visit_the_bin(&mut self) {
        let delete = ControlRequest::VolumeToBin { name: name("v"), with_snapshots: true, retention: Some(60), at: 1 };
        if let Ok(ControlReply::Bin(bin)) = self.cluster.ask(delete) {
            self.pass_a_barrier();
            self.cluster.ask(ControlRequest::BinRestore { volume: bin[0].id, name: None }).expect("its name is free");
        }
    }

    fn change_mirror(&mut self, action: MirrorAction) -> Outcome {
        self.cluster.ask(MirrorChange { id: MirrorId(1), name: name("v"), expected: None, at: 1, action }.into())
    }

    /// Takes the mirror's next step: it is enabled, takes a point, or sends the newest one as its daemon would.
    fn step_mirror(&mut self, value: u64) {
        let Some(mirror) = self.cluster.state.mirror(MirrorId(1)) else {
            let settings = MirrorSettings { rpo_seconds: 5, keep: 1, pool: None, notes: [].into() };
            return drop(self.change_mirror(MirrorAction::Enable {
                peer: name("west"),
                volumes: vec![name("v")],
                settings,
            }));
        };
        let (base, mut blocks) = self.replica.clone().unzip();
        let Some(point) = mirror.newest().map(|point| point.id).filter(|newest| Some(*newest) != base) else {
            if self.change_mirror(MirrorAction::Take { point: PointId(value) }).is_ok() {
                self.disks.insert(format!("v@{}", PointId(value).snapshot()), self.disks["v"].clone());
            }
            return;
        };
        let (state, expected) = (&self.cluster.state, &self.disks[&format!("v@{}", point.snapshot())]);
        let volume = state.volume(&name("v")).expect("there");
        let snapshot = |point: PointId| &volume.snapshots[&point.snapshot()];
        if let Some((base, blocks)) = base.zip(blocks.as_mut()) {
            let (older, newer) = (state.stack(snapshot(base).layer), state.stack(snapshot(point).layer));
            let fork = older.iter().copied().find(|layer| newer.contains(layer)).unwrap_or(LayerId(0));
            let is_branched = fork != older[0];
            for side in [point].into_iter().chain(is_branched.then_some(base)) {
                let grant = state.layers_grant(volume.id(), Some(snapshot(side).id), fork);
                let Ok(ControlReply::Opened(grant)) = grant else { return };
                let changed = grant.layers.iter().filter_map(|layer| self.layers.get(layer)).flat_map(Blocks::keys);
                blocks.extend(changed.map(|block| (*block, expected.get(block).copied().unwrap_or(0))));
            }
            let is_equal = (0..BLOCKS).all(|it| blocks.get(&it).unwrap_or(&0) == expected.get(&it).unwrap_or(&0));
            assert!(is_equal, "the difference from {older:?} to {newer:?} gives {blocks:?}, not {expected:?}");
            self.branched += u32::from(is_branched);
        }
        self.replica = Some((point, expected.clone()));
        let (role, points) = (MirrorRole::Replica, vec![point]);
        let peer = PeerState { role, term: 1, points, is_resyncing: false, incoming_bytes: None, trouble: None };
        self.change_mirror(MirrorAction::Observe { view: PeerView::Known(peer), settings: None }).expect("noted");
        base.into_iter().for_each(|base| drop(self.disks.remove(&format!("v@{}", base.snapshot()))));
    }

    fn step(&mut self, value: u64) {
        let snapshot = NAMES[self.below(4) as usize];
        let (of_snapshot, volume) = (format!("v@{snapshot}"), self.cluster.v());
        let job = self.cluster.jobs().last().map(|job| job.id);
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
            (16..19, None) => self.migrate(volume.pool),
            (16, Some(job)) if self.below(6) == 0 => drop(self.cluster.ask(ControlRequest::JobCancel { job })),
            (17, Some(_)) if self.below(3) == 0 => self.migrate(volume.pool),
            (32..34, _) if self.has_mirror && value > 100 => self.step_mirror(value),
            (34, _) if self.has_bin && self.below(4) == 0 => self.visit_the_bin(),
            (31, _) if self.below(3) == 0 || self.base.is_some() => self.change_mode(),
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
    let (mut moves, mut moves_on, mut nonpersistent, mut found, mut branched) = (0, 0, 0, 0, 0);
    let rounds: u64 = std::env::var("ASHLAR_TEST_ROUNDS").map_or(1, |text| text.parse().expect("a number"));
    for seed in 0..96 * rounds {
        let (cluster, disks) = (Cluster::with_two_pools(), [("v".to_owned(), Blocks::new())].into());
        let survey = Survey { cluster: ClusterId(7), osd: OsdId(1), ..Survey::default() };
        let (layers, worker, base, backups, replica) = Default::default();
        let [has_keys, has_mirror, has_bin] = [1, 2, 4].map(|bit| seed & bit != 0);
        let mut model = Model {
            cluster,
            seed,
            layers,
            disks,
            worker,
            base,
            survey,
            backups,
            has_keys,
            has_mirror,
            has_bin,
            replica,
            branched: 0,
        };
        if has_keys {
            model.cluster.rotate(1);
        }
        for value in 1..400 {
            let before = model.cluster.state.backing(model.cluster.v().id).clone();
            let had_tail = before.tail().is_some();
            model.step(value);
            model.check();
            let has_moved = model.cluster.v().id != before.id;
            moves_on += u32::from(has_moved && had_tail);
            nonpersistent += u32::from(has_moved && model.base.is_some());
            if value % 60 == 1 {
                model.backups.push(model.cluster.state.clone());
            } else if value % 50 == 0 {
                found += model.check_restores();
            }
            moves += u32::from(!had_tail && model.cluster.state.backing(model.cluster.v().id).tail().is_some());
        }
        branched += model.branched;
        drop(model.change_mirror(MirrorAction::Disable { delete_replica: false }));
        let Model { mut cluster, disks, .. } = model;
        drop(cluster.ask(ControlRequest::Detach { name: disk("v"), gateway: None }));
        assert_eq!(ClusterState::decode(&cluster.state.encode()).as_ref(), Ok(&cluster.state));
        for volume in disks.keys().rev().filter(|text| !text.contains('@')) {
            cluster.ask(ControlRequest::VolumeDelete { name: name(volume), with_snapshots: true }).expect("free");
        }
        cluster.pass_all_barriers();
        assert_eq!((cluster.state.backings().len(), cluster.state.volumes.layers().len()), (0, 0), "seed {seed}");
    }
    assert!(branched > 10, "only {branched} transfers after a revert");
    assert!(moves > 60, "only {moves} cutovers with snapshots");
    assert!(
        moves_on > 5 && nonpersistent > 5 && found > 100,
        "{moves_on} from a tail, {nonpersistent} non-persistent, {found} found"
    );
}

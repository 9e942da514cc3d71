//! Property: after any sequence of tenants' requests and operators' commands, the API and the cluster agree.
//!
//! The model knows only which API id was given to which volume or snapshot id of the cluster. Operators draw from three names, so names
//! are reused and swapped. Requests go to either of two instances, and are often the first that an instance hears after a command.

use super::{GIB, get, info, name, name_of, operate, records, usage};
use crate::support::{ADMIN, Cloud, MEMBER, STRANGER};
use ashlar_types::control::{BinInfo, ControlReply, ControlRequest as R, Provision, SnapshotInfo, VolumeInfo};
use ashlar_types::{Name, SnapshotId, StableId};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
enum Tenant {
    Create,
    Copy,
    Extend,
    Rename,
    Transfer,
    Migrate,
    Delete,
    Snapshot,
    DeleteSnapshot,
    Manage,
    Unmanage,
}

#[derive(Clone, Copy, Debug)]
enum Operator {
    Create,
    Extend,
    Shrink,
    Rename,
    Migrate,
    Delete,
    Recreate,
    Wipe,
    ToBin,
    Restore,
    Purge,
    Clone,
    Revert,
    RenameSnapshot,
    DeleteSnapshot,
    RecreateSnapshot,
    RenamePool,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Tenant(Tenant),
    Operator(Operator),
    Check,
}

/// `target` selects a volume or snapshot, and `value` a name, size or pool.
#[derive(Clone, Copy, Debug)]
struct Choice {
    instance: usize,
    target: usize,
    value: usize,
}

fn step() -> impl Strategy<Value = (Action, Choice)> {
    let tenant = {
        use Tenant::*;
        vec![Copy, Extend, Rename, Transfer, Migrate, Delete, DeleteSnapshot, Manage, Unmanage]
    };
    let (common, rare) = {
        use Operator::*;
        (
            vec![Extend, Shrink, Rename, Migrate, ToBin, Restore, Revert, RenameSnapshot, RenamePool],
            vec![Create, Delete, Recreate, Wipe, Purge, Clone, DeleteSnapshot, RecreateSnapshot],
        )
    };
    let action = prop_oneof![
        4 => select(vec![Tenant::Create, Tenant::Snapshot]).prop_map(Action::Tenant),
        4 => select(tenant).prop_map(Action::Tenant),
        8 => select(common).prop_map(Action::Operator),
        3 => select(rare).prop_map(Action::Operator),
        2 => Just(Action::Check),
    ];
    let choice = (0..2_usize, 0..12_usize, 0..6_usize);
    (action, choice.prop_map(|(instance, target, value)| Choice { instance, target, value }))
}

fn pick<T>(all: impl IntoIterator<Item = T>, index: usize) -> Option<T> {
    let mut all: Vec<T> = all.into_iter().collect();
    Some(all.swap_remove(index.checked_rem(all.len())?))
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

fn host(pool: &Name) -> String {
    format!("ashlar@{pool}#{pool}")
}

fn volumes(cloud: &Cloud) -> Vec<VolumeInfo> {
    let ControlReply::Volumes(mut all) = operate(cloud, R::VolumeList) else { panic!("volumes") };
    // Names contain random ids, and a failing case must be reproducible.
    all.sort_by_key(|volume| volume.stable_id());
    all
}

fn snapshots(cloud: &Cloud) -> Vec<SnapshotInfo> {
    let ControlReply::Snapshots(mut all) = operate(cloud, R::SnapshotList { volume: None }) else { panic!("a list") };
    all.sort_by_key(|snapshot| snapshot.id);
    all
}

fn bin(cloud: &Cloud) -> Vec<BinInfo> {
    let ControlReply::Bin(all) = operate(cloud, R::BinList) else { panic!("the bin") };
    all
}

fn pool(cloud: &Cloud, index: usize) -> Name {
    let ControlReply::Pools(all) = operate(cloud, R::PoolList) else { panic!("pools") };
    pick(all, index).expect("a pool").name
}

/// Returns `None` if there is nothing to act on, or the cluster refuses.
fn run_command(cloud: &Cloud, command: Operator, Choice { target, value, .. }: Choice) -> Option<ControlReply> {
    let to = name(["a", "b", "c"][value % 3]);
    let size = (value as u64 + 1) * GIB * 3 / 4;
    let volume = || Some(pick(volumes(cloud), target)?.name);
    let snapshot = pick(snapshots(cloud), target).map(|snapshot| (snapshot.volume_name, snapshot.name));
    let ask = |request| cloud.cluster.ask(request).ok();
    let create = |name| {
        let pool = Some(pool(cloud, value));
        R::VolumeCreate { name, size, pool, provision: Provision::Thin, wipe_freed: false }
    };
    ask(match command {
        Operator::Create => create(to),
        Operator::Extend => R::VolumeExtend { name: volume()?, size },
        Operator::Shrink => return cloud.cluster.shrink(volume()?, size / 2).ok(),
        Operator::Rename => R::VolumeRename { name: volume()?, to },
        Operator::Migrate => {
            R::VolumeMigrate { name: volume()?, pool: pool(cloud, value), provision: None, rate: None }
        }
        Operator::Delete => R::VolumeDelete { name: volume()?, with_snapshots: true },
        Operator::Recreate => {
            let name = volume()?;
            ask(R::VolumeDelete { name: name.clone(), with_snapshots: true })?;
            create(name)
        }
        Operator::Wipe => R::VolumeWipe { name: volume()?, with_snapshots: true, at: 1 },
        Operator::ToBin => R::VolumeToBin { name: volume()?, with_snapshots: true, retention: Some(60), at: 1 },
        Operator::Restore => R::BinRestore { volume: pick(bin(cloud), target)?.id, name: (value < 3).then_some(to) },
        Operator::Purge => R::BinPurge { volume: pick(bin(cloud), target)?.id },
        Operator::Clone => {
            let (volume, snapshot) = snapshot?;
            R::VolumeClone { source: format!("{volume}@{snapshot}").parse().ok()?, names: vec![to], pool: None }
        }
        Operator::Revert => snapshot.map(|(volume, snapshot)| R::VolumeRevert { volume, snapshot, force: true })?,
        Operator::RenameSnapshot => snapshot.map(|(volume, name)| R::SnapshotRename { volume, name, to })?,
        Operator::DeleteSnapshot => snapshot.map(|(volume, name)| R::SnapshotDelete { volume, name })?,
        Operator::RecreateSnapshot => {
            let (volume, name) = snapshot?;
            ask(R::SnapshotDelete { volume: volume.clone(), name: name.clone() })?;
            R::SnapshotCreate { volume, name, taken_at: 1, thin: false }
        }
        Operator::RenamePool => R::PoolRename { name: pool(cloud, target), to },
    })
}

/// API ids by the cluster's ids, which are never reused.
#[derive(Default)]
struct Model {
    volumes: BTreeMap<StableId, String>,
    snapshots: BTreeMap<SnapshotId, String>,
}

/// Sends a request and waits for its tasks. Returns `None` if the API refuses it.
async fn send(cloud: &Cloud, token: &str, request: &str, body: Value) -> Option<Value> {
    let answer = cloud.call(token, request, body).await;
    assert!(answer.code < 500, "{request}: {}", answer.body);
    let tasks = async {
        while !records(cloud, "task/").is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), tasks).await.expect("all tasks end");
    (answer.code < 300).then_some(answer.body)
}

impl Model {
    async fn create(&mut self, cloud: &Cloud, token: &str, volume: Value) -> Option<()> {
        let id = text(&send(cloud, token, "POST /v3/volumes", json!({"volume": volume})).await?["volume"]["id"]);
        self.volumes.insert(info(cloud, name_of(&id)).stable_id(), id);
        Some(())
    }

    /// The target may be a volume or snapshot that an operator has deleted.
    async fn run_request(
        &mut self,
        cloud: &Cloud,
        request: Tenant,
        Choice { target, value, .. }: Choice,
    ) -> Option<()> {
        let Some((stable_id, id)) = pick(self.volumes.clone(), target) else {
            return self.create(cloud, MEMBER, json!({"size": 2})).await;
        };
        let action = format!("POST /v3/volumes/{id}/action");
        let actual = || volumes(cloud).into_iter().find(|volume| volume.stable_id() == stable_id);
        match request {
            Tenant::Create => self.create(cloud, MEMBER, json!({"size": 1 + value % 3})).await?,
            Tenant::Copy => self.create(cloud, MEMBER, json!({"source_volid": id})).await?,
            Tenant::Extend => {
                send(cloud, ADMIN, &action, json!({"os-extend": {"new_size": value + 1}})).await?;
                assert_eq!(actual().expect("the volume").size, (value as u64 + 1) * GIB);
            }
            Tenant::Rename => {
                let body = json!({"volume": {"name": format!("name {value}")}});
                send(cloud, ADMIN, &format!("PUT /v3/volumes/{id}"), body).await?;
            }
            Tenant::Transfer => {
                let offer = send(cloud, MEMBER, "POST /v3/volume-transfers", json!({"transfer": {"volume_id": id}}));
                let offer = offer.await?["transfer"].take();
                let accept = format!("POST /v3/volume-transfers/{}/accept", text(&offer["id"]));
                send(cloud, STRANGER, &accept, json!({"accept": {"auth_key": offer["auth_key"]}})).await?;
            }
            Tenant::Migrate => {
                send(cloud, ADMIN, &action, json!({"os-migrate_volume": {"host": host(&pool(cloud, value))}})).await?;
            }
            Tenant::Delete => {
                let others = volumes(cloud).len() - usize::from(actual().is_some());
                let request = format!("DELETE /v3/volumes/{id}?cascade={}", value < 3);
                send(cloud, ADMIN, &request, Value::Null).await?;
                assert_eq!((actual(), volumes(cloud).len()), (None, others));
                let is_it = |volume: &VolumeInfo| volume.stable_id() == stable_id;
                assert!(bin(cloud).iter().any(|entry| entry.volume.as_deref().is_some_and(is_it)));
            }
            Tenant::Snapshot => {
                let made = send(cloud, ADMIN, "POST /v3/snapshots", json!({"snapshot": {"volume_id": id}})).await?;
                let newest = snapshots(cloud).pop().expect("the snapshot");
                assert_eq!(newest.volume, actual().expect("the volume").id);
                self.snapshots.insert(newest.id, text(&made["snapshot"]["id"]));
            }
            Tenant::DeleteSnapshot => {
                let (snapshot, id) = pick(self.snapshots.clone(), target)?;
                send(cloud, ADMIN, &format!("DELETE /v3/snapshots/{id}"), Value::Null).await?;
                assert!(snapshots(cloud).iter().all(|left| left.id != snapshot));
            }
            Tenant::Manage => {
                let volume = pick(volumes(cloud), target)?;
                let body = json!({"volume": {"host": host(&volume.pool_name), "ref": {"source-name": volume.name}}});
                let managed = send(cloud, ADMIN, "POST /v3/manageable_volumes", body).await?;
                assert_eq!(self.volumes.insert(volume.stable_id(), text(&managed["volume"]["id"])), None);
            }
            Tenant::Unmanage => {
                send(cloud, ADMIN, &action, json!({"os-unmanage": {}})).await?;
                self.volumes.remove(&stable_id);
            }
        }
        Some(())
    }

    async fn check(&self, cloud: &Cloud) {
        let mut expected = BTreeMap::new();
        let mut charged = BTreeMap::from(["aa01", "bb02", "cc03"].map(|project| (project, [0; 3])));
        for volume in volumes(cloud) {
            assert_eq!(volume.owner.as_ref().map(|owner| &owner.id), self.volumes.get(&volume.stable_id()));
            let Some(owner) = volume.owner else { continue };
            let [volumes, taken, gib] = charged.get_mut(owner.project.as_str()).expect("a known project");
            let size = volume.size.div_ceil(GIB);
            (*volumes, *gib) = (*volumes + 1, *gib + size);
            expected.insert(owner.id.clone(), json!([size, owner.project, owner.name, host(&volume.pool_name)]));
            for snapshot in snapshots(cloud).into_iter().filter(|snapshot| snapshot.volume == volume.id) {
                let Some(id) = self.snapshots.get(&snapshot.id) else { continue };
                let size = snapshot.size.div_ceil(GIB);
                (*taken, *gib) = (*taken + 1, *gib + size);
                expected.insert(id.clone(), json!([size, owner.id]));
            }
        }
        let mut listed = BTreeMap::new();
        let of_volumes = ["size", "os-vol-tenant-attr:tenant_id", "name", "os-vol-host-attr:host"];
        for (kind, fields) in [("volumes", &of_volumes[..]), ("snapshots", &["size", "volume_id"])] {
            for row in get(cloud, &format!("{kind}/detail?all_tenants=1")).await[kind].as_array().expect("a list") {
                assert_eq!(row["status"], "available", "{row}");
                listed.insert(text(&row["id"]), fields.iter().map(|field| row[field].clone()).collect::<Value>());
            }
        }
        assert_eq!(listed, expected);
        for (project, charged) in charged {
            assert_eq!(usage(cloud, project).await, charged, "{project}");
        }
        let in_bin = bin(cloud);
        let owned =
            in_bin.iter().flat_map(|entry| &entry.volume).filter(|of| self.volumes.contains_key(&of.stable_id()));
        assert_eq!(records(cloud, "binned-volume/").len(), owned.count());
        assert!(!in_bin.is_empty() || records(cloud, "binned-").is_empty());
        assert_eq!(records(cloud, "report/"), []);
    }
}

async fn run(steps: Vec<(Action, Choice)>) {
    let first = Cloud::new();
    first.cluster.add_pool("second");
    let clouds = [Cloud::on(first.cluster.clone()), first];
    let mut model = Model::default();
    for (action, choice) in steps {
        let cloud = &clouds[choice.instance];
        match action {
            Action::Tenant(request) => _ = model.run_request(cloud, request, choice).await,
            Action::Operator(command) => _ = run_command(cloud, command, choice),
            Action::Check => model.check(cloud).await,
        }
    }
    for cloud in &clouds {
        model.check(cloud).await;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, max_shrink_iters: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_sequence_of_commands_leaves_the_api_and_the_cluster_disagreeing(steps in prop::collection::vec(step(), 1..80)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.expect("a runtime").block_on(run(steps));
    }
}

//! W1.

use super::*;
use ControlRequest as R;
use ashlar_types::SectorSize;
use ashlar_types::control::BaseLayer;
use ashlar_types::lock::LockMode;
use ashlar_types::source::{Contents, Import, Source};
use ashlar_types::survey::Survey;

fn source(address: &str, sample: &str) -> Source {
    let contents = Contents::Sampled(sample.to_owned());
    Source { address: address.to_owned(), export: "db".to_owned(), size: 1 << 30, contents, uses_tls: false }
}

fn import(source: Source) -> ControlRequest {
    let (name, sector_size) = (name("v"), SectorSize::Bytes512);
    R::SourceImport(Box::new(Import {
        name,
        pool: None,
        source,
        rate: None,
        encrypt: false,
        sector_size,
        wipe_freed: false,
    }))
}

/// The volume `v`, its job and its parent.
fn importing() -> (Cluster, JobId, BaseLayer) {
    let mut cluster = Cluster::with_pool(1, 1);
    cluster.ask(import(source("old:1", "a"))).expect("begun");
    let (job, base) = (cluster.jobs()[0].id, cluster.v().origin.expect("a clone").base);
    (cluster, job, base)
}

fn grant(cluster: &Cluster, BaseLayer { volume, layer, .. }: BaseLayer) -> Outcome {
    cluster.state.query(&R::BaseGrant { volume, layer }).expect("a read")
}

#[test]
fn the_source_is_granted_until_the_job_has_ended_and_leaves_nothing_behind() {
    let (mut cluster, job, base) = importing();
    assert_eq!(ClusterState::decode(&cluster.state.encode()).as_ref(), Ok(&cluster.state));
    assert_eq!(cluster.state.volumes_kept(), 0);
    let session = cluster.take(job, None).expect("nobody has it");
    assert_eq!(cluster.work(job, session).expect("granted").grant.base, Some(base));
    cluster.ask(R::JobDone { job, session }).expect("its worker");
    assert_eq!(grant(&cluster, base), Ok(ControlReply::Source(Box::new(source("old:1", "a")))), "Z4");
    cluster.pass_all_barriers();
    assert!(matches!(grant(&cluster, base), Err(ControlError::NotFound { .. })));
    assert_eq!(
        (cluster.v().origin, cluster.state.backings().len(), cluster.state.volumes.sources().len()),
        (None, 1, 0)
    );
}

#[test]
fn a_restore_of_the_metadata_needs_the_source_only_if_the_import_has_not_ended_since() {
    for has_ended in [false, true] {
        let (mut cluster, job, base) = importing();
        let (backup, session) = (cluster.state.clone(), cluster.take(job, None).expect("nobody has it"));
        let mut survey = Survey { cluster: ClusterId(7), osd: OsdId(1), ..Survey::default() };
        if has_ended {
            cluster.ask(R::JobDone { job, session }).expect("its worker");
        }
        cluster.store_barriers(&mut survey);
        let mut restored = Cluster { state: backup.restored(&[survey], 1_800_000_000).expect("restored").0 };
        restored.pass_all_barriers();
        assert_eq!(restored.v().layers, cluster.v().layers);
        let needs_source = [restored.v().origin.is_some(), !restored.jobs().is_empty(), grant(&restored, base).is_ok()];
        assert_eq!(needs_source, [!has_ended; 3]);
    }
}

#[test]
fn a_volume_is_cloned_only_when_it_has_let_go_of_its_source() {
    let (mut cluster, job, _) = importing();
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_all_barriers();
    let session = cluster.take(job, None).expect("nobody has it");
    cluster.ask(R::JobDone { job, session }).expect("its worker");
    let clone = || R::VolumeClone { source: disk("v@s"), names: vec![name("c")], pool: None };
    assert!(refusal(cluster.ask(clone())).contains("still being copied"));
    cluster.pass_all_barriers();
    cluster.ask(clone()).expect("the job has ended");
}

#[test]
fn an_importing_volume_keeps_its_job_and_gets_no_dependents() {
    let (mut cluster, job, _) = importing();
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_all_barriers();
    assert!(refusal(cluster.ask(R::JobCancel { job })).contains("would depend on its source"));
    let clone = R::VolumeClone { source: disk("v@s"), names: vec![name("c")], pool: None };
    for outcome in [cluster.ask(clone), cluster.lock("v@s", LockMode::Governance, 9)] {
        assert!(refusal(outcome).contains("still being copied"));
    }
    cluster.put_in_bin("v", Some(100)).expect("deleted");
    let Ok(ControlReply::Importing(list)) = cluster.state.source_list() else { panic!("a read") };
    assert_eq!((list[0].is_in_bin, list[0].source.as_str()), (true, "nbd://old:1/db"));
    cluster.ask(R::BinPurge { volume: list[0].volume.first_backing() }).expect("purged");
    cluster.pass_all_barriers();
    cluster.assert_nothing_left();
    assert!(cluster.state.volumes.sources().is_empty());
}

#[test]
fn a_source_gets_another_address_but_other_contents_only_on_purpose() {
    let (mut cluster, _, base) = importing();
    let set = |source, accept_change| R::SourceSet { name: name("v"), source: Box::new(source), accept_change };
    assert!(refusal(cluster.ask(set(source("new:1", "b"), false))).contains("other contents"));
    assert!(refusal(cluster.ask(set(Source { size: 512, ..source("new:1", "a") }, true))).contains("has 512"));
    for (source, accept_change) in [(source("new:1", "a"), false), (source("new:2", "b"), true)] {
        cluster.ask(set(source.clone(), accept_change)).expect("set");
        assert_eq!(grant(&cluster, base), Ok(ControlReply::Source(Box::new(source))));
    }
}

#[test]
fn a_bad_source_changes_nothing_and_only_an_administrator_can_name_one() {
    let mut cluster = Cluster::with_pool(1, 1);
    for bad in [source("no port", "a"), source("h:1", ""), Source { size: 1000, ..source("h:1", "a") }] {
        assert!(matches!(cluster.ask(import(bad)), Err(ControlError::Invalid(_))));
    }
    // The volume API may send these two requests, whatever they wrap.
    let good = import(source("h:1", "a"));
    let in_records = RecordsChange { command: Some(good.clone()), ..RecordsChange::default() };
    assert!(
        cluster.ask(good.encrypted_if(true)).is_err() && cluster.ask(R::RecordsChange(Box::new(in_records))).is_err()
    );
    cluster.assert_nothing_left();
}

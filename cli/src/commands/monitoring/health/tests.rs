//! The commands that health advises can be typed as they are.

#[allow(dead_code, reason = "the health model's own tests use the rest")]
#[path = "../../../../../monitoring/health/tests/model/fixture.rs"]
mod fixture;

use ashlar_health::{Code, Probe};
use ashlar_types::OsdId;
use ashlar_types::control::{OverCommit, PoolSpace};
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::history::Rollback;
use ashlar_types::layout::{FailureDomain, Out};
use ashlar_types::monitoring::{CertificateInfo, DaemonState, MediaErrors};
use clap::error::ErrorKind;
use fixture::{Cluster, NOW, POOL};

fn with_a_lost_gateway(cluster: &mut Cluster) {
    for (name, up) in [("g1", false), ("g2", true)] {
        let (name, host, nbd_address) = (name.to_owned(), "a".to_owned(), String::new());
        cluster.0.gateways.push(GatewayInfo { name, host, up, nbd_address, attachments: 1 });
    }
    cluster.0.stranded.insert("g1".into(), "db".parse().expect("a name"));
    cluster.add_daemon("api.a:8776", "a").state = DaemonState::Silent;
}

fn with_little_space(cluster: &mut Cluster) {
    let space = PoolSpace { capacity: 1000, provisioned: 1900, in_bin: 1, ..PoolSpace::default() };
    cluster.0.space.pools.push((POOL, PoolSpace { over_commit: Some(OverCommit(200)), ..space }));
    (cluster.usage(1).free, cluster.usage(1).unfilled) = (0, 1);
}

fn with_an_expired_certificate(cluster: &mut Cluster) {
    let certificate = CertificateInfo { what: "cluster".into(), not_before: 0, not_after: NOW - 1 };
    cluster.daemon("osd.3").info.certificates.push(certificate);
    cluster.fail(3, Probe::Refused);
}

fn with_a_failing_disk(cluster: &mut Cluster) {
    cluster.0.monitor.media.insert(OsdId(2), MediaErrors { smart_passed: Some(false), ..MediaErrors::default() });
}

fn with_an_osd_that_is_out(cluster: &mut Cluster) {
    cluster.fail(3, Probe::Refused);
    cluster.layout().osds.entry(OsdId(3)).or_default().out = Some(Out::Silent);
}

fn with_too_few_racks(cluster: &mut Cluster) {
    cluster.layout().domains.insert(POOL, FailureDomain::Rack);
}

fn without_a_pool(cluster: &mut Cluster) {
    cluster.0.view.pools.clear();
    cluster.0.view.pgs.clear();
}

type Fault = fn(&mut Cluster);

#[test]
fn advised_commands_parse_and_have_no_placeholders() {
    let faults: [(Code, Fault); 12] = [
        (Code::OsdDown, |cluster| cluster.fail(3, Probe::Refused)),
        (Code::HostDown, |cluster| cluster.fail(3, Probe::Unreachable)),
        (Code::OsdCutOff, |cluster| cluster.fail(3, Probe::Responds)),
        (Code::NoPool, without_a_pool),
        (Code::MetadataBackupStale, |cluster| cluster.0.monitor.last_backup = Some(0)),
        (Code::StateOutdated, |cluster| cluster.0.rollbacks.push(Rollback::Unconfirmed)),
        (Code::GatewayDown, with_a_lost_gateway),
        (Code::PoolOverCommitted, with_little_space),
        (Code::CertificateExpiring, with_an_expired_certificate),
        (Code::DiskSmartFailed, with_a_failing_disk),
        (Code::OsdDown, with_an_osd_that_is_out),
        (Code::PoolTooFewDomains, with_too_few_racks),
    ];
    for (code, inject) in faults {
        for (hosts, is_of_init) in [(&["a", "b", "c"][..], false), (&["a", "b", "c", "d"][..], true)] {
            let mut cluster = Cluster::on(hosts);
            cluster.0.is_of_init = is_of_init;
            inject(&mut cluster);
            assert!(cluster.codes().contains(&code), "{code}: {:?}", cluster.codes());
            for problem in cluster.problems() {
                let advice = problem.symptoms.iter().map(|symptom| &symptom.what_to_do).chain([&problem.what_to_do]);
                let quoted = advice.flat_map(|text| text.split('`').skip(1).step_by(2));
                quoted.chain(problem.command.as_deref()).filter(|line| line.starts_with("ashlar ")).for_each(check);
            }
        }
    }
}

fn check(line: &str) {
    assert!(!line.contains(|c: char| c.is_ascii_uppercase()), "`{line}` has a placeholder");
    if let Err(error) = crate::args::parser().try_get_matches_from(line.split(' ')) {
        assert_eq!(error.kind(), ErrorKind::DisplayHelp, "`{line}`: {error}");
    }
}

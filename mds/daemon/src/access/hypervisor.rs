//! The role `hypervisor`: a gateway certificate whose host's records name pools. Its holder manages the volumes of those
//! pools whose names start with their pool's, and which belong to no tenant. To it, no other volume exists.
//!
//! A gateway's grants and keys follow from its attachments, so no caller may attach another volume to a hypervisor.

use super::{Asker, Refusal, Verdict, allow};
use ashlar_mds_core::state::ClusterState;
use ashlar_trust::hosts::{HOSTS, Host, Hypervisor, POOLS, pool_names};
use ashlar_trust::{Identity, Role};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest as R, ListKind, VolumeInfo};
use ashlar_types::encryption::EncryptionRequest;
use ashlar_types::iscsi::{GATEWAYS, TARGETS};
use ashlar_types::records::RecordsChange;
use ashlar_types::{Name, VolumeId, nvme};

/// The pools that one hypervisor can reach. There is at least one.
#[derive(Debug)]
pub(crate) struct Confinement(Vec<Hypervisor>);

impl Confinement {
    pub(crate) fn of(who: &Identity, state: &ClusterState) -> Option<Confinement> {
        if who.role == Role::Gateway { Confinement::of_host(who.name.as_str(), state) } else { None }
    }

    fn of_host(name: &str, state: &ClusterState) -> Option<Confinement> {
        let host: Host = serde_json::from_slice(&state.record(&format!("{HOSTS}{name}"))?.value).ok()?;
        Confinement::of_record(&host, state)
    }

    fn of_record(host: &Host, state: &ClusterState) -> Option<Confinement> {
        host.hypervisor.is_some().then(|| {
            let record = state.record(&format!("{POOLS}{}", host.name));
            Confinement(host.pools(record.and_then(|it| serde_json::from_slice(&it.value).ok())))
        })
    }

    /// The pool of a volume that the hypervisor has.
    fn pool_of(&self, volume: VolumeId, state: &ClusterState) -> Option<&Hypervisor> {
        let (pool, name) = state.unowned_volume(volume)?;
        self.0.iter().find(|own| own.pool == pool && own.has_prefix(name))
    }

    fn pool_of_named(&self, name: &Name, state: &ClusterState) -> Option<&Hypervisor> {
        self.pool_of(state.volume_id(name)?, state)
    }

    /// A gateway's report names its volumes, so all its pools must be this hypervisor's too.
    fn is_peer(&self, gateway: &str, state: &ClusterState) -> bool {
        Confinement::of_host(gateway, state).is_some_and(|other| other.0.iter().all(|pool| self.0.contains(pool)))
    }

    fn describe(&self) -> String {
        format!("{} {}", if self.0.len() == 1 { "pool" } else { "pools" }, pool_names(&self.0))
    }

    pub(super) fn authorise(&self, asker: &Asker<'_>, request: &mut R) -> Verdict {
        let state = asker.state;
        let pool_of = |name: &Name| self.pool_of_named(name, state).ok_or_else(|| Refusal::Outdated(no_volume(name)));
        let sees = |name: &Name| pool_of(name).map(|_| ());
        if let Some(name) = changed_volume(request) {
            sees(name)?;
            // Its name may be free, and taken in another pool, before this request is applied.
            if state.is_being_deleted(name) {
                return Err(Refusal::Outdated(no_volume(name)));
            }
        }
        match request {
            R::VolumeList | R::SpaceUseOfAll | R::JobList | R::GatewayList | R::LocalPools => Ok(()),
            R::SnapshotList { volume: None } | R::SpaceUse { volume: None } => Ok(()),
            R::ListPage(query) if matches!(query.kind, ListKind::Volumes | ListKind::Snapshots) => Ok(()),
            R::VolumeShow { name }
            | R::LockList { volume: Some(name), .. }
            | R::SnapshotList { volume: Some(name) }
            | R::SnapshotShow { volume: name, .. }
            | R::SpaceUse { volume: Some(name) } => sees(name),
            R::ClientsOf { gateway } => {
                if !self.is_peer(gateway, state) {
                    // No gateway has the empty name, so the reply is that of one without a report.
                    gateway.clear();
                }
                Ok(())
            }

            R::VolumeCreate { name, pool, .. } => {
                let own = match pool {
                    Some(pool) => self.own_pool(pool, state)?,
                    None => {
                        let named = self.0.iter().find(|own| is_named_after(name, own, state)).unwrap_or(&self.0[0]);
                        self.own_pool(&named.pool_name, state)?
                    }
                };
                *pool = Some(own.pool_name.clone());
                check_new_name(name, own, state)
            }
            R::VolumeClone { source, names, pool } => {
                let own = match pool {
                    Some(pool) => self.own_pool(pool, state)?,
                    None => pool_of(&source.volume)?,
                };
                names.iter().try_for_each(|name| check_new_name(name, own, state))
            }
            R::VolumeRename { name, to } => check_new_name(to, pool_of(name)?, state),
            // The pool's retention time applies, so the bin also protects against a compromised hypervisor.
            R::VolumeToBin { retention: None, .. } => Ok(()),
            R::VolumeExtend { .. } | R::VolumeRevert { .. } | R::SnapshotCreate { .. } | R::SnapshotDelete { .. } => {
                Ok(())
            }
            R::Attach { gateway, .. } => asker.is_gateway(gateway),
            // At any gateway, since the host to be fenced may have been removed.
            R::Detach { .. } => Ok(()),
            R::RecordsChange(change) if is_bare_detach(change) => Ok(()),

            R::OpenAttachment { name, gateway, .. } => sees(&name.volume).and_then(|()| asker.is_gateway(gateway)),
            R::JobTake { gateway, shrinks_only, .. } => {
                *shrinks_only = true;
                asker.is_gateway(gateway)
            }
            other if needs_no_confinement(other) => asker.may(other),
            _ => allow(false, || format!("send this request: it is a hypervisor of {}", self.describe())),
        }
    }

    fn own_pool(&self, pool: &Name, state: &ClusterState) -> Result<&Hypervisor, Refusal> {
        let why = match self.0.iter().find(|own| own.pool_name == *pool) {
            Some(own) if state.id_of_pool(pool.as_str()) == Some(own.pool) => return Ok(own),
            Some(_) => "the pool for which this hypervisor joined has been deleted".to_owned(),
            None => format!("it is a hypervisor of {}", self.describe()),
        };
        Err(Refusal::Forbidden(format!("use pool {pool}: {why}")))
    }

    /// Removes other volumes from a reply. A read is answered later than it is authorised, so this goes by ids.
    pub(crate) fn filter(&self, mut reply: ControlReply, state: &ClusterState) -> Result<ControlReply, ControlError> {
        if let ControlReply::Page { items, next } = reply {
            return Ok(ControlReply::Page { items: Box::new(self.filter(*items, state)?), next });
        }
        let has = |volume| self.pool_of(volume, state).is_some();
        let manages = |volume: &VolumeInfo| self.0.iter().any(|own| own.manages(volume));
        match &mut reply {
            ControlReply::Volume(volume) if !manages(volume) => return Err(no_volume(&volume.name)),
            ControlReply::Snapshot(snapshot) if !has(snapshot.volume) => return Err(no_volume(&snapshot.volume_name)),
            ControlReply::Volumes(volumes) => volumes.retain(manages),
            ControlReply::Snapshots(snapshots) => snapshots.retain(|snapshot| has(snapshot.volume)),
            ControlReply::Jobs(jobs) => jobs.retain(|job| has(job.volume)),
            ControlReply::Space(report) => report.volumes.retain(|(volume, _)| has(*volume)),
            ControlReply::Gateways(gateways) => gateways.retain(|gateway| self.is_peer(&gateway.name, state)),
            // It cannot register a portal, so it is a path of no target.
            ControlReply::Records(page) if page.records.iter().any(|record| is_of_targets(record.key.as_str())) => {
                page.records.clear();
                page.more = false;
            }
            _ => {}
        }
        Ok(reply)
    }
}

/// All pools share one namespace, and pools' names can contain dots.
fn is_named_after(name: &Name, own: &Hypervisor, state: &ClusterState) -> bool {
    let text = name.as_str();
    text.rmatch_indices('.').find_map(|(end, _)| state.id_of_pool(&text[..end])) == Some(own.pool)
}

/// With the name of another of its pools, the hypervisor would lose the volume.
fn check_new_name(name: &Name, own: &Hypervisor, state: &ClusterState) -> Verdict {
    allow(is_named_after(name, own, state), || {
        let pool = &own.pool_name;
        format!("name a volume {name}: the name must start with \"{pool}.\", and not with another pool's name")
    })
}

/// Whether the rule for gateways already limits the request to the gateway itself and its attachments.
fn needs_no_confinement(request: &R) -> bool {
    match request {
        R::Encryption(request) => matches!(**request, EncryptionRequest::VolumeKey { .. }),
        R::RecordsOf { prefix, .. } => is_of_targets(prefix) || prefix.starts_with(ashlar_trust::hosts::PREFIX),
        R::ViewSince { .. }
        | R::MdsList
        | R::ServiceStatus
        | R::PoolList
        | R::RegisterGateway { .. }
        | R::GatewayHeartbeat { .. }
        | R::DaemonReport(_)
        | R::PathReport(_)
        | R::StarvationReport { .. }
        | R::ActivityReport(_)
        | R::ClientsReport { .. }
        | R::OsdsUnreachable { .. }
        | R::AttachmentList { .. }
        | R::ListPage(_)
        | R::SessionGrant { .. }
        | R::ChangesGrant { .. }
        | R::BaseGrant { .. }
        | R::JobGrant { .. }
        | R::JobProgress { .. }
        | R::JobDone { .. }
        | R::ShrinkEnd { .. } => true,
        _ => false,
    }
}

fn is_of_targets(key: &str) -> bool {
    [TARGETS, GATEWAYS, nvme::GATEWAYS].iter().any(|kind| key.starts_with(kind))
}

fn is_bare_detach(RecordsChange { conditions, command, put, delete }: &RecordsChange) -> bool {
    matches!(command, Some(R::Detach { .. })) && conditions.is_empty() && put.is_empty() && delete.is_empty()
}

fn no_volume(name: &Name) -> ControlError {
    ControlError::NotFound { what: "volume".into(), name: name.to_string() }
}

fn innermost(request: &R) -> &R {
    match request {
        R::RecordsChange(change) => change.command.as_ref().map_or(request, innermost),
        R::Encrypt(inner) => innermost(inner),
        _ => request,
    }
}

/// The existing volume that is named by one of the changes that hypervisors may make.
fn changed_volume(request: &R) -> Option<&Name> {
    match innermost(request) {
        R::VolumeRename { name, .. } | R::VolumeToBin { name, .. } | R::VolumeExtend { name, .. } => Some(name),
        R::VolumeRevert { volume, .. } | R::SnapshotCreate { volume, .. } | R::SnapshotDelete { volume, .. } => {
            Some(volume)
        }
        R::VolumeClone { source: name, .. } | R::Attach { name, .. } | R::Detach { name, .. } => Some(&name.volume),
        _ => None,
    }
}

/// Whether a name in a hypervisor's change may mean something else after the `unapplied` requests, which precede it in
/// the log. A name has to become free before it can do so.
pub(crate) fn has_unsettled_name(request: &R, unapplied: impl FnOnce() -> Option<Vec<R>>) -> bool {
    let volume = changed_volume(request);
    let frees_it = |earlier: &R| match innermost(earlier) {
        R::VolumeRename { name, .. }
        | R::VolumeDelete { name, .. }
        | R::VolumeToBin { name, .. }
        | R::VolumeWipe { name, .. } => volume == Some(name),
        R::MirrorChange(change) => change.action.may_delete_volumes(),
        R::VolumeDeleteUnused { .. } | R::PoolRename { .. } | R::PoolDelete { .. } => true,
        _ => false,
    };
    let has_names = volume.is_some() || matches!(request, R::VolumeCreate { .. });
    has_names && unapplied().is_none_or(|all| all.iter().any(frees_it))
}

/// Refuses any caller's request that would give a hypervisor another volume, or take a disk from under its guests.
pub(super) fn check_boundaries(request: &R, state: &ClusterState) -> Verdict {
    let in_service = || {
        let hosts = state.records_below(HOSTS).filter_map(|(_, it)| serde_json::from_slice::<Host>(&it.value).ok());
        let hosts = hosts.filter(|host| !host.roles.is_empty() || host.invitation.is_some());
        hosts.filter_map(|host| Confinement::of_record(&host, state).map(|it| (host.name, it)))
    };
    let reason = match innermost(request) {
        // This only fences the gateway.
        R::MoveAttachment { from, to, .. } if from == to => None,
        R::Attach { name, gateway, .. } | R::MoveAttachment { name, to: gateway, .. } => {
            let confinement = Confinement::of_host(gateway, state);
            confinement.filter(|it| it.pool_of_named(&name.volume, state).is_none()).map(|it| {
                format!(
                    "cannot attach {name} to {gateway}: that hypervisor serves only the volumes of {} whose names \
                     start with their pool's; choose another gateway",
                    it.describe()
                )
            })
        }
        R::VolumeMigrate { name, pool, .. } => {
            let loses = |it: &Confinement| it.pool_of_named(name, state).is_some_and(|own| own.pool_name != *pool);
            in_service().find(|(_, it)| loses(it)).map(|(host, _)| {
                format!(
                    "cannot migrate volume {name} to pool {pool}: the hypervisor {host} would lose it; if no guest \
                     needs it, first give it a name that does not start with its pool's"
                )
            })
        }
        R::PoolRename { name, .. } => {
            let id = state.id_of_pool(name.as_str());
            in_service().find(|(_, it)| it.0.iter().any(|own| Some(own.pool) == id)).map(|(host, _)| {
                format!(
                    "cannot rename pool {name}: the hypervisor {host} finds its volumes by that name; remove the \
                     pool's hypervisors first"
                )
            })
        }
        _ => None,
    };
    reason.map_or(Ok(()), |reason| Err(Refusal::Outdated(ControlError::WrongState(reason))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_mds_core::state::Command;
    use ashlar_trust::hosts::HypervisorPools;
    use ashlar_types::control::Provision;
    use ashlar_types::{BootId, ClusterId, OsdId};

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    fn apply(state: &mut ClusterState, request: R) {
        state.apply(state.applied() + 1, Command::Request(request)).expect("accepted");
    }

    fn put(state: &mut ClusterState, key: String, value: &impl serde::Serialize) {
        let put = vec![(key.parse().expect("a key"), serde_json::to_vec(value).expect("JSON"))];
        apply(state, R::RecordsChange(Box::new(RecordsChange { put, ..RecordsChange::default() })));
    }

    fn create(volume: &str, pool: Option<&str>) -> R {
        let (size, provision) = (1 << 20, Provision::Thin);
        R::VolumeCreate { name: name(volume), size, pool: pool.map(name), provision, wipe_freed: false }
    }

    /// Stores a hypervisor as `ashlar host add` does, and returns its record.
    fn join(state: &mut ClusterState, host: &str, pools: &[&str]) -> Host {
        let pool = |it: &&str| Hypervisor { pool: state.id_of_pool(it).expect("a pool"), pool_name: name(it) };
        let pools: Vec<Hypervisor> = pools.iter().map(pool).collect();
        let record =
            Host { hypervisor: pools.first().cloned(), roles: [Role::Gateway].into(), ..Host::new(name(host)) };
        put(state, format!("{HOSTS}{host}"), &record);
        if pools.len() > 1 {
            put(state, format!("{POOLS}{host}"), &HypervisorPools { generation: 0, pools });
        }
        record
    }

    /// The pools a, b and c, each with a volume `POOL.v`.
    fn cluster() -> ClusterState {
        let mut state = ClusterState::new(ClusterId(1));
        let (osd, boot) = (OsdId(1), BootId(1));
        apply(&mut state, R::OsdCreate { host: "h".into() });
        apply(&mut state, R::OsdRegister { osd, boot, address: "a:1".into(), host: "h".into(), capacity: 1 << 40 });
        for pool in ["a", "b", "c"] {
            apply(&mut state, R::pool_create(name(pool), 1, None, None));
            apply(&mut state, create(&format!("{pool}.v"), Some(pool)));
        }
        state
    }

    /// Returns the request as it is passed on, if the host `hv` may send it.
    fn authorised(state: &ClusterState, mut request: R) -> Option<R> {
        let who = Identity::new(ClusterId(1), Role::Gateway, name("hv"));
        crate::access::authorise(&who, &mut request, state, &Default::default()).is_ok().then_some(request)
    }

    #[test]
    fn a_volume_of_any_of_the_pools_keeps_the_name_of_its_own() {
        let mut state = cluster();
        join(&mut state, "hv", &["a", "b"]);
        let rename = |from: &str, to: &str| R::VolumeRename { name: name(from), to: name(to) };
        let clone = |from: &str, to: &str, pool: Option<&str>| R::VolumeClone {
            source: format!("{from}@s").parse().expect("a snapshot"),
            names: vec![name(to)],
            pool: pool.map(name),
        };
        for (request, is_allowed) in [
            (create("a.new", Some("a")), true),
            (create("b.new", Some("b")), true),
            (create("b.new", Some("a")), false),
            (create("c.new", Some("c")), false),
            (create("c.new", None), false),
            (rename("b.v", "b.new"), true),
            (rename("b.v", "a.new"), false),
            (rename("c.v", "a.new"), false),
            (clone("b.v", "b.new", None), true),
            (clone("b.v", "a.new", None), false),
            (clone("b.v", "a.new", Some("a")), true),
            (clone("c.v", "a.new", Some("a")), false),
        ] {
            assert_eq!(authorised(&state, request.clone()).is_some(), is_allowed, "{request:?}");
        }
        assert_eq!(authorised(&state, create("b.new", None)), Some(create("b.new", Some("b"))));
        for (pool, is_free) in [("a", false), ("b", false), ("c", true)] {
            let request = R::PoolRename { name: name(pool), to: name("new") };
            assert_eq!(check_boundaries(&request, &state).is_ok(), is_free, "{pool}");
        }
    }

    #[test]
    fn pools_that_an_older_program_left_behind_do_not_count() {
        let mut state = cluster();
        let host = join(&mut state, "hv", &["a", "b"]);
        let sees = |state: &ClusterState| {
            ["a.v", "b.v", "c.v"].map(|volume| authorised(state, R::VolumeShow { name: name(volume) }).is_some())
        };
        assert_eq!(sees(&state), [true, true, false]);
        put(&mut state, format!("{HOSTS}hv"), &host.revoked());
        assert_eq!(sees(&state), [true, false, false]);
        join(&mut state, "hv", &["c"]);
        assert_eq!(sees(&state), [false, false, true]);
    }

    #[test]
    fn a_hypervisor_sees_no_report_that_names_volumes_of_another_pool() {
        let mut state = cluster();
        join(&mut state, "hv", &["a", "b"]);
        for (host, pools, is_shown) in
            [("x", &["a", "b"][..], true), ("y", &["b"][..], true), ("z", &["b", "c"][..], false)]
        {
            join(&mut state, host, pools);
            let gateway = if is_shown { host.to_owned() } else { String::new() };
            assert_eq!(authorised(&state, R::ClientsOf { gateway: host.into() }), Some(R::ClientsOf { gateway }));
        }
    }
}

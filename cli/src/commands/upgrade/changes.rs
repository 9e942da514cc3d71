//! What the raise to level 8 changes in a cluster, as sentences for its operator.

use crate::commands::{identity, space};
use crate::control::Control;
use crate::error::CliError;
use ashlar_health::{exposure, safety};
use ashlar_types::capability::TlsScope;
use ashlar_types::encryption::{EncryptionRequest, KeyStatus};
use ashlar_types::view::ClusterView;
use ashlar_types::{Level, PoolId};
use ashlar_volume_api::core::identity::admins;

/// The open attachments that are listed one by one. The others are counted.
const ATTACHMENTS_MAX: usize = 20;

/// Empty if the cluster has that level.
pub async fn list(control: &Control) -> Result<Vec<String>, CliError> {
    let view = control.view().await?;
    if view.has_level(Level::EIGHT) {
        return Ok(Vec::new());
    }
    let mut changes = of_pools(control, &view).await?;
    if view.data_path.tls_scope() == TlsScope::Off {
        changes.push("Data between hosts travels over TLS, unless the metadata service allows plaintext.".to_owned());
    }
    changes.extend(of_attachments(control).await?);
    let widened = identity::service(control).read_as_operator(admins::to_widen).await.map_err(identity::refusal)?;
    changes.push("The role admin in a project no longer reaches other projects.".to_owned());
    changes.extend(widened.iter().map(|it| {
        format!(
            "User {} has it in project {}, and keeps their access by getting it for the cluster.",
            it.user, it.project
        )
    }));
    Ok(changes)
}

pub fn render(changes: &[String]) -> String {
    let lines: String = changes.iter().map(|change| format!("  - {change}\n")).collect();
    if lines.is_empty() { lines } else { format!("`ashlar upgrade finish` makes these changes:\n{lines}") }
}

async fn of_pools(control: &Control, view: &ClusterView) -> Result<Vec<String>, CliError> {
    let space = space::of_pools(control).await?;
    let has_retention = |pool: PoolId| space.pools.iter().any(|(id, space)| *id == pool && space.retention > 0);
    let encrypting = match view.has_level(Level::SIX) {
        true => control.call::<KeyStatus>(EncryptionRequest::Status.into()).await?.pools,
        false => Vec::new(),
    };
    let less_safe = safety::less_safe_pools(view, &encrypting);
    let mut changes = Vec::new();
    for pool in view.pools.values() {
        let (name, min_size) = (&pool.name, view.default_min_size(pool));
        changes.push(match has_retention(pool.id) {
            true => {
                format!("Pool {name} also keeps tenants' deleted volumes, and what a revert or a restore replaces.")
            }
            false => format!("Pool {name} keeps deleted volumes, and what a revert or a restore replaces, for a day."),
        });
        if pool.min_size < min_size {
            changes.push(format!(
                "Pool {name} needs {min_size} members to write instead of {}, in each PG as soon as that many are in sync.",
                pool.min_size
            ));
        }
        if less_safe.contains(&pool.id) {
            changes.push(format!(
                "Pool {name} is less safe than the default pool, and takes a tenant's volume only if its type asks for it."
            ));
        }
    }
    Ok(changes)
}

async fn of_attachments(control: &Control) -> Result<Vec<String>, CliError> {
    let open = exposure::list(control).await?;
    let mut changes = vec![
        "New NBD and vhost-user attachments admit only root, their user and QEMU on the gateway's host.".to_owned(),
        "New iSCSI and NVMe/TCP targets get a secret, unless they name their hosts.".to_owned(),
    ];
    changes.extend(open.iter().take(ATTACHMENTS_MAX).map(|it| {
        let (name, protocol, command) = (&it.name, it.protocol, it.closing_command());
        format!("{name} stays open to everybody over {protocol} until you detach it, or then run `{command}`.")
    }));
    if open.len() > ATTACHMENTS_MAX {
        changes.push(format!(
            "{} more attachments stay open; `ashlar health` will report them.",
            open.len() - ATTACHMENTS_MAX
        ));
    }
    Ok(changes)
}

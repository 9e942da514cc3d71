//! What the raise to level 8 changes in a cluster, as sentences for its operator.

use crate::commands::pool::{describe_min_size, space};
use crate::commands::security::{identity, key};
use crate::control::Control;
use crate::error::CliError;
use ashlar_health::{exposure, safety};
use ashlar_types::capability::TlsScope;
use ashlar_types::view::ClusterView;
use ashlar_types::{Level, PoolId, format_duration};
use ashlar_volume_api::core::State;
use ashlar_volume_api::core::identity::admins::{self, Widened};

/// The open attachments that are listed one by one. The others are counted.
const ATTACHMENTS_MAX: usize = 20;

const TLS: &str = "Data between hosts travels over TLS, unless the metadata service allows plaintext.";

/// What the raise will change. Empty if the cluster has that level.
pub async fn preview(control: &Control) -> Result<Vec<String>, CliError> {
    let view = control.view().await?;
    if view.has_level(Level::EIGHT) {
        return Ok(Vec::new());
    }
    let mut changes = of_pools(control, &view).await?;
    changes.extend(of_less_safe_pools(control, &view).await?);
    changes.extend((view.data_path.tls_scope() == TlsScope::Off).then(|| TLS.to_owned()));
    changes.extend(of_attachments(control).await?);
    changes.extend(of_administrators(control).await?);
    Ok(changes)
}

/// What holds after the raise, for a cluster whose earlier settings could not be read.
pub async fn in_force(control: &Control) -> Result<Vec<String>, CliError> {
    let (view, space) = (control.view().await?, space::of_pools(control).await?);
    let mut changes = Vec::new();
    for pool in view.pools.values() {
        let retention = space.pools.iter().find(|(id, _)| *id == pool.id).map_or(0, |(_, space)| space.retention);
        if retention > 0 {
            let (name, span) = (&pool.name, format_duration(retention));
            changes.push(format!(
                "Pool {name} keeps deleted volumes, and what a revert or a restore replaces, for {span}."
            ));
        }
        changes.push(format!("In pool {}, writes need {}.", pool.name, describe_min_size(pool, &view)));
    }
    changes.extend(of_less_safe_pools(control, &view).await?);
    changes.push(TLS.to_owned());
    changes.extend(of_attachments(control).await?);
    changes.extend(of_administrators(control).await?);
    Ok(changes)
}

/// `verb` is "makes" or "has made".
pub fn render(verb: &str, changes: &[String]) -> String {
    let lines: String = changes.iter().map(|change| format!("  - {change}\n")).collect();
    if lines.is_empty() { lines } else { format!("`ashlar upgrade finish` {verb} these changes:\n{lines}") }
}

async fn of_pools(control: &Control, view: &ClusterView) -> Result<Vec<String>, CliError> {
    let space = space::of_pools(control).await?;
    let has_retention = |pool: PoolId| space.pools.iter().any(|(id, space)| *id == pool && space.retention > 0);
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
    }
    Ok(changes)
}

async fn of_less_safe_pools(control: &Control, view: &ClusterView) -> Result<Vec<String>, CliError> {
    let less_safe = safety::less_safe_pools(view, &key::status(control).await?.pools);
    let describe = |name| {
        format!(
            "Pool {name} is less safe than the default pool, and takes a tenant's volume only if its type asks for it."
        )
    };
    Ok(view.pools.values().filter(|pool| less_safe.contains(&pool.id)).map(|pool| describe(&pool.name)).collect())
}

async fn of_administrators(control: &Control) -> Result<Vec<String>, CliError> {
    // After the raise, an API instance may have made some of the grants already.
    let both = |state: &State| {
        let granted = state.all::<Widened>().map(|it| Widened::clone(it));
        Vec::from_iter(granted.chain(admins::to_widen(state)))
    };
    let widened = identity::service(control).read_as_operator(both).await.map_err(identity::refusal)?;
    let mut changes = vec!["The role admin in a project no longer reaches other projects.".to_owned()];
    changes.extend(widened.iter().map(|it| {
        format!(
            "User {} has it in project {}, and keeps their access by getting it for the cluster.",
            it.user, it.project
        )
    }));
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

//! `ashlar mirror`. The commands change this cluster's side, and wait while `ashlar api` does the work.

mod enable;
mod loss;
mod report;
mod roles;
mod runner;
mod select;
mod status;
mod test_failover;
mod verify;

pub use status::MirrorSummary;

use super::mirror_peer;
use crate::args::MirrorCommand;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_protect::mirror::{Change, advice};
use ashlar_types::mirror::MirrorRole::{Ended, Primary};

pub async fn run(control: &Control, command: MirrorCommand) -> Result<Output, CliError> {
    use MirrorCommand as C;
    match command {
        C::Peer(command) => mirror_peer::run(control, command).await,
        C::Enable(args) => enable::run(control, args).await,
        C::Add { name, volume } => enable::add(control, name, volume).await,
        C::Status { name } => status::run(control, name).await,
        C::Set { mirrors, rpo, keep, pool } => {
            enable::set(control, &mirrors, Change::Settings { rpo_seconds: rpo, keep, pool }).await
        }
        C::Pause(mirrors) => enable::set(control, &mirrors, Change::Pause).await,
        C::Resume(mirrors) => enable::set(control, &mirrors, Change::Resume).await,
        C::Sync(batch) => roles::sync(control, &batch).await,
        C::Switchover { batch, to, force } => roles::switchover(control, &batch, to, force).await,
        C::Demote { batch, force } => roles::demote(control, &batch, force).await,
        C::Failover { batch, force, point } => roles::failover(control, &batch, force, point).await,
        C::Resync { batch, full } => roles::resync(control, &batch, full).await,
        C::Failback { batch, force, resync_only } => roles::failback(control, &batch, force, resync_only).await,
        C::Disable { batch, delete_replica, force } => roles::disable(control, &batch, delete_replica, force).await,
        C::TestFailover(args) => {
            let applies = |role| args.clean_up || !matches!(role, Primary | Ended);
            let mirrors = select::mirrors(control, &args.mirrors, applies).await?;
            Ok(test_failover::run(control, mirrors, &args).await)
        }
        C::Verify(mirrors) => {
            Ok(verify::run(control, select::mirrors(control, &mirrors, |role| role != Ended).await?).await)
        }
    }
}

//! Cinder's replication, on the cluster's mirrors (docs/internals/api-replication.md).
//!
//! A request only records what is wanted. [`step`] then compares a record with its mirror and does the next thing, on
//! any instance. It also follows what operators and the peer do to a mirror.

mod bind;
mod failover;
mod follow;
mod group;
mod guard;
mod import;
mod members;
mod mirrors;
mod note;
mod specs;
mod status;
mod step;

pub use failover::{Target, of_backends, request_failover};
pub use follow::follow;
pub use group::{disable_group, enable_group, fail_group_over, targets_of_group};
pub use guard::{check_not_replicated, check_removable, guard, is_point, is_replicated};
pub use import::unknown_members;
pub use members::{check_joining, check_leaving, end_own_mirror};
pub use mirrors::Mirrors;
pub use specs::{SPECS, check_spec, check_type};
pub use status::{Status, status_of_backend, status_of_group, status_of_volume};
pub use step::{Facts, end_for_deletion, record_refusal, step, volumes_by_mirror};

use super::group::Group;
use super::{Document, Draft, State, Volume};
use ashlar_mirror_core::procedure::Request;
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorChange, MirrorId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// The API's side of a mirror of tenants' volumes. The volumes and their group refer to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// The mirror's id, as text.
    id: String,
    mirror: MirrorId,
    /// This is the site where replication was enabled, which Cinder calls `default`.
    is_home: bool,
    /// This site is not the primary, so tenants cannot use or change the volumes.
    is_standby: bool,
    /// The mirror's term at the last step. It reveals a failover and failback between two steps.
    term: u64,
    /// It began with `enable_replication`, so the group's project controls it even at a site that lacks the group type.
    is_for_group: bool,
    goal: Option<Goal>,
    failover: Option<Request>,
    has_failover_error: bool,
    /// The last attempt to create or update the mirror failed.
    has_error: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Goal {
    /// Create the mirror, or give it the settings of a new volume type.
    Enable,
    Disable,
}

impl Document for Replication {
    const KIND: &'static str = "replication";
    const NAME: &'static str = "Replication";
    fn id(&self) -> &str {
        &self.id
    }
}

impl Replication {
    fn new(mirror: MirrorId) -> Replication {
        Replication {
            id: mirror.to_string(),
            mirror,
            is_home: true,
            is_standby: false,
            term: 1,
            is_for_group: false,
            goal: None,
            failover: None,
            has_failover_error: false,
            has_error: false,
        }
    }

    /// A replication whose mirror is yet to be created.
    fn wanted(random: Uuid) -> Replication {
        let (high, low) = random.as_u64_pair();
        Replication::new(MirrorId(high ^ low)).with_goal(Some(Goal::Enable))
    }

    fn with_goal(&self, goal: Option<Goal>) -> Replication {
        Replication { goal, has_error: false, ..self.clone() }
    }

    fn of<'a>(state: &'a State, id: &Option<String>) -> Option<&'a Replication> {
        state.get::<Replication>(id.as_ref()?).map(|found| &**found)
    }

    pub fn is_failing_over(&self) -> bool {
        self.failover.is_some()
    }

    fn is_failed_over(&self) -> bool {
        self.is_home == self.is_standby
    }

    fn volumes<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Arc<Volume>> {
        state.of_parent(&self.id)
    }

    fn group<'a>(&'a self, state: &'a State) -> Option<&'a Arc<Group>> {
        state.of_parent(&self.id).next()
    }
}

/// The command is refused if the mirror is no longer what the cache shows.
fn send(draft: &mut Draft<'_>, mirror: &Mirror, action: MirrorAction) {
    let change = MirrorChange { expected: Some(mirror.revision), ..mirror.change(draft.now().millis(), action) };
    draft.command(change.into());
}

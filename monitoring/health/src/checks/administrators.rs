//! Users whom the raise to level 8 has made administrators of the cluster, perhaps against the operator's intent.

use crate::findings::WidenedAdmin;
use crate::{Code, Problem, Snapshot};

pub(super) fn check(snapshot: &Snapshot) -> impl Iterator<Item = Problem> {
    snapshot.findings.widened_admins.iter().map(|WidenedAdmin { user_id, user, domain, project }| {
        let what = format!(
            "user {user:?} of domain {domain:?} had the role admin only in project {project:?}, and kept the power over \
             the whole cluster that this gave before level 8"
        );
        let grant = format!("admin --system all --user {user_id}");
        Problem::new(Code::AdminUnconfirmed, user_id, what)
            .means("this user can read and delete the volumes of all projects, and manage all users")
            .advice(format!(
                "if that is intended, as for Cinder's driver, confirm it with `openstack role add {grant}`; otherwise \
                 run `openstack role remove {grant}`, which leaves a member of the project"
            ))
    })
}

//! `DELETE /volumes/{id}`.

use crate::core::Fault;
use crate::core::backup::Release;
use crate::core::volume::{self, Delete};
use crate::http::{Call, NoContent};
use crate::service::ChangeError;
use ashlar_types::control::ControlError;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use uuid::Uuid;

/// Deletes a volume that is not in use.
#[utoipa::path(
    delete, path = "/volumes/{id}",
    params(
        ("id" = String, Path),
        ("cascade" = Option<bool>, Query, description = "Also delete the volume's snapshots."),
        ("permanent" = Option<bool>, Query, description = "Bypass the bin, so that no operator can restore the volume. An extension of Ashlar."),
        ("force" = Option<bool>, Query, description = "Delete the volume in any status. Administrators only. Since microversion 3.23."),
    ),
    responses((status = 202))
)]
pub(super) async fn delete(call: Call, Path(id): Path<String>) -> Result<NoContent, Fault> {
    call.caller.must_be_member("volume:delete")?;
    let force = call.query.flag("force") && call.since(23).is_ok();
    if force {
        call.caller.must_be_admin("volume:force_delete")?;
    }
    remove(&call, &id, Delete { cascade: call.query.flag("cascade"), force, permanent: call.query.flag("permanent") })
        .await
}

/// By an action.
pub(super) async fn force(call: &Call, id: &str) -> Result<Response, Fault> {
    call.caller.must_be_admin("volume_extension:volume_admin_actions:force_delete")?;
    Ok(remove(call, id, Delete { cascade: false, force: true, permanent: false }).await?.into_response())
}

async fn remove(call: &Call, id: &str, how: Delete) -> Result<NoContent, Fault> {
    let found = call.read(|state| volume::visible(state, &call.caller, id).cloned()).await?;
    call.api.service.check_has_no_locks(&found).await?;
    let task = Uuid::new_v4();
    let mut removal = call.api.service.first_removal().await?;
    // Below level 8 every deletion is permanent, and an older instance could not read a task that says so.
    let how = Delete { permanent: how.permanent && removal.to_bin, ..how };
    removal.permanent = how.permanent;
    let delete = |removal| call.change(move |draft| volume::delete(draft, &call.caller, id, how, removal, task));
    loop {
        let refusal = match delete(removal).await {
            Err(ChangeError::Refused(refusal)) => refusal,
            deleted => return deleted.map(|_| NoContent(202)).map_err(Fault::from),
        };
        // The cluster has snapshots of it. What it keeps for backups alone doesn't hold it up.
        let has_snapshots = matches!(refusal, ControlError::WrongState(_));
        if has_snapshots && call.api.service.release_snapshots(id, Release::All).await? {
            continue;
        }
        removal = removal.after(&refusal).ok_or(refusal)?;
    }
}

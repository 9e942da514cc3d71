//! `/extensions`: names by which older clients look for what today is simply there. One line for each that is.

use super::Call;
use crate::core::Fault;
use axum::Json;
use axum::extract::Path;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<()> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(show))
}

/// Name, alias, the day of its last change in Cinder, and what it is.
const EXTENSIONS: &[(&str, &str, &str, &str)] = &[
    ("AdminActions", "os-admin-actions", "2012-08-25", "Reset the status of resources and force-delete them."),
    ("AvailabilityZones", "os-availability-zone", "2013-06-27", "List availability zones."),
    ("Capabilities", "capabilities", "2015-08-31", "Show the capabilities of volume backends."),
    ("Cgsnapshots", "cgsnapshots", "2014-08-18", "Snapshots of consistency groups; replaced by group snapshots."),
    ("Consistencygroups", "consistencygroups", "2014-08-18", "Consistency groups; replaced by groups."),
    ("ExtendedServices", "os-extended-services", "2014-01-10", "Show the reason why a service is disabled."),
    (
        "ExtendedSnapshotAttributes",
        "os-extended-snapshot-attributes",
        "2012-06-19",
        "Show the project and progress of a snapshot.",
    ),
    ("Hosts", "os-hosts", "2011-06-29", "Show each project's usage of a volume backend."),
    ("Scheduler_stats", "scheduler-stats", "2014-09-07", "Show pool statistics."),
    ("SchedulerHints", "OS-SCH-HNT", "2013-04-18", "Place a volume relative to other volumes."),
    ("Services", "os-services", "2012-10-28", "The scheduler and the volume backends."),
    (
        "SnapshotActions",
        "os-snapshot-actions",
        "2013-07-16",
        "Let the compute service update the status of a snapshot.",
    ),
    ("VolumeActions", "os-volume-actions", "2012-05-31", "Attach volumes and run other volume actions."),
    ("VolumeHostAttribute", "os-vol-host-attr", "2011-11-03", "Show the host of a volume."),
    (
        "VolumeImageMetadata",
        "os-vol-image-meta",
        "2012-12-07",
        "Show the metadata of the image from which a volume was created.",
    ),
    ("VolumeMigStatusAttribute", "os-vol-mig-status-attr", "2013-08-08", "Show the migration status of a volume."),
    ("VolumeTenantAttribute", "os-vol-tenant-attr", "2011-11-03", "The project of a volume."),
    ("VolumeTypeEncryption", "encryption", "2013-07-01", "Manage the encryption settings of volume types."),
];

#[derive(Debug, Serialize, ToSchema)]
struct Extensions {
    extensions: Vec<Extension>,
}

#[derive(Debug, Serialize, ToSchema)]
struct WrappedExtension {
    extension: Extension,
}

#[derive(Debug, Serialize, ToSchema)]
struct Extension {
    name: &'static str,
    alias: &'static str,
    description: &'static str,
    updated: String,
    links: Vec<String>,
}

fn all() -> impl Iterator<Item = Extension> {
    EXTENSIONS.iter().map(|(name, alias, updated, description)| Extension {
        name,
        alias,
        description,
        updated: format!("{updated}T00:00:00+00:00"),
        links: Vec::new(),
    })
}

/// Lists the API extensions, for older clients.
#[utoipa::path(get, path = "/extensions", responses((status = 200, body = Extensions)))]
async fn list(_: Call) -> Json<Extensions> {
    Json(Extensions { extensions: all().collect() })
}

/// Shows the extension with this alias.
#[utoipa::path(get, path = "/extensions/{id}", params(("id" = String, Path)), responses((status = 200, body = WrappedExtension)))]
async fn show(_: Call, Path(alias): Path<String>) -> Result<Json<WrappedExtension>, Fault> {
    let extension = all().find(|extension| extension.alias == alias).ok_or_else(Fault::no_such_resource)?;
    Ok(Json(WrappedExtension { extension }))
}

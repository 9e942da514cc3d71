//! `ashlar volume`, but for `attach` and `detach`.

pub mod bin;
pub mod clone;
mod flatten;
mod json;
mod kept;
mod label;
mod list;
mod merges;
pub mod migrate;
pub mod mode;
mod new_key;
pub mod qos;
pub mod reserve;
pub mod sectors;
mod set;
mod shrink;
mod tree;
pub mod wipe;
pub mod wipe_freed;

pub use json::{attachment_json, origin_json, volume_json};

use super::front_end::{access, detach, gateway, host_list};
use super::image::{export, import, live_import};
use super::job;
use super::pool::{locality, space};
use super::protect::mirror::MirrorSummary;
use super::protect::mirrored;
use super::security::key;
use super::snapshot::lock::{self, Locks};
use super::snapshot::{self, diff};
use crate::args::{VolumeCommand, several_hosts};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, to_value};
use crate::tenant::TenantError;
use ashlar_deploy::place::Place;
use ashlar_health::imports;
use ashlar_types::control::{
    AttachmentInfo, ControlError, ControlRequest, OriginInfo, Provision, SnapshotInfo, SpaceUse, VolumeInfo,
    VolumeState,
};
use ashlar_types::{Name, SectorSize, format_bytes};
use ashlar_wire_control::ControlClientError;
use merges::Merging;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

pub async fn run(control: &Control, place: &Place, command: VolumeCommand, json: bool) -> Result<Output, CliError> {
    match command {
        VolumeCommand::Create { volume_type: Some(_), .. } => Err(TenantError::TypeNeedsApi.into()),
        VolumeCommand::Create {
            name,
            size,
            pool,
            volume_type: None,
            provision,
            disk_mode,
            sector_size,
            wipe_freed,
            encrypt,
            reserve,
            job: how,
        } => {
            job::check(Some(provision.into()), false, how)?;
            mode::check(provision.into(), disk_mode.into())?;
            let patience = Duration::from_secs(reserve.timeout);
            // Zeroing counts as use, so it has to wait until the sector size is set.
            let zeroes_later = Provision::from(provision) == Provision::Eager && sector_size != SectorSize::default();
            let provision = if zeroes_later { Provision::Lazy } else { provision.into() };
            let size = sector_size.round_up(size);
            let request = ControlRequest::VolumeCreate { name, size, pool, provision, wipe_freed };
            let volume: VolumeInfo = control.call(request.encrypted_if(encrypt)).await?;
            key::tell_if_encrypted(control, &volume).await;
            let volume = sectors::set(control, volume, sector_size).await?;
            let mut volume = reserve::wait(control, volume, patience).await?;
            if zeroes_later {
                let request = ControlRequest::VolumeSet { name: volume.name, provision: Provision::Eager };
                volume = control.call(request).await?;
            }
            let volume = mode::set_new(control, volume, disk_mode.into(), patience).await?;
            let volume = job::zeroed(control, volume, how).await?;
            let (size, how) = (format_bytes(volume.size), if_reserved(&volume));
            let sectors = sectors::clause(sector_size);
            let text = format!("volume {} created: {size} in pool {}{how}{sectors}", volume.name, volume.pool_name)
                + if volume.properties.encrypted { ", encrypted" } else { "" };
            Ok(Output::new(text, volume_json(&volume)))
        }
        VolumeCommand::Flatten(args) => flatten::run(control, args).await,
        VolumeCommand::Migrate(args) => migrate::run(control, args).await,
        VolumeCommand::Encrypt(args) => new_key::encrypt(control, args).await,
        VolumeCommand::Rekey(args) => new_key::rekey(control, args).await,
        VolumeCommand::Set(args) => set::run(control, args).await,
        VolumeCommand::Diff(args) => diff::run(control, args.compared()?, json).await,
        VolumeCommand::Clone(args) => clone::run(control, args).await,
        VolumeCommand::List { pool } => list::run(control, pool).await,
        VolumeCommand::Show { name, if_exists } => match show(control, name).await {
            Err(CliError::Control(ControlClientError::Refused(missing @ ControlError::NotFound { .. })))
                if if_exists =>
            {
                Ok(Output::new(missing.to_string(), serde_json::Value::Null))
            }
            shown => shown,
        },
        VolumeCommand::Rename { name, to } => {
            let text = format!("volume {name} renamed to {to}");
            let volume: VolumeInfo = control.call(ControlRequest::VolumeRename { name, to }).await?;
            Ok(Output::new(text, volume_json(&volume)))
        }
        VolumeCommand::Label { name, set, remove } => {
            label::run(control, name, set.into_iter().flat_map(|list| list.0).collect(), remove).await
        }
        VolumeCommand::Tree { name } => tree::run(control, name).await,
        VolumeCommand::Delete(args) => bin::delete(control, args).await,
        VolumeCommand::Extend { name, size } => {
            let size = size.for_volume(&control.volume(name.clone()).await?);
            let volume: VolumeInfo = control.call(ControlRequest::VolumeExtend { name, size }).await?;
            let text = format!(
                "volume {} extended to {}; clients see the new size when they reconnect",
                volume.name,
                format_bytes(volume.size)
            );
            Ok(Output::new(text, volume_json(&volume)))
        }
        VolumeCommand::Import(args) if args.live => live_import::run(control, args).await,
        VolumeCommand::Import(args) => import::run(control, args).await,
        VolumeCommand::Export(args) => export::run(control, args).await,
        VolumeCommand::Attach(args) => host_list::attach_each(control, place, args).await,
        VolumeCommand::Access(args) => access::run(control, args).await,
        VolumeCommand::Detach { name, gateway, initiator, host_nqn, force } => match several_hosts(host_nqn.as_deref())
        {
            Some(hosts) => host_list::detach_each(control, name, hosts).await,
            None => {
                let initiator = initiator.or(host_nqn);
                if initiator.is_none() {
                    detach::announce(control, place, &name, gateway.as_deref(), force).await?;
                }
                detach::run(control, name, gateway, initiator).await
            }
        },
    }
}

async fn show(control: &Control, name: Name) -> Result<Output, CliError> {
    let volume = control.volume(name).await?;
    let snapshots = snapshot::list(control, Some(volume.name.clone())).await?;
    let view = control.view().await?;
    let merges = merges::of(&view, volume.id);
    let used = space::of_volume(control, &volume.name, volume.id).await?;
    let work = job::of_volume(control, volume.id).await?;
    let waiting = if volume.wipe_freed { Some(wipe_freed::waiting(&view, &control.status().await?)) } else { None };
    let down = if volume.attachments.is_empty() { BTreeSet::new() } else { gateway::down(control).await };
    let locks = lock::of(control, &snapshots).await?;
    let import = match &work {
        Some(work) => job::import_of(control, work.id).await?,
        None => None,
    };
    let mut text = describe(&volume, &snapshots, &locks, &merges, &used, &down, import.is_some());
    if let Some(waiting) = &waiting {
        let _ = writeln!(text, "wipe freed  on; {}", wipe_freed::describe(waiting));
    }
    let local = locality::of_volume(control, &view, &volume).await?;
    if let Some(local) = &local {
        let _ = writeln!(text, "local       {local}");
    }
    if let Some(work) = &work {
        let _ = writeln!(text, "job         {}", job::summary(work));
    }
    if let Some((import, work)) = import.as_ref().zip(work.as_ref()) {
        let _ = writeln!(text, "import      {}", imports::dependence(import, work.paused));
        if let Some(cure) = imports::cure(import, work) {
            let _ = writeln!(text, "            reads wait for the source; {cure}");
        }
    }
    let mirror = mirrored::of_volume(control, &volume.name).await?.as_ref().map(MirrorSummary::new);
    if let Some(mirror) = &mirror {
        let _ = writeln!(text, "mirror      {mirror}");
    }
    let details = json::Details {
        volume: (&volume).into(),
        snapshots: snapshots.iter().map(|it| snapshot::json_with_lock(it, &locks)).collect(),
        merges: merges.iter().map(merges::merge_json).collect(),
        space: space::space_json(&used),
        job: work.as_ref().map(job::job_json),
        source: import.map(|import| import.source),
        mirror,
        local,
        unwiped: waiting.as_deref().map(wipe_freed::waiting_json),
    };
    Ok(Output::new(text, to_value(details)))
}

fn state_word(state: VolumeState) -> &'static str {
    match state {
        VolumeState::Creating => "creating",
        VolumeState::Available => "available",
        VolumeState::Attached => "attached",
        VolumeState::Deleting => "deleting",
    }
}

pub fn provision_word(provision: Provision) -> &'static str {
    match provision {
        Provision::Thin => "thin",
        Provision::Lazy => "lazy",
        Provision::Eager => "eager",
    }
}

pub fn if_reserved(volume: &VolumeInfo) -> &'static str {
    match volume.provision {
        Provision::Thin => "",
        Provision::Lazy | Provision::Eager => ", fully reserved",
    }
}

fn describe(
    volume: &VolumeInfo,
    snapshots: &[SnapshotInfo],
    locks: &Locks,
    merges: &[Merging],
    used: &SpaceUse,
    down: &BTreeSet<String>,
    is_importing: bool,
) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "name        {}", volume.name);
    let _ = writeln!(text, "id          {}", volume.id);
    if volume.has_moved() {
        let _ = writeln!(text, "first id    {}, before it migrated", volume.stable_id());
    }
    if let Some(identity) = volume.identity() {
        let _ = writeln!(text, "identity    {identity}");
    }
    let _ = writeln!(text, "size        {} ({} bytes)", format_bytes(volume.size), volume.size);
    let _ = writeln!(text, "sector size {} bytes", volume.properties.sector_size);
    let _ = writeln!(text, "pool        {}", volume.pool_name);
    let _ = writeln!(text, "state       {}", state_word(volume.state));
    let being = if volume.is_reserving { ", being reserved" } else { "" };
    let _ = writeln!(text, "provision   {}{being}", provision_word(volume.provision));
    let _ = writeln!(text, "disk mode   {}", volume.disk_mode.word());
    let _ = writeln!(text, "encrypted   {}", if volume.properties.encrypted { "yes" } else { "no" });
    if let Some(owner) = &volume.owner {
        let _ = writeln!(text, "owner       {}", crate::names::owner(owner));
        let _ = writeln!(text, "stored as   `{}`", volume.name);
    }
    for (key, value) in &volume.properties.labels {
        let _ = writeln!(text, "label       {key}={value}");
    }
    let settings = volume.qos.settings();
    if !settings.is_empty() {
        let _ = writeln!(text, "qos         {}", qos::describe(&settings));
    }
    text.push_str(&space::describe(used));
    let layers: Vec<String> = volume.layers.iter().map(ToString::to_string).collect();
    let _ = writeln!(text, "layers      {}", layers.join(", "));
    // The parent of an importing volume only stands in for its source.
    if let Some(origin) = volume.origin.as_deref().filter(|_| !is_importing) {
        let (layer, size) = (origin.base.layer, format_bytes(origin.base.size));
        let _ = match !volume.has_moved() {
            true => writeln!(text, "clone of    {}, {layer}, {size}", describe_origin(origin)),
            false => writeln!(text, "migrating   data that is not copied yet is read from the previous pool, {layer}"),
        };
    }
    if volume.clones > 0 {
        let _ = writeln!(text, "clones      {}", volume.clones);
    }
    for snapshot in snapshots {
        let _ = writeln!(text, "snapshot    {}", snapshot::describe_briefly(snapshot, locks));
    }
    for merge in merges {
        let _ = writeln!(text, "merging     {}", merges::describe(merge));
    }
    for attachment in &volume.attachments {
        let of = attachment.name.snapshot.as_ref().map_or_else(String::new, |_| format!("{}: ", attachment.name));
        let _ = writeln!(text, "attachment  {of}{}", describe_attachment(attachment, down));
    }
    text
}

/// What is shown of a deleted volume is the name that it had; there may be another one of that name.
pub fn describe_origin(origin: &OriginInfo) -> String {
    let volume = &origin.volume_name;
    match (&origin.snapshot, origin.deleted) {
        (Some(snapshot), _) => format!("{volume}@{snapshot}"),
        (None, true) => format!("{volume} (deleted)"),
        (None, false) => format!("{volume} (the snapshot is deleted)"),
    }
}

/// `down` has the gateways that are down.
pub fn describe_attachment(attachment: &AttachmentInfo, down: &BTreeSet<String>) -> String {
    let mark = gateway::down_mark(down, &attachment.gateway);
    let mut text = format!("{} at {}{mark}, {}", attachment.id, attachment.gateway, attachment.generation);
    let policy = &attachment.terms.policy;
    for (is_so, word) in [
        (attachment.shared, "shared"),
        (attachment.read_only, "read-only"),
        (policy.resizable, "resizable"),
        (attachment.active && mark.is_empty(), "in use"),
    ] {
        if is_so {
            text.push_str(", ");
            text.push_str(word);
        }
    }
    let limits = policy.limits.settings();
    if !limits.is_empty() {
        let _ = write!(text, ", limited to {}", qos::describe(&limits));
    }
    if !policy.allow.is_empty() && policy.allow != [ashlar_types::export::Principal::Local(0)] {
        let _ = write!(text, ", only for {}", access::allowed(policy).join(" "));
    }
    text
}

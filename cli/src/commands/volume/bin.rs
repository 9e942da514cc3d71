//! `ashlar volume delete` and `ashlar bin`: what was deleted and is kept for a while.

use super::{volume_json, wipe};
use crate::args::{BinCommand, DeleteArgs, PurgeArgs};
use crate::commands::job;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::names::resolve::Resolver;
use crate::output::{Output, Table};
use ashlar_display::names::{Kind, Presence};
use ashlar_health::imports::dependence;
use ashlar_trust::unix_now;
use ashlar_types::control::{BinInfo, ControlError, ControlReply, ControlRequest, VolumeInfo};
use ashlar_types::owner::Owner;
use ashlar_types::{Name, VolumeId, format_bytes};
use ashlar_wire_control::ControlClientError;
use serde::Serialize;

pub async fn delete(control: &Control, args: DeleteArgs) -> Result<Output, CliError> {
    let DeleteArgs { name, snapshots: with_snapshots, defer: retention, now, secure, no_wait } = args;
    if secure {
        let request = ControlRequest::VolumeWipe { name, with_snapshots, at: unix_now() };
        return wipe::delete(control, vec![request], no_wait).await;
    }
    let request = match now {
        true => ControlRequest::VolumeDelete { name: name.clone(), with_snapshots },
        false => ControlRequest::VolumeToBin { name: name.clone(), with_snapshots, retention, at: unix_now() },
    };
    match control.ask(request).await? {
        ControlReply::Bin(infos) => {
            let [info] = &infos[..] else {
                return Err(ControlClientError::missing("the deleted volume").into());
            };
            let until = utc(info.expires_at);
            let early = if info.is_default { ", or until its space is needed" } else { "" };
            let way = format!("restore it with `ashlar bin restore {}`", info.id);
            let text = format!("volume {name} is in the bin until {until}{early}; {way}");
            // The volume is deleted, whether or not this note can be given.
            let imports = job::imports(control).await.unwrap_or_default();
            if let Some(import) = imports.iter().find(|import| import.volume.first_backing() == info.id) {
                crate::output::note(&format!("notice: {}", dependence(import, true)));
            }
            Ok(Output::new(text, BinnedJson { entry: bin_json(info), deleted: true }))
        }
        _ => Ok(Output::new(format!("volume {name} deleted"), DeletedJson { name, deleted: true })),
    }
}

pub async fn run(control: &Control, command: BinCommand) -> Result<Output, CliError> {
    match command {
        BinCommand::List => {
            let infos = list(control).await?;
            let mut table = Table::new(&["NAME", "ID", "SIZE", "DELETED", "EXPIRES", "SNAPSHOTS", "CLONES"]);
            for info in &infos {
                let times = [utc(info.deleted_at), utc(info.expires_at)];
                let counts = [info.snapshots, info.clones].map(|count| count.to_string());
                let cells = [info.name.to_string(), info.id.to_string(), format_bytes(info.size)];
                table.row(cells.into_iter().chain(times).chain(counts));
            }
            let mut text = table.render();
            for import in job::imports(control).await?.iter().filter(|import| import.is_in_bin) {
                text = format!("{}\n{}\n", text.trim_end(), dependence(import, true));
            }
            Ok(Output::new(text, infos.iter().map(bin_json).collect::<Vec<_>>()))
        }
        BinCommand::Restore { volume, name } => restore(control, &cluster_name(control, &volume).await?, name).await,
        BinCommand::Purge(mut args) => {
            if let Some(volume) = &mut args.volume {
                *volume = cluster_name(control, volume).await?;
            }
            purge(control, args).await
        }
    }
}

async fn cluster_name(control: &Control, typed: &str) -> Result<String, CliError> {
    Resolver::new(control).object(&[Kind::Volume], Presence::InBin, typed).await
}

pub async fn list(control: &Control) -> Result<Vec<BinInfo>, CliError> {
    control.call(ControlRequest::BinList).await
}

/// Those that were named so, and the one that has this id.
pub fn named<'a>(infos: &'a [BinInfo], text: &str) -> impl Iterator<Item = &'a BinInfo> {
    let is_meant = move |info: &&BinInfo| {
        info.name.as_str() == text || info.id.to_string() == text || info.id.0.to_string() == text
    };
    infos.iter().filter(is_meant)
}

/// By its name, or by its id where several have had one name.
fn find<'a>(infos: &'a [BinInfo], text: &str) -> Result<&'a BinInfo, CliError> {
    let is_named = |info: &BinInfo| info.name.as_str() == text;
    let found: Vec<&BinInfo> = named(infos, text).collect();
    let what = match &found[..] {
        [info] => return Ok(info),
        [] => format!("volume {text:?} is not in the bin; see `ashlar bin list`"),
        several if several.iter().all(|info| is_named(info)) => {
            let ids: Vec<String> = several.iter().map(|info| info.id.to_string()).collect();
            format!("{} volumes in the bin are named {text}; specify one by its id: {}", ids.len(), ids.join(", "))
        }
        several => {
            let ways =
                |info: &&BinInfo| format!("{} (named {}) is `{}` or `{}`", info.id, info.name, info.id, info.id.0);
            let ways: Vec<String> = several.iter().map(ways).collect();
            format!("{text} is the name of one volume in the bin and the id of another: {}", ways.join(", "))
        }
    };
    Err(CliError::NotFound { what })
}

async fn restore(control: &Control, text: &str, name: Option<Name>) -> Result<Output, CliError> {
    let infos = list(control).await?;
    let volume = find(&infos, text)?.id;
    match control.call::<VolumeInfo>(ControlRequest::BinRestore { volume, name }).await {
        Ok(volume) => {
            let text =
                format!("volume {} restored: {} in pool {}", volume.name, format_bytes(volume.size), volume.pool_name);
            Ok(Output::new(text, volume_json(&volume)))
        }
        Err(CliError::Control(ControlClientError::Refused(ControlError::Exists { what, name }))) => {
            let way = "use --name to restore the volume under another name";
            Err(CliError::Precondition { what: format!("{what} {name:?} exists already; {way}") })
        }
        Err(error) => Err(error),
    }
}

async fn purge(control: &Control, args: PurgeArgs) -> Result<Output, CliError> {
    let infos = list(control).await?;
    if args.secure {
        let at = unix_now();
        let requests = match &args.volume {
            Some(text) => vec![ControlRequest::BinWipe { volume: find(&infos, text)?.id, at }],
            None if args.all => infos.iter().map(|info| ControlRequest::BinWipe { volume: info.id, at }).collect(),
            None => infos.iter().map(|info| if_expired(info, true)).collect(),
        };
        return wipe::delete(control, requests, args.no_wait).await;
    }
    if let Some(text) = args.volume {
        let info = find(&infos, &text)?;
        control.ask(ControlRequest::BinPurge { volume: info.id }).await?;
        return Ok(told(&[info]));
    }
    let mut purged = Vec::new();
    for info in &infos {
        let is_purged = match args.all {
            true => purge_if_there(control, info.id).await?,
            false => purge_if_expired(control, info).await?,
        };
        if is_purged {
            purged.push(info);
        }
    }
    Ok(told(&purged))
}

/// By the clock that said when it was deleted, and not by the one of this machine.
fn if_expired(info: &BinInfo, secure: bool) -> ControlRequest {
    ControlRequest::BinPurgeExpired { volume: info.id, secure }
}

async fn purge_if_expired(control: &Control, info: &BinInfo) -> Result<bool, CliError> {
    let purged: Vec<BinInfo> = control.call(if_expired(info, false)).await?;
    Ok(!purged.is_empty())
}

/// Somebody may have brought it back since it was listed, or it has expired.
async fn purge_if_there(control: &Control, volume: VolumeId) -> Result<bool, CliError> {
    match control.ask(ControlRequest::BinPurge { volume }).await {
        Ok(_) => Ok(true),
        Err(CliError::Control(ControlClientError::Refused(ControlError::NotFound { .. }))) => Ok(false),
        Err(error) => Err(error),
    }
}

fn told(purged: &[&BinInfo]) -> Output {
    let text = match purged {
        [] => "nothing to purge".to_owned(),
        [info] => format!("volume {} ({}) deleted", info.name, info.id),
        several => format!("{} volumes deleted", several.len()),
    };
    let value: Vec<_> =
        purged.iter().map(|info| PurgedJson { name: info.name.clone(), id: info.id.0, deleted: true }).collect();
    Output::new(text, value)
}

fn bin_json(info: &BinInfo) -> BinEntryJson {
    BinEntryJson {
        name: info.name.clone(),
        id: info.id.0,
        size: info.size,
        pool: info.pool_name.clone(),
        deleted_at: info.deleted_at,
        expires_at: info.expires_at,
        snapshots: info.snapshots,
        clones: info.clones,
        purged_when_full: info.is_default,
        owner: info.volume.as_ref().and_then(|volume| volume.owner.as_deref().cloned()),
    }
}

#[derive(Serialize)]
struct DeletedJson {
    name: Name,
    deleted: bool,
}

#[derive(Serialize)]
struct PurgedJson {
    name: Name,
    id: u64,
    deleted: bool,
}

#[derive(Serialize)]
struct BinEntryJson {
    name: Name,
    id: u64,
    size: u64,
    pool: Name,
    deleted_at: u64,
    expires_at: u64,
    snapshots: u64,
    clones: u64,
    purged_when_full: bool,
    owner: Option<Owner>,
}

#[derive(Serialize)]
struct BinnedJson {
    #[serde(flatten)]
    entry: BinEntryJson,
    deleted: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binned(id: u64, name: &str) -> BinInfo {
        let good = |text: &str| Name::new(text).expect("a good name");
        BinInfo {
            id: VolumeId(id),
            name: good(name),
            size: 512,
            pool_name: good("p"),
            deleted_at: 1,
            expires_at: 2,
            snapshots: 0,
            clones: 0,
            volume: None,
            own: Vec::new(),
            is_default: false,
        }
    }

    #[test]
    fn a_volume_that_is_named_as_the_id_of_another_is_ambiguous() {
        let infos = [binned(3, "vol.7"), binned(7, "v"), binned(9, "9")];
        for text in ["vol.3", "3", "v", "7", "9", "vol.9"] {
            assert!(find(&infos, text).is_ok(), "{text}");
        }
        let line = find(&infos, "vol.7").expect_err("two of them").to_string();
        assert!(line.contains("vol.3 (named vol.7)") && line.contains("vol.7 (named v)"), "{line}");
        assert!(find(&infos, "w").expect_err("none").to_string().contains("not in the bin"));
    }
}

//! Takes a short-lived volume and its clone from creation to deletion, under load, and checks each copy on the way.

use crate::cluster::{Attempt, Commands, fields};
use crate::disk::decode;
use crate::plan::{Change, Life};
use crate::run::{Run, Step};
use crate::volume::{self, Volume, read_detached, require_same};
use ashlar_history::Value;
use std::ffi::OsStr;
use std::sync::atomic::Ordering;
use uuid::Uuid;

const WRITES_BETWEEN: u64 = 15;

pub fn live(run: &Run, life: &Life) -> Step<()> {
    let name = run.id.name(&life.number.to_string());
    let (first, second, clone) = (format!("{name}@first"), format!("{name}@second"), format!("{name}-clone"));
    let encrypt = if life.is_encrypted { " --encrypt" } else { "" };
    volume::create(run, &name, life.bytes, &format!("--pool {} --provision {}{encrypt}", life.pool, life.provision))?;
    let parent =
        Volume::attach(run, &name, life.number, life.unit, &vec![Value::ZERO; life.bytes as usize / life.unit])?;
    let mut backups = Vec::new();
    let image = parent.under_load(life.seed, || {
        take_snapshot(run, &parent, &first)?;
        let image = take_snapshot(run, &parent, &second)?;
        run.insist(&format!("snapshot delete {first}"), || Ok(snapshot(run, &first)?.is_null()))?;
        for change in &life.changes {
            parent.wait_for_writes(WRITES_BETWEEN)?;
            apply(run, &parent, change, &mut backups)?;
        }
        let again = run.retry(|_| export(run, &run.cluster.commands, &second))?;
        require_same(run, &format!("{second} has changed"), &decode(run, &second, &again, life.unit, 0)?, &image)?;
        Ok(image)
    })?;
    volume::detach(run, &name)?;
    for id in backups {
        run.retry(|is_repeated| {
            let is_gone = is_repeated && !fields(&backup(run, "list")?["backups"], "id").contains(&id.to_string());
            if is_gone { Ok(()) } else { backup(run, &format!("delete {id}")).map(drop) }
        })?;
    }

    let line = format!("volume clone {second} {clone}");
    run.operation("clones", &clone, || run.insist(&line, || volume::is_ready(run, &clone)))?;
    let child = Volume::attach(run, &clone, life.number + 1, life.unit, &image)?;
    child.under_load(!life.seed, || {
        run.operation("reverts", &name, || run.insist(&format!("snapshot revert {second}"), || Ok(false)))?;
        let reverted = read_detached(run, &name, life.unit, parent.gateways[0])?;
        require_same(run, &format!("{name} differs from the snapshot that it was reverted to"), &reverted, &image)?;
        volume::delete(run, &name, "--defer 1d")?;
        run.insist(&format!("bin purge {name}"), || Ok(run.listed("bin list", &name)?.is_null()))?;
        let is_flat = || Ok(run.listed("volume list", &clone)?["origin"].is_null());
        run.operation("flattened clones", &clone, || run.insist(&format!("volume flatten {clone}"), is_flat))?;
        child.wait_for_writes(WRITES_BETWEEN)
    })?;
    volume::detach(run, &clone)?;
    volume::delete(run, &clone, "--now")
}

fn snapshot(run: &Run, name: &str) -> Attempt<serde_json::Value> {
    let (volume, snapshot) = name.split_once('@').expect("the name of a snapshot");
    run.listed(&format!("snapshot list {volume}"), snapshot)
}

fn take_snapshot(run: &Run, volume: &Volume<'_>, name: &str) -> Step<Vec<Value>> {
    volume.wait_for_writes(2 * WRITES_BETWEEN)?;
    let from = volume.mark();
    let is_done = || Ok(snapshot(run, name)?["state"] == "available");
    run.operation("snapshots", name, || run.insist(&format!("snapshot create {name}"), is_done))?;
    let until = run.now();
    let image = read_detached(run, name, volume.unit, volume.gateways[0])?;
    volume.check_copy(name, &image, &from, until).map(|()| image)
}

fn apply(run: &Run, volume: &Volume<'_>, change: &Change, backups: &mut Vec<Uuid>) -> Step<()> {
    let name = &volume.name;
    let (kind, line, key, wanted) = match change {
        Change::Backup => return back_up_and_restore(run, volume).map(|id| backups.push(id)),
        Change::Move { pool } => {
            ("moves", format!("volume migrate {name} --pool {pool}"), "pool", pool.as_str().into())
        }
        Change::Encrypt | Change::Rekey => {
            // The pool may have encrypted it.
            let is_encrypted = run.retry(|_| run.command(&format!("volume show {name}")))?["encrypted"] == true;
            let (kind, verb) = if is_encrypted { ("new keys", "rekey") } else { ("encryptions", "encrypt") };
            // The command would also wait for the wipe, which reads all free space and can take hours.
            (kind, format!("volume {verb} {name} --no-wait"), "encrypted", serde_json::Value::Bool(true))
        }
    };
    let is_done = || {
        let has_job = fields(&run.command("job list")?, "volume").contains(name);
        Ok(!has_job && run.command(&format!("volume show {name}"))?[key] == wanted)
    };
    volume.has_moved.store(true, Ordering::Relaxed);
    run.operation(kind, name, || {
        run.insist(&line, is_done)?;
        run.wait(|| is_done()?.then_some(()).ok_or_else(|| format!("the job of `ashlar {line}` has not finished")))
    })
}

/// Uses the run's own repository.
fn backup(run: &Run, line: &str) -> Attempt<serde_json::Value> {
    let repository = run.scratch("backups");
    std::fs::create_dir_all(&repository).map_err(|error| format!("cannot create {}: {error}", repository.display()))?;
    run.command_with(&format!("backup {line}"), &[OsStr::new("--repository"), repository.as_os_str()])
}

fn back_up_and_restore(run: &Run, volume: &Volume<'_>) -> Step<Uuid> {
    let (name, id, from) = (&volume.name, Uuid::new_v4(), volume.mark());
    run.operation("backups", name, || run.retry(|_| backup(run, &format!("create {name} --id {id} --allow-plain"))))?;
    let (until, restored) = (run.now(), format!("{name}-restored"));
    run.operation("restores", &restored, || {
        run.retry(|is_repeated| match is_repeated && volume::is_ready(run, &restored)? {
            true => Ok(()),
            false => backup(run, &format!("restore {id} {restored}")).map(drop),
        })
    })?;
    let image = read_detached(run, &restored, volume.unit, volume.gateways[volume.gateways.len() - 1])?;
    volume.check_copy(&restored, &image, &from, until)?;
    volume::delete(run, &restored, "--now").map(|()| id)
}

/// Reads a disk without a gateway.
pub fn export(run: &Run, commands: &Commands, name: &str) -> Attempt<Vec<u8>> {
    let (file, volume) = (run.scratch(&format!("{name}.raw")), name.split_once('@').map_or(name, |it| it.0));
    let command = |line: &str| commands.json(line, &[], &run.deadline());
    for line in detaches_of_exports(volume, &command(&format!("volume show {volume}"))?) {
        command(&line)?;
    }
    commands.json(&format!("volume export --force {name}"), &[file.as_os_str()], &run.deadline())?;
    let data = std::fs::read(&file).and_then(|data| std::fs::remove_file(&file).map(|()| data));
    data.map_err(|error| format!("cannot read {}: {error}", file.display()))
}

/// An export that a fault has cut off from the metadata service leaves its attachment, which prevents deletions.
fn detaches_of_exports(volume: &str, shown: &serde_json::Value) -> Vec<String> {
    let line = |attachment: &serde_json::Value| {
        let gateway = attachment["gateway"].as_str().filter(|it| it.starts_with(&format!("export-{volume}")))?;
        let snapshot = attachment["snapshot"].as_str().map(|it| format!("@{it}")).unwrap_or_default();
        Some(format!("volume detach {volume}{snapshot} --gateway {gateway}"))
    };
    shown["attachments"].as_array().into_iter().flatten().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_exports_have_left_is_detached() {
        let shown = serde_json::json!({"attachments": [
            {"gateway": "export-host", "snapshot": null},
            {"gateway": "export-v@s-7", "snapshot": "s"},
            {"gateway": "export-v-8", "snapshot": null},
        ]});
        let lines = ["volume detach v@s --gateway export-v@s-7", "volume detach v --gateway export-v-8"];
        assert_eq!(detaches_of_exports("v", &shown), lines);
    }
}

//! A volume with schedules and a mirror, whose copies the cluster takes at moments that the checker does not see.

use crate::cluster::{Attempt, Commands, fields};
use crate::disk::decode;
use crate::life::export;
use crate::options::Mirror;
use crate::run::{Run, Step, lock};
use crate::stamp::BLOCK;
use crate::volume::{self, Mark, Volume};
use ashlar_history::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// It spans three chunks.
const BYTES: u64 = 9 << 20;
const KEEP: usize = 4;
const CHECK_PERIOD: Duration = Duration::from_secs(15);

/// The mirror and the schedules end with the run's other objects, in `clean`.
pub fn check_until(run: &Run, is_done: impl Fn() -> bool) -> Step<()> {
    let (name, pool) = (run.id.name("protected"), &run.options.pools[0]);
    volume::create(run, &name, BYTES, &format!("--pool {pool}"))?;
    let volume = Volume::attach(run, &name, 0, BLOCK, &[Value::ZERO; BYTES as usize / BLOCK])?;
    let kinds = [Kind::Snapshots, Kind::Backups].into_iter().filter(|_| run.options.has_schedules);
    let mut schedules = kinds.map(|kind| Schedule::create(run, &volume, kind)).collect::<Step<Vec<_>>>()?;
    let mirror = run.options.mirror.as_ref();
    if let Some(Mirror { peer, .. }) = mirror {
        let line = format!("mirror enable {name} --peer {peer} --pool {pool} --rpo 10s");
        run.wait(|| if run.listed("mirror status", &name)?.is_null() { run.command(&line).map(drop) } else { Ok(()) })?;
    }
    volume.under_load(run.options.seed, || {
        loop {
            volume.wait_for_writes(20)?;
            schedules.iter_mut().try_for_each(Schedule::check_new)?;
            mirror.map_or(Ok(()), |mirror| check_replica(run, &volume, mirror))?;
            if is_done() {
                return Ok(());
            }
            run.pause(CHECK_PERIOD)?;
        }
    })?;
    if let Some(mirror) = mirror {
        check_replica(run, &volume, mirror)?;
        run.wait(|| run.command(&format!("mirror verify {name}")))?;
    }
    schedules.iter_mut().try_for_each(Schedule::check_kept)
}

/// No error needs a fault of this run as its excuse, because the peer may have faults of its own.
fn check_replica(run: &Run, volume: &Volume<'_>, mirror: &Mirror) -> Step<()> {
    let (name, from) = (&volume.name, volume.mark());
    run.operation("mirror points", name, || run.wait(|| run.command(&format!("mirror sync {name}"))))?;
    let what = format!("the replica of {name}");
    let data = run.wait(|| export(run, &Commands::new(&mirror.place), name))?;
    volume.check_copy(&what, &decode(run, &what, &data, BLOCK, 0)?, &from, run.now())
}

/// The earliest moment from which each copy of a schedule can be.
#[derive(Debug)]
struct Bounds<T> {
    listed: BTreeMap<String, T>,
    /// The bound of the copies that are not listed yet.
    unlisted: T,
    last_listing: T,
}

impl<T: Clone> Bounds<T> {
    fn new(start: T) -> Bounds<T> {
        Bounds { listed: BTreeMap::new(), unlisted: start.clone(), last_listing: start }
    }

    /// Takes a listing that began at `at`, and returns the copies that are new.
    fn update(&mut self, names: BTreeSet<String>, at: T) -> Vec<String> {
        let new = Vec::from_iter(names.iter().filter(|name| !self.listed.contains_key(*name)).cloned());
        self.listed.retain(|name, _| names.contains(name));
        self.listed.extend(new.iter().map(|name| (name.clone(), self.unlisted.clone())));
        // Runs do not overlap. One has ended since the previous listing, so all later ones began after that listing.
        let previous = std::mem::replace(&mut self.last_listing, at);
        if !new.is_empty() {
            self.unlisted = previous;
        }
        new
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Snapshots,
    Backups,
}

struct Schedule<'a> {
    run: &'a Run,
    volume: &'a Volume<'a>,
    kind: Kind,
    name: String,
    bounds: Bounds<Rc<Mark<'a>>>,
    seen: usize,
}

impl<'a> Schedule<'a> {
    fn create(run: &'a Run, volume: &'a Volume<'a>, kind: Kind) -> Step<Schedule<'a>> {
        let (suffix, options) =
            if kind == Kind::Backups { ("backups", "--backup --every 8s") } else { ("snapshots", "--every 5s") };
        let (name, bounds) = (run.id.name(suffix), Bounds::new(Rc::new(volume.mark())));
        let line = format!("schedule create {name} --volumes {} --keep-last {KEEP} {options}", volume.name);
        run.insist(&line, || Ok(!run.listed("schedule list", &name)?.is_null()))?;
        Ok(Schedule { run, volume, kind, name, bounds, seen: 0 })
    }

    fn names(&self) -> Attempt<BTreeSet<String>> {
        let volume = &self.volume.name;
        if self.kind == Kind::Backups {
            return Ok(fields(&self.run.command(&format!("backup list {volume}"))?["backups"], "id"));
        }
        let snapshots = self.run.command(&format!("snapshot list {volume}"))?;
        let available = snapshots.as_array().into_iter().flatten().filter(|it| it["state"] == "available");
        let names = available.filter_map(|it| it["name"].as_str()).filter(|name| name.starts_with(&self.name));
        Ok(names.map(str::to_owned).collect())
    }

    fn update(&mut self) -> Attempt<Vec<String>> {
        let at = Rc::new(self.volume.mark());
        let new = self.bounds.update(self.names()?, at);
        self.seen += new.len();
        Ok(new)
    }

    /// Returns `None` if the copy has expired before it could be read.
    fn check(&self, copy: &str) -> Step<Option<Vec<Value>>> {
        let (run, volume, begin) = (self.run, self.volume, self.run.now());
        let restored = format!("{}-restored", volume.name);
        let read = || {
            if self.kind == Kind::Snapshots {
                return export(run, &run.cluster.commands, &format!("{}@{copy}", volume.name));
            }
            // This also deletes what a restore of an expired backup has left.
            let listed = fields(&run.command("volume list")?, "name");
            for left in listed.iter().filter(|name| run.id.owns(name) && name.contains(&restored)) {
                crate::clean::remove_volume(&|line| run.command(line), left)?;
            }
            run.command(&format!("backup restore {copy} {restored}"))?;
            let data = export(run, &run.cluster.commands, &restored)?;
            run.command(&format!("volume delete {restored} --now")).map(|_| data)
        };
        let kind = if self.kind == Kind::Backups { "scheduled backups" } else { "scheduled snapshots" };
        let unless_expired = |error| if self.names()?.contains(copy) { Err(error) } else { Ok(None) };
        let data = run.operation(kind, copy, || run.retry(|_| read().map(Some).or_else(unless_expired)))?;
        let Some(data) = data else {
            lock(&run.report).count("copies that expired before they were read", 1);
            return Ok(None);
        };
        let what = format!("{copy} of schedule {}", self.name);
        let image = decode(run, &what, &data, BLOCK, 0)?;
        volume.check_copy(&what, &image, &self.bounds.listed[copy], begin).map(|()| Some(image))
    }

    fn check_new(&mut self) -> Step<()> {
        let (run, is_over, seen_before) = (self.run, self.run.deadline(), self.seen);
        while !is_over() {
            let new = run.wait(|| self.update())?;
            match new.last() {
                Some(copy) if self.check(copy)?.is_some() => return Ok(()),
                _ => run.pause(Duration::from_secs(1))?,
            }
        }
        // On a busy cluster, each copy can expire while it is being read. `check_kept` reads the last ones, which stay.
        if self.seen > seen_before {
            return Ok(());
        }
        Err(run.time_out(&format!("schedule {} has made no new copy", self.name)))
    }

    /// After the last write: checks every copy that is kept. One must have all writes, and the old ones must expire.
    fn check_kept(&mut self) -> Step<()> {
        let (run, is_over) = (self.run, self.run.deadline());
        let last = crate::disk::Disk::new(run, &self.volume.name, self.volume.gateways[0]).read_all(BLOCK)?;
        let mut is_last: BTreeMap<String, bool> = BTreeMap::new();
        loop {
            run.wait(|| self.update())?;
            let kept = Vec::from_iter(self.bounds.listed.keys().cloned());
            for copy in &kept {
                if !is_last.contains_key(copy) {
                    is_last.insert(copy.clone(), self.check(copy)?.is_some_and(|image| image == last));
                }
            }
            let obstacle = if !kept.iter().any(|copy| is_last[copy]) {
                "lack the last writes".to_owned()
            } else if kept.len() != self.seen.min(KEEP) {
                format!("are {}, instead of {}", kept.len(), self.seen.min(KEEP))
            } else if self.kind == Kind::Backups {
                let verify = |copy: &String| run.command(&format!("backup verify {copy}")).err();
                let Some(error) = kept.iter().find_map(verify) else { return Ok(()) };
                format!("cannot be verified: {error}")
            } else {
                return Ok(());
            };
            if is_over() {
                return Err(run.time_out(&format!("the copies of schedule {} {obstacle}", self.name)));
            }
            run.pause(Duration::from_secs(1))?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_must_be_newer_than_the_listing_before_its_predecessor_appeared() {
        let (mut bounds, mut listed) = (Bounds::new(0), BTreeSet::new());
        for (at, new) in [(10, None), (20, Some("a")), (30, None), (40, Some("b")), (50, Some("c"))] {
            listed.extend(new.map(str::to_owned));
            assert_eq!(bounds.update(listed.clone(), at), Vec::from_iter(new));
        }
        assert_eq!(Vec::from_iter(bounds.listed.into_values()), [0, 10, 30]);
    }
}

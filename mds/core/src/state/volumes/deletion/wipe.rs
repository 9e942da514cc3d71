//! Wipes: volumes that are deleted so that nothing of them is left on any disk (docs/decisions/036-secure-delete.md). Such a volume is deleted as any other, with a
//! record beside; when it is gone, the view asks every OSD that there is to wipe its free space, and the record takes what they tell.
//! V1: a record that waits has its volume; one that has begun has none. V2: it is asked for in the view as long as an OSD that is waited for has not told.
//! No clock here: who asks says when that is.

use crate::state::{ClusterState, Outcome, not_found, unavailable, wrong_state};
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::wipe::{Wipe, WipeInfo, WipePart, WipeReport, WipeState};
use ashlar_types::{Name, OsdId, PoolId, VolumeId, WipeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const WIPES_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Part {
    Awaited,
    Told(WipeReport),
    GivenUp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct WipeRecord {
    id: WipeId,
    volume: VolumeId,
    name: Name,
    pool: PoolId,
    size: u64,
    asked_at: u64,
    clones: u64,
    /// `None` until its volume is gone.
    parts: Option<BTreeMap<OsdId, Part>>,
}

impl WipeRecord {
    fn awaited(&self) -> impl Iterator<Item = OsdId> + '_ {
        let parts = self.parts.iter().flatten();
        parts.filter(|(_, part)| matches!(part, Part::Awaited)).map(|(osd, _)| *osd)
    }

    fn is_done(&self) -> bool {
        self.parts.is_some() && self.awaited().next().is_none()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Wipes {
    next: u64,
    all: BTreeMap<WipeId, WipeRecord>,
}

impl Default for Wipes {
    fn default() -> Wipes {
        Wipes { next: 1, all: BTreeMap::new() }
    }
}

impl Wipes {
    /// V2
    pub(in crate::state) fn wished(&self) -> Vec<Wipe> {
        let wish = |record: &WipeRecord| Wipe {
            id: record.id,
            volume: record.volume,
            pool: record.pool,
            osds: record.awaited().collect(),
        };
        self.all.values().filter(|record| record.awaited().next().is_some()).map(wish).collect()
    }

    fn waiting(&self, volume: VolumeId) -> Option<WipeId> {
        self.all.values().find(|record| record.volume == volume && record.parts.is_none()).map(|record| record.id)
    }
}

impl ClusterState {
    pub(in crate::state) fn wished_wipes(&self) -> Vec<Wipe> {
        self.volumes.wipes.wished()
    }

    /// Also of one that is being deleted already.
    pub(in crate::state) fn volume_wipe(&mut self, name: &Name, with_snapshots: bool, at: u64) -> Outcome {
        let volume = self.volume(name)?;
        let (id, is_closed) = (volume.id(), self.backing_of(volume).floor.closed);
        if !is_closed {
            self.check_delete(volume, with_snapshots)?;
        }
        self.wipe_after(id, is_closed, at)
    }

    pub(in crate::state) fn bin_wipe(&mut self, id: VolumeId, at: u64) -> Outcome {
        self.binned(id)?;
        self.wipe_after(id, false, at)
    }

    /// The caller has checked that it can be deleted, or it is being. A volume that has migrated gets a record for each pool that it was in, too:
    /// an OSD wipes when it knows that a volume has gone from its PGs of one pool.
    fn wipe_after(&mut self, volume: VolumeId, is_closed: bool, at: u64) -> Outcome {
        let mut all: Vec<_> =
            std::iter::once((volume, self.backing(volume).pool)).chain(self.formers(volume)).collect();
        // The data of deleted ancestors that only this volume reads is its data too.
        for ancestor in self.deleted_ancestors(volume) {
            if !all.contains(&ancestor) && self.other_clones(ancestor.0, volume, &all) == 0 {
                all.push(ancestor);
            }
        }
        if self.volumes.wipes.waiting(volume).is_none() {
            self.make_room_for_wipes(all.len())?;
            self.add_wipes(volume, &all, at);
            if !is_closed {
                self.end(volume);
            }
            all.iter().for_each(|(id, _)| self.purge_expendable_clones(*id));
        }
        let own = self.volumes.wipes.all.values().filter(|record| all.contains(&(record.volume, record.pool)));
        Ok(ControlReply::Wipes(own.map(|record| self.wipe_info(record)).collect()))
    }

    /// Wipes what a volume has left behind in its moves, once nothing needs it.
    pub(in crate::state) fn wipe_formers(&mut self, volume: VolumeId) {
        let formers: Vec<_> = self.formers(volume).collect();
        // A cutover cannot be refused, so the limit may be exceeded by the moves that are under way.
        let _ = self.make_room_for_wipes(formers.len());
        self.add_wipes(volume, &formers, self.access.newest_audit_time());
    }

    /// Call this when a volume has stopped reading its ancestors. If it is encrypted, they would leave its contents on the
    /// disks as plaintext.
    pub(in crate::state) fn wipe_plain_ancestors(&mut self, volume: VolumeId) {
        let mut ancestors = self.deleted_ancestors(volume);
        ancestors.retain(|(ancestor, _)| self.is_encrypted(volume) && !self.is_encrypted(*ancestor));
        if !ancestors.is_empty() {
            // The end of a job cannot be refused either.
            let _ = self.make_room_for_wipes(ancestors.len());
            self.add_wipes(volume, &ancestors, self.access.newest_audit_time());
        }
    }

    /// Up to the first that still exists for its user, the nearest first.
    fn deleted_ancestors(&self, volume: VolumeId) -> Vec<(VolumeId, PoolId)> {
        let ancestors = self.origins(self.backing(volume)).map(|origin| self.backing(origin.volume));
        ancestors
            .take_while(|it| {
                !it.has_volume() && self.rules().wipes_deleted_ancestors() && !self.volumes.sources.contains_key(&it.id)
            })
            .map(|it| (it.id, it.pool))
            .collect()
    }

    /// The clones for which `volume` is kept, other than `of` and its `own` ids. Those that keep one of
    /// these ids count too.
    fn other_clones(&self, volume: VolumeId, of: VolumeId, own: &[(VolumeId, PoolId)]) -> u64 {
        let clones = self.backings().get(&volume).into_iter().flat_map(|backing| backing.clones.values().flatten());
        let count = |clone: &VolumeId| match *clone == of || own.iter().any(|(id, _)| id == clone) {
            true if self.rules().wipes_deleted_ancestors() && !self.backing(*clone).has_volume() => {
                self.other_clones(*clone, of, own)
            }
            true => 0,
            false => 1,
        };
        clones.map(count).sum()
    }

    /// Adds a record for each of these ids of the volume, unless one is waiting already.
    fn add_wipes(&mut self, of: VolumeId, ids: &[(VolumeId, PoolId)], asked_at: u64) {
        let (name, size) = (self.volumes.table[&of].name.clone(), self.volumes.table[&of].size);
        for (volume, pool) in ids.iter().copied() {
            if self.volumes.wipes.waiting(volume).is_some() {
                continue;
            }
            let id = WipeId(self.volumes.wipes.next);
            self.volumes.wipes.next += 1;
            let (name, clones) = (name.clone(), self.other_clones(volume, of, ids));
            self.volumes
                .wipes
                .all
                .insert(id, WipeRecord { id, volume, name, pool, size, asked_at, clones, parts: None });
            if !self.backings().contains_key(&volume) {
                self.begin_wipe(volume);
            }
        }
    }

    /// The oldest that are done make room; those that are not are never forgotten by themselves.
    fn make_room_for_wipes(&mut self, more: usize) -> Result<(), ControlError> {
        let needed = (self.volumes.wipes.all.len() + more).saturating_sub(WIPES_MAX);
        let done = self.volumes.wipes.all.values().filter(|record| record.is_done());
        let oldest: Vec<WipeId> = done.map(|record| record.id).take(needed).collect();
        if oldest.len() < needed {
            return Err(unavailable(format!("{WIPES_MAX} volumes are being wiped, which is the limit")));
        }
        self.volumes.wipes.all.retain(|id, _| !oldest.contains(id));
        Ok(())
    }

    /// No layer of it is left with those who are in sync: now everybody wipes, and who is absent when it is back and has heard of it.
    pub(in crate::state) fn begin_wipe(&mut self, volume: VolumeId) {
        let Some(id) = self.volumes.wipes.waiting(volume) else { return };
        // Of one that was removed nothing is to be expected.
        let parts = self
            .placement
            .osds()
            .keys()
            .filter(|osd| !self.is_removed(**osd))
            .map(|osd| (*osd, Part::Awaited))
            .collect();
        self.volumes.wipes.all.get_mut(&id).expect("found by this id").parts = Some(parts);
        self.touch_view();
    }

    /// Told once for several, and again until the view doesn't ask any more.
    pub(in crate::state) fn wipe_done(&mut self, osd: OsdId, wipes: &[WipeId], report: WipeReport) -> Outcome {
        let mut is_news = false;
        for id in wipes {
            let parts = self.volumes.wipes.all.get_mut(id).and_then(|record| record.parts.as_mut());
            if let Some(part @ Part::Awaited) = parts.and_then(|parts| parts.get_mut(&osd)) {
                *part = Part::Told(report);
                is_news = true;
            }
        }
        if !is_news {
            return self.unchanged();
        }
        self.touch_view();
        self.done()
    }

    /// Takes a record away that is done. One that waits for OSDs: nobody waits for those any more, if so it is wished.
    pub(in crate::state) fn wipe_forget(&mut self, id: WipeId, give_up: bool) -> Outcome {
        let record = self.volumes.wipes.all.get(&id).ok_or_else(|| not_found("wipe", id))?;
        let name = record.name.clone();
        let Some(parts) = &record.parts else {
            return Err(wrong_state(format!(
                "volume {name} of {id} is not fully deleted yet, so wiping has not started"
            )));
        };
        if record.is_done() {
            self.volumes.wipes.all.remove(&id);
            return self.done();
        }
        if !give_up {
            let left: Vec<String> = record.awaited().map(|osd| osd.to_string()).collect();
            let way = "use --give-up to end the wipe now and record these OSDs as not wiped";
            return Err(wrong_state(format!("{id} (volume {name}) waits for {}; {way}", left.join(", "))));
        }
        let given_up = |part: Part| if matches!(part, Part::Awaited) { Part::GivenUp } else { part };
        let parts = parts.iter().map(|(osd, part)| (*osd, given_up(*part))).collect();
        self.volumes.wipes.all.get_mut(&id).expect("looked up above").parts = Some(parts);
        self.touch_view();
        self.wipe_reply(id)
    }

    fn wipe_reply(&self, id: WipeId) -> Outcome {
        Ok(ControlReply::Wipes(vec![self.wipe_info(&self.volumes.wipes.all[&id])]))
    }

    pub(in crate::state) fn wipe_list(&self) -> Outcome {
        Ok(ControlReply::Wipes(self.volumes.wipes.all.values().map(|record| self.wipe_info(record)).collect()))
    }

    fn wipe_info(&self, record: &WipeRecord) -> WipeInfo {
        let is_up = |osd: &OsdId| self.placement.osds().get(osd).is_some_and(|osd| osd.value.info.up);
        let part = |(osd, part): (&OsdId, &Part)| WipePart {
            osd: *osd,
            up: is_up(osd),
            report: if let Part::Told(report) = part { Some(*report) } else { None },
            given_up: matches!(part, Part::GivenUp),
        };
        let state = match &record.parts {
            Some(_) if record.is_done() => WipeState::Done,
            Some(_) => WipeState::Wiping,
            None if !self.backing(record.volume).has_volume() && record.clones > 0 => WipeState::Kept,
            None => WipeState::Deleting,
        };
        WipeInfo {
            id: record.id,
            volume: record.volume,
            volume_name: record.name.clone(),
            pool_name: self.last_pool_name(record.pool).clone(),
            size: record.size,
            asked_at: record.asked_at,
            state,
            clones: record.clones,
            parts: record.parts.iter().flatten().map(part).collect(),
        }
    }

    pub(in crate::state) fn assert_wipes(&self) {
        for (id, record) in &self.volumes.wipes.all {
            assert!(*id == record.id && id.0 < self.volumes.wipes.next, "{id} is filed where it belongs");
            let has_backing = self.backings().contains_key(&record.volume);
            assert!(has_backing == record.parts.is_none(), "V1: {id} begins when its volume is gone");
            let is_ending =
                self.volumes.table.get(&record.volume).is_none_or(|volume| self.backing_of(volume).floor.closed);
            assert!(is_ending, "V1: the volume of {id} is deleted");
        }
    }
}

//! Carries schedules to the other site of a mirror, so that they go on after a failover.
//!
//! Each cluster writes one note for each mirror of which it is the primary, and turns the notes of other clusters into
//! schedules. A note holds no path, repository or selector, so a peer reaches only the volumes of its own mirrors.

use crate::{Host, RequestError, reads};
use ashlar_schedule_types::{Invalid, Origin, Policy, Schedule, ScheduleId, Stored, Target};
use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorRole};
use ashlar_types::{ClusterId, Name, StableId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const NOTE_PREFIX: &str = "schedules/";
/// Set in the ids of received schedules, so that a peer cannot claim the snapshots of a local one.
const RECEIVED: u64 = 1 << 63;

/// Makes the id of a schedule that an operator creates.
pub fn local_id(random: u64) -> ScheduleId {
    ScheduleId(random & !RECEIVED)
}

/// A note is a JSON list of these.
#[derive(Serialize, Deserialize)]
struct Entry {
    id: ScheduleId,
    name: Name,
    policy: Policy,
    group: Option<Name>,
    /// Positions in the mirror's members.
    members: Vec<usize>,
}

/// One schedule of a peer, gathered from all notes.
struct Offer<'a> {
    entry: Entry,
    peer: &'a Name,
    note: &'a str,
    primaries: BTreeSet<StableId>,
}

#[derive(Debug, Default)]
pub struct Exchange {
    /// How many mirrors and volumes were read. The caller paces itself by this.
    pub cost: usize,
    pub problems: BTreeSet<String>,
}

struct Site {
    own_note: String,
    schedules: Vec<Stored>,
    mirrors: Vec<Mirror>,
    volumes: BTreeMap<VolumeId, VolumeInfo>,
}

/// Brings the notes and the received schedules up to date. Writes nothing if they are.
pub async fn exchange(host: &impl Host, cluster: ClusterId) -> Result<Exchange, RequestError> {
    // Schedules are read first, so that their revisions guard against acting on outdated mirrors.
    let schedules = reads::schedules(host).await?;
    let mirrors = reads::mirrors(host).await?;
    let has_notes =
        mirrors.iter().flat_map(|mirror| mirror.settings.notes.keys()).any(|key| key.starts_with(NOTE_PREFIX));
    let needs_volumes = has_notes || !(mirrors.is_empty() || schedules.is_empty());
    let volumes = if needs_volumes { reads::volumes(host).await? } else { Vec::new() };
    let mut report = Exchange { cost: mirrors.len() + volumes.len(), ..Exchange::default() };
    let volumes = volumes.into_iter().map(|volume| (volume.id, volume)).collect();
    let site = Site { own_note: format!("{NOTE_PREFIX}{cluster}"), schedules, mirrors, volumes };

    let now = host.now();
    let received = site.receive(now, &mut report.problems);
    for (name, request) in received.into_iter().chain(site.mirrors.iter().filter_map(|mirror| site.send(mirror, now))) {
        match host.request(request).await {
            Ok(_) | Err(RequestError::Outdated) => {}
            Err(RequestError::Refused(why)) => drop(report.problems.insert(format!("{name}: {why}"))),
            Err(error) => return Err(error),
        }
    }
    Ok(report)
}

impl Site {
    fn member(&self, mirror: &Mirror, position: usize) -> Option<&VolumeInfo> {
        self.volumes.get(&mirror.members.get(position)?.volume?)
    }

    fn send(&self, mirror: &Mirror, now: u64) -> Option<(Name, ControlRequest)> {
        if mirror.role != MirrorRole::Primary {
            return None;
        }
        // A tiering schedule names pools, which belong to one site.
        let carried = self.schedules.iter().filter(|stored| !stored.schedule.is_tiering());
        let entries = carried.filter_map(|Stored { schedule, .. }| {
            let is_covered = |at: &usize| self.member(mirror, *at).is_some_and(|volume| schedule.target.covers(volume));
            let members: Vec<usize> = (0..mirror.members.len()).filter(is_covered).collect();
            (!members.is_empty() && !came_with(schedule, mirror)).then(|| Entry {
                id: schedule.id,
                name: schedule.name.clone(),
                policy: schedule.policy.clone(),
                group: schedule.target.group().cloned(),
                members,
            })
        });
        let entries: Vec<Entry> = entries.collect();
        let value = (!entries.is_empty()).then(|| serde_json::to_string(&entries).expect("entries have a JSON form"));
        (value.as_ref() != mirror.settings.notes.get(&self.own_note)).then(|| {
            let change = mirror.change(now * 1000, MirrorAction::Note { key: self.own_note.clone(), value });
            (mirror.name.clone(), change.into())
        })
    }

    fn receive(&self, now: u64, problems: &mut BTreeSet<String>) -> Vec<(Name, ControlRequest)> {
        let mut offers = self.offers(problems);
        let mut counts: BTreeMap<&Name, usize> = BTreeMap::new();
        let mut changes = Vec::new();
        for stored in &self.schedules {
            if let Schedule { name, origin: Some(origin), .. } = &stored.schedule {
                *counts.entry(&origin.peer).or_default() += 1;
                let is_offered = offers.get(name).is_some_and(|offer| *offer.peer == origin.peer);
                let offer = if is_offered { offers.remove(name) } else { None };
                changes.push((name.clone(), self.update(stored, offer, now)));
            }
        }
        for (name, offer) in offers {
            let count = counts.entry(offer.peer).or_default();
            *count += 1;
            let new = if self.schedules.iter().any(|stored| stored.schedule.name == name) {
                Err(Invalid("another schedule has this name".into()))
            } else if *count > Schedule::COUNT_MAX {
                Err(Invalid(format!("a peer can send at most {} schedules", Schedule::COUNT_MAX)))
            } else {
                offer.into_schedule(name.clone(), now)
            };
            changes.push((name, new.map(|new| Some(new.create()))));
        }
        let valid = changes.into_iter().filter_map(|(name, change)| {
            let request = change.map_err(|why| problems.insert(format!("{name}: {why}"))).ok()??;
            Some((name, request))
        });
        valid.collect()
    }

    /// By their names at this site.
    fn offers(&self, problems: &mut BTreeSet<String>) -> BTreeMap<Name, Offer<'_>> {
        let mut offers = BTreeMap::new();
        // A peer updates only the notes of which it is the primary, so those of replicas are newer and come first.
        let (primaries, others): (Vec<_>, Vec<_>) = self.mirrors.iter().partition(|m| m.role == MirrorRole::Primary);
        for mirror in others.into_iter().filter(|mirror| mirror.role != MirrorRole::Ended).chain(primaries) {
            let notes = mirror.settings.notes.iter();
            for (note, text) in notes.filter(|(key, _)| key.starts_with(NOTE_PREFIX) && **key != self.own_note) {
                let entries: Vec<Entry> = serde_json::from_str(text).unwrap_or_else(|_| {
                    problems.insert(format!("{}: the schedules sent by {} are unreadable", mirror.name, mirror.peer));
                    Vec::new()
                });
                for entry in entries {
                    let members = entry.members.iter().filter(|_| mirror.role == MirrorRole::Primary);
                    let members: Vec<_> =
                        members.filter_map(|at| Some(self.member(mirror, *at)?.stable_id())).collect();
                    let name = format!("{:.130}.{:.64}", entry.name.as_str(), mirror.peer.as_str());
                    let name = Name::new(&name).expect("the beginnings of two names, and a dot");
                    let new = Offer { entry, peer: &mirror.peer, note, primaries: BTreeSet::new() };
                    let offer = offers.entry(name).or_insert(new);
                    if *offer.peer == mirror.peer {
                        offer.primaries.extend(members);
                    } else {
                        problems.insert(format!("{}: two peers' schedules would get the same name", mirror.name));
                    }
                }
            }
        }
        offers
    }

    fn update(&self, stored: &Stored, offer: Option<Offer<'_>>, now: u64) -> Result<Option<ControlRequest>, Invalid> {
        let mut schedule = stored.schedule.clone();
        let (Target::Mirrored { group, volumes }, Some(origin)) = (&mut schedule.target, &mut schedule.origin) else {
            return Ok(None);
        };
        // A volume whose mirror was disabled after a failover stays, because its old site may be gone for good.
        for mirror in self.mirrors.iter().filter(|mirror| came_with(&stored.schedule, mirror)) {
            for volume in (0..mirror.members.len()).filter_map(|at| self.member(mirror, at)) {
                volumes.remove(&volume.stable_id());
            }
        }
        match offer {
            None if volumes.is_empty() => return Ok(Some(stored.delete())),
            None => origin.received = None,
            // Any change of the policy or the id could cost the copies of a volume that the peer no longer shares.
            Some(offer) if !volumes.is_empty() && self.volumes.values().any(|it| volumes.contains(&it.stable_id())) => {
                *origin = offer.origin();
                volumes.extend(offer.primaries);
            }
            Some(offer) => {
                let is_paused_here = schedule.policy.paused && origin.received.as_ref().is_none_or(|old| !old.paused);
                let has_changed = origin.received.as_ref() != Some(&offer.entry.policy);
                (schedule.id, *origin) = (offer.id(), offer.origin());
                *group = offer.entry.group;
                volumes.extend(offer.primaries);
                if has_changed {
                    let paused = is_paused_here || offer.entry.policy.paused;
                    schedule.set_policy(Policy { paused, ..offer.entry.policy }, now)?;
                }
            }
        }
        Ok((schedule != stored.schedule).then(|| stored.replace(&schedule)))
    }
}

fn came_with(schedule: &Schedule, mirror: &Mirror) -> bool {
    let origin = schedule.origin.as_ref();
    origin.is_some_and(|origin| origin.peer == mirror.peer && mirror.settings.notes.contains_key(&origin.note))
}

impl Offer<'_> {
    /// Differs for each hop, in case a schedule returns by another mirror.
    fn id(&self) -> ScheduleId {
        ScheduleId(self.entry.id.0.wrapping_add(1) | RECEIVED)
    }

    fn origin(&self) -> Origin {
        Origin { peer: self.peer.clone(), note: self.note.to_owned(), received: Some(self.entry.policy.clone()) }
    }

    fn into_schedule(self, name: Name, now: u64) -> Result<Schedule, Invalid> {
        let (id, origin) = (self.id(), Some(self.origin()));
        let target = Target::Mirrored { group: self.entry.group, volumes: self.primaries };
        Ok(Schedule { origin, ..Schedule::new(id, name, target, self.entry.policy, now)? })
    }
}

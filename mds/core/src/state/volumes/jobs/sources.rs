//! Volumes whose parent is outside the cluster (docs/internals/sources.md). The parent is an empty backing, the *stand-in*,
//! so the rules of clones and of the flatten job apply unchanged. Only its grant differs.
//!
//! W1: a stand-in has at most one clone, which has no clones itself and is being flattened until it is deleted. So
//!     whatever depends on a source has a job that reports it.

use super::job::{check_rate, whole_blocks};
use crate::state::volumes::backing::Backing;
use crate::state::volumes::volume::check_size;
use crate::state::{ClusterState, Outcome, check_text, invalid, wrong_state};
use ashlar_types::control::{BaseLayer, ControlError, ControlReply};
use ashlar_types::job::JobKind;
use ashlar_types::source::{Contents, Import, Importing, Source};
use ashlar_types::{Name, VolumeId, check_address};

impl ClusterState {
    pub(in crate::state) fn source_import(&mut self, import: Import) -> Outcome {
        let Import { name, pool, source, rate, encrypt, sector_size, wipe_freed } = import;
        let size = source.size;
        self.check_new_name(&name)?;
        check_source(&source)?;
        check_rate(rate)?;
        if !sector_size.divides(size) {
            return Err(invalid(format!("the source's {size} bytes are no multiple of {sector_size}-byte sectors")));
        }
        let pool = self.pool_for_volume(pool.as_ref())?;
        self.check_room_for_volumes(pool, 2)?;
        self.check_promise(pool, size)?;
        self.check_room_for_jobs()?;

        let label = Name::new("external-source").expect("letters and a hyphen");
        let (stand_in, id) = (self.add_backing(label, size, pool, None), VolumeId(self.next.volume));
        let base = BaseLayer { volume: stand_in, layer: self.backing(stand_in).top, size };
        self.backing_mut(stand_in).clones.insert(base.layer, [id].into());
        self.keep_for_clones(stand_in);
        self.volumes.sources.insert(stand_in, source);

        self.add_volume(name, size, pool, Some(base));
        self.volume_mut(id).properties.sector_size = sector_size;
        if encrypt || self.pool_encrypts(pool) {
            self.give_key(id);
        }
        if wipe_freed {
            self.wipe_from_the_start(id);
        }
        let job = self.begin_job(JobKind::Flatten, id, 0, whole_blocks(size), rate);
        self.job_reply(job)
    }

    pub(in crate::state) fn source_set(&mut self, name: &Name, source: Source, accept_change: bool) -> Outcome {
        check_source(&source)?;
        let volume = self.open_volume(name)?;
        let Some(((stand_in, known), job)) =
            self.external_source(self.backing_of(volume)).zip(self.volumes.jobs.of(volume.id()))
        else {
            return Err(wrong_state(format!("volume {name} exists already, and is not being imported")));
        };
        if source.size != known.size {
            let sizes = format!("has {} bytes, and this one has {}", known.size, source.size);
            return Err(invalid(format!("the source of volume {name} {sizes}")));
        }
        if source.contents != known.contents && !accept_change {
            return Err(wrong_state(format!(
                "volume {name} is being imported from {}, and this source has other contents; if the original is lost, \
                 --accept-changed-source mixes the two, which can damage the guest's file systems",
                known.describe()
            )));
        }
        let job = job.id;
        self.volumes.sources.insert(stand_in, source);
        self.job_reply(job)
    }

    /// The source that new grants of the volume read, with its stand-in.
    pub(super) fn external_source(&self, backing: &Backing) -> Option<(VolumeId, &Source)> {
        let stand_in = self.base_of(backing)?.volume;
        Some((stand_in, self.volumes.sources.get(&stand_in)?))
    }

    /// Also while the job is ending: deleting the volume then would drop the job, and leave its clones on the source.
    pub(in crate::state) fn stands_on_source(&self, backing: &Backing) -> bool {
        backing.origin.is_some_and(|origin| self.volumes.sources.contains_key(&origin.volume))
    }

    pub(in crate::state) fn source_list(&self) -> Outcome {
        let importing = self.volumes.sources.keys().flat_map(|id| self.backing(*id).clones.values().flatten());
        let list = importing.filter_map(|id| self.volumes.table.get(id)).filter_map(|volume| {
            let ((_, source), job) =
                (self.external_source(self.backing_of(volume))?, self.volumes.jobs.of(volume.id())?);
            Some(Importing {
                volume: volume.stable_id,
                name: volume.name.clone(),
                is_in_bin: self.is_in_bin(volume.id()),
                job: job.id,
                source: source.describe(),
                backup: if let Contents::Backup(id) = &source.contents { Some(id.clone()) } else { None },
            })
        });
        Ok(ControlReply::Importing(list.collect()))
    }

    pub(in crate::state) fn assert_sources(&self) {
        for stand_in in self.volumes.sources.keys().map(|id| self.backing(*id)) {
            assert!(!stand_in.has_volume() && stand_in.clone_count() <= 1, "W1: a stand-in has one clone");
            for clone in stand_in.clones.values().flatten().map(|id| self.backing(*id)) {
                let is_copied = clone.floor.closed || self.volumes.jobs.of(clone.id).is_some();
                assert!(is_copied, "W1: the source of {} is being copied", clone.id);
                assert!(clone.clones.is_empty(), "W1: {} has no clones", clone.id);
            }
        }
    }
}

fn check_source(source: &Source) -> Result<(), ControlError> {
    let (Contents::Sampled(contents) | Contents::Backup(contents)) = &source.contents;
    check_size(source.size)?;
    check_text("the source's address", &source.address, false)?;
    check_text("the name of the source's export", &source.export, true)?;
    check_text("the source's identity", contents, false)?;
    check_address("the source's address", &source.address).map_err(invalid)
}

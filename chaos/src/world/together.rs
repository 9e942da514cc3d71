//! The cluster of the aim `together`, and which features have taken effect in a seed.

use super::{Shape, World, splits};
use crate::aim::Aim;
use crate::clock::SECOND;
use crate::features::{Feature, Features};
use crate::run::Options;
use ashlar_types::control::{ControlRequest, DiskMode, Provision};
use ashlar_types::mirror::MirrorAction;
use ashlar_types::rng::Rng;

const STREAM: u64 = 0x74;
/// Of the seeds without an aim or a planted bug.
const SEEDS_PERMILLE: u64 = 200;

/// Gives some seeds the aim `together`, unless the options say otherwise.
pub(super) fn complete(seed: u64, options: Options) -> Options {
    let is_free =
        options.aim.is_none() && options.plant.or(options.aim_as_if).is_none() && !options.keeps_features_apart;
    let is_drawn = is_free && Rng::new(seed).fork(STREAM).permille(SEEDS_PERMILLE);
    Options { aim: options.aim.or(is_drawn.then_some(Aim::Together)), ..options }
}

/// The options override the draw.
pub(super) fn draw_features(seed: u64, options: Options) -> Features {
    let mut features = Features::draw(&mut Rng::new(seed).fork(STREAM + 1));
    Feature::ALL.into_iter().skip(options.features.unwrap_or(usize::MAX)).for_each(|newer| features.set(newer, false));
    options.is_hybrid.into_iter().for_each(|is_hybrid| features.set(Feature::Caches, is_hybrid));
    if options.is_coded {
        features.set(Feature::Coding, true);
        features.set(Feature::Sites, false);
    }
    features
}

impl Shape {
    /// Precedes the draws of a code and of caches.
    pub(super) fn combine(&mut self, features: Features, rng: &mut Rng) {
        self.features = features;
        // The operator attaches a volume exclusively after a change of its mode, after the bin, and after a revert.
        if [Feature::DiskModes, Feature::Bin, Feature::Undo].into_iter().any(|it| features.has(it)) {
            self.sharers = 1;
        }
        if features.has(Feature::SlowNodes) {
            self.mds_nodes = 3;
        }
        if features.has(Feature::Sites) {
            self.draw_sites(rng);
        }
        self.load_time = self.load_time.max(8 * SECOND);
        if features.has(Feature::Outages) {
            self.load_time += 2 * SECOND;
        }
        self.has_other_pool =
            [Feature::Keys, Feature::Migrations, Feature::Tiering].into_iter().any(|it| features.has(it));
        self.growth = features.has(Feature::Splits).then(|| splits::Growth::doubling(rng, self));
    }

    /// Follows those draws. Thick volumes need room, and every wipe reads a whole disk.
    pub(super) fn size_disks(&mut self) {
        if self.features.has(Feature::Thick) {
            (self.disk_bytes, self.wipes, self.wipes_freed) = (256 << 20, false, false);
        } else if self.features.has(Feature::Keys) || self.features.has(Feature::NearlyFull) {
            self.disk_bytes = 64 << 20;
        }
    }
}

impl World {
    /// Takes a request of the operator that the metadata service has accepted.
    pub(super) fn note_use(&mut self, request: &ControlRequest) {
        use ControlRequest as R;
        let is_clone = |name: &ashlar_types::Name| {
            (self.shape.volumes..self.volume_count()).any(|it| super::client::volume_name(it) == *name)
        };
        let feature = match request {
            R::MoveAttachment { .. } => Feature::Takeovers,
            R::VolumeClone { source, .. } if is_clone(&source.volume) => Feature::ClonesOfClones,
            R::VolumeSet { provision: Provision::Lazy | Provision::Eager, .. } => Feature::Thick,
            R::VolumeSetMode { mode: DiskMode::IndependentNonpersistent, .. } => Feature::DiskModes,
            R::VolumeExtend { .. } | R::ShrinkStart { .. } => Feature::Resizing,
            R::BinRestore { .. } => Feature::Bin,
            R::PoolSetPgs { .. } if self.phase != super::Phase::Setup => Feature::Splits,
            R::PoolSetCopies { .. } if self.phase != super::Phase::Setup => Feature::MinSize,
            R::MirrorChange(change) if matches!(change.action, MirrorAction::Take { .. }) => Feature::Mirrors,
            R::VolumeMigrate { name, pool, .. } if self.is_way_back(name, pool) => Feature::Tiering,
            _ => return,
        };
        self.stats.used.set(feature, true);
    }

    /// Adds the features that no single request shows, while the volumes still exist.
    pub(super) fn note_lasting_uses(&mut self) {
        let has_moved = self.volumes_alive().iter().any(|volume| volume.has_moved());
        let used = &mut self.stats.used;
        used.set(Feature::Coding, self.shape.code.is_some());
        used.set(Feature::Caches, self.shape.caches != super::hybrid::Caches::None);
        used.set(Feature::Sites, self.shape.sites.is_some());
        used.set(Feature::Keys, !self.given_keys.is_empty());
        used.set(Feature::Migrations, has_moved);
        used.set(Feature::SlowNodes, self.stats.throttled_pauses > 0);
    }
}

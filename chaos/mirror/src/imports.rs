//! Volumes whose parent is a source outside the cluster. They are mirrored while their job still copies it.

use crate::client::CHUNK;
use crate::world::Site;
use ashlar_types::Name;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::source::{Contents, Import, Source};

impl Site {
    /// Sometimes returns a request that creates the volume from the source.
    pub fn draw_import(&self, volume: &Name) -> Option<ControlRequest> {
        let is_import = self.world.imports_resume_at.is_some() && self.extra().one_in(2);
        is_import.then(|| {
            let (address, export, contents) = ("source:1".into(), "disk".into(), Contents::Sampled("0".into()));
            ControlRequest::SourceImport(Box::new(Import {
                name: volume.clone(),
                pool: None,
                source: Source { address, export, size: CHUNK, contents, uses_tls: false },
                rate: None,
                encrypt: false,
                sector_size: Default::default(),
                wipe_freed: false,
            }))
        })
    }

    pub fn is_importing(&self, volume: &Name) -> bool {
        let Ok(ControlReply::Importing(all)) = self.cluster().query(&ControlRequest::SourceList) else {
            panic!("lists are never refused")
        };
        all.iter().any(|it| it.name == *volume && !it.is_in_bin)
    }

    /// The source is down at first, so that an import lasts through transfers, failovers and restores.
    pub fn waits_for_source(&self, volume: &Name) -> bool {
        self.world.imports_resume_at.is_some_and(|time| self.now() < time) && self.is_importing(volume)
    }
}

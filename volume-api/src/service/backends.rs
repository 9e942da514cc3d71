//! Which services there are, and whether they are up.

use super::Service;
use crate::core::Fault;
use crate::core::scheduler::{ZONE, zones_of_pool};
use crate::core::service::{Binary, HOST, Running, backend};
use ashlar_types::Revision;
use ashlar_types::control::ControlRequest;
use ashlar_types::view::ClusterView;

impl Service {
    /// The metadata service, which has answered, the pools, and what this instance does itself.
    pub async fn running(&self) -> Result<Vec<Running>, Fault> {
        let view: ClusterView = self.query(ControlRequest::ViewSince { revision: Revision(0) }).await?;
        let backup = Running {
            binary: Binary::Backup,
            host: HOST.to_owned(),
            pool: None,
            zones: vec![ZONE.into()],
            is_up: true,
        };
        Ok(of_view(&view).into_iter().chain(self.backups().map(|_| backup)).collect())
    }
}

fn of_view(view: &ClusterView) -> Vec<Running> {
    let scheduler =
        Running { binary: Binary::Scheduler, host: HOST.to_owned(), pool: None, zones: vec![ZONE.into()], is_up: true };
    let layout = view.layout.clone().unwrap_or_default();
    let backends = view.pools.values().map(|pool| Running {
        binary: Binary::Volume,
        host: backend(pool.name.as_str()),
        pool: Some(pool.name.clone()),
        zones: zones_of_pool(&layout, pool.id),
        // A volume has chunks in all of them.
        is_up: view.pgs.values().filter(|pg| pg.pg.pool == pool.id).all(|pg| pg.primary.is_some()),
    });
    std::iter::once(scheduler).chain(backends).collect()
}

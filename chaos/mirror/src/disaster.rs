//! The loss of a primary site and its failback over an unreliable link. Random commands rarely form this sequence.

use crate::cluster::Group;
use crate::procedures::{OUTAGE_MS, Procedure};
use crate::world::Site;
use ashlar_mirror_core::procedure::{Failback, Stage};
use ashlar_types::mirror::{Mirror, MirrorRole, MirrorState};
use std::rc::Rc;

impl Site {
    /// Returns early if other faults keep a phase from being reached.
    pub async fn lose_and_recover_primary(&self, group: &Rc<Group>) -> Option<()> {
        let home = self.both().into_iter().find(|site| site.mirror(group).is_some())?;
        let survivor = home.peer();
        let start = |site: &Site, stage, is_home| {
            let request = Procedure::Request { is_inbound: true, is_home, fences: true };
            let procedure = self.pick(&[Procedure::Command(stage), request]);
            site.spawn(site.clone().run_procedure(group.clone(), procedure));
        };
        let cut_for = |ms: u64| self.both().iter().for_each(|site| site.cut_until.set(self.now() + ms));
        let failback = Stage::Failback(Failback { force: true, claim: true });

        // A primary without unsent writes does not diverge, so its failback takes other steps.
        home.idle_until.set(self.now() + self.pick(&[0, 25_000]));
        survivor.await_record(group, |mirror| mirror.state() == MirrorState::Mirroring).await?;
        cut_for(self.between(6000, 15_000));
        self.sleep(500, 1000).await;
        start(&survivor, Stage::Promote { force: true, point: None }, false);
        home.await_record(group, |mirror| mirror.state() == MirrorState::SplitBrain).await?;
        if self.one_in(3) {
            start(&survivor, failback, false);
            self.sleep(0, 2000).await;
        }
        start(&home, failback, true);
        home.await_record(group, |mirror| mirror.role != MirrorRole::Primary).await?;
        self.sleep(0, 1500).await;
        cut_for(self.pick(&[0, 3, 3]) * OUTAGE_MS);
        for _ in 0..2 {
            self.sleep(OUTAGE_MS, 2 * OUTAGE_MS).await;
            start(&home, failback, true);
        }
        Some(())
    }

    async fn await_record(&self, group: &Group, is_reached: impl Fn(&Mirror) -> bool) -> Option<()> {
        let deadline = self.now() + 17_000;
        while self.now() < deadline {
            if self.cluster().mirror(group).is_some_and(&is_reached) {
                return Some(());
            }
            self.sleep(50, 200).await;
        }
        None
    }
}

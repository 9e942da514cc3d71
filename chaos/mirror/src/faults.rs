//! Crashes, pauses, broken links, full pools and wrong clocks.

use crate::cluster::name;
use crate::plant::Plant;
use crate::report::{VICTIMS, crash_scenario, step_of};
use crate::tasks::Scope;
use crate::world::{Sender, Site};
use ashlar_mds_core::state::Command;
use ashlar_types::control::{ControlRequest, OverCommit};
use ashlar_types::mirror::MirrorAction;

/// Each seed draws its own mix. A rate of N means once in N times, and 0 never. The default is a calm world.
#[derive(Clone, Copy, Debug, Default)]
pub struct Conditions {
    /// Applications, operators and faults are active.
    pub is_busy: bool,
    pub bad_message: u64,
    pub slow_pg: u64,
    pub crash_after_step: u64,
    pub link_ms: u64,
    pub idle_delay_ms: Option<u64>,
    pub has_moves: bool,
    pub has_keys: bool,
    /// Some seeds do without the following, because each relaxes a check.
    pub has_force: bool,
    pub has_rewinds: bool,
    pub has_clock_steps: bool,
}

impl Site {
    pub fn draw_conditions(&self) -> Conditions {
        let has_force = !self.one_in(3);
        Conditions {
            is_busy: true,
            bad_message: self.pick(&[0, 300, 100, 40]),
            slow_pg: self.pick(&[0, 20, 5]),
            crash_after_step: self.pick(&[0, 40, 15]),
            link_ms: self.pick(&[0, 50, 300]),
            idle_delay_ms: self.pick(&[None, Some(500), Some(2000)]),
            has_moves: self.one_in(2),
            has_keys: self.one_in(3),
            has_force,
            has_rewinds: has_force && self.one_in(2),
            has_clock_steps: self.one_in(8),
        }
    }

    /// Restarts whatever has crashed.
    pub async fn supervise(self) {
        loop {
            if !self.is_up() {
                self.boot();
            } else if !self.daemon.borrow().is_alive() {
                self.daemon.replace(self.start_daemon());
            }
            for group in &self.world.groups {
                self.report(self.check_data(group));
            }
            let is_long = self.conditions().is_busy && self.one_in(20);
            self.sleep(100, if is_long { 8000 } else { 1500 }).await;
        }
    }

    pub fn crash(&self) {
        self.log(format_args!("crashes"));
        self.scope.borrow().kill();
    }

    fn boot(&self) {
        self.log(format_args!("boots"));
        self.scope.replace(Scope::default());
        self.stored.borrow_mut().reload();
        self.started.take();
        self.elect_leader();
        self.start_osd_work();
        self.daemon.replace(self.start_daemon());
        self.spawn(self.clone().run_worker());
        if self.world.has_locks {
            self.spawn(self.clone().run_locks());
        }
        for group in &self.world.groups {
            self.spawn(self.clone().run_client(group.clone()));
        }
    }

    fn elect_leader(&self) {
        if !self.has_plant(Plant::ReusedPointId) {
            self.apply(Sender::System, Command::EraBegin { id: self.random() }).expect("never refused");
        }
    }

    pub fn maybe_crash_after(&self, action: &MirrorAction) {
        use MirrorAction as A;
        let is_rare = !matches!(action, A::Observe { .. } | A::Take { .. } | A::Begin { .. } | A::Commit { .. });
        if self.one_in(self.conditions().crash_after_step / if is_rare { 3 } else { 1 })
            && let Some(step) = step_of(action)
        {
            let victim = self.pick(&VICTIMS);
            self.count(&crash_scenario(victim, step));
            match victim {
                "daemon" => self.daemon.borrow().kill(),
                "site" => self.crash(),
                _ => self.peer().crash(),
            }
        }
    }

    /// Diverged writes tend to fill the pool of the side that resyncs.
    pub fn maybe_fill_after(&self, action: &MirrorAction) {
        if matches!(action, MirrorAction::Resync(_)) && self.conditions().is_busy && self.one_in(4) {
            self.full_until.set(self.now() + self.between(2000, 15_000));
        }
    }

    pub async fn inject_faults(self) {
        let pause = self.pick(&[4000, 10_000, 30_000]);
        loop {
            self.sleep(0, pause).await;
            let site = self.either();
            if site.is_up() {
                site.inject_fault();
            }
        }
    }

    fn inject_fault(&self) {
        let until = self.now() + self.between(200, self.pick(&[2000, 6000, 15_000]));
        match self.between(0, 12) {
            0 => self.crash(),
            1 => self.daemon.borrow().kill(),
            2 => {
                self.count("fault: cut link");
                self.both().iter().for_each(|site| site.cut_until.set(until));
            }
            3 => {
                self.count("fault: one-way link");
                self.cut_until.set(until);
            }
            kind @ 4..=6 => {
                // Another instance takes the duty, and the old one goes on for a while.
                let (old, site) = (self.daemon.replace(self.start_daemon()), self.clone());
                self.count(if kind == 4 { "fault: duplicate driver" } else { "fault: paused driver" });
                old.pause_until(if kind == 4 { 0 } else { until });
                let left = until - self.now();
                self.spawn(async move {
                    site.sleep(left, left + 2000).await;
                    old.kill();
                });
            }
            7 => self.full_until.set(until),
            8 => self.limit_pool(Some(OverCommit(1))),
            9..=10 => self.defer_merges(&self.pick(&self.pick(&self.world.groups).volumes), 2),
            _ if self.conditions().has_clock_steps => {
                self.count("fault: clock step");
                let (step, offset) = (self.between(1, self.pick(&[3000, 3_600_000])), self.clock_offset.get());
                self.clock_offset.set(if self.one_in(2) { offset + step } else { offset - step });
                self.world.clock_error.set(self.world.clock_error.get() + step);
            }
            _ => self.elect_leader(),
        }
    }

    pub fn limit_pool(&self, over_commit: Option<OverCommit>) {
        self.order(ControlRequest::PoolSet { name: name("default"), over_commit }).expect("the pool exists");
    }
}

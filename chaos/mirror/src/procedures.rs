//! The simulated callers of the real procedures. They follow `ashlar mirror` and the volume API, but are interrupted
//! and repeated at random, and act on stale records.

use crate::cluster::Group;
use crate::oracle::{Consent, Loss};
use crate::world::{Sender, Site};
use ashlar_mirror_core::procedure::{Facts, Next, Refusal, Request, RequestPolicy, Stage, Step};
use ashlar_types::control::ControlError;
use ashlar_types::mirror::{Link, Mirror, MirrorAction, MirrorChange, MirrorQuery, PointId};
use std::rc::Rc;

pub const OUTAGE_MS: u64 = 2000;

#[derive(Clone, Copy, Debug)]
pub enum Procedure {
    Command(Stage),
    Request { is_inbound: bool, is_home: bool, fences: bool },
}

/// A record and its link, as a caller has read them.
struct View(Mirror, Option<Link>);

fn consent_of_command(first: Stage) -> Consent {
    let none = Consent::default();
    match first {
        Stage::HandOver { force } => Consent { fences: force, ..none },
        Stage::Demote { force } => Consent { fences: force, steps_down: true, ..none },
        Stage::Promote { force: true, .. } => Consent { loss: Loss::Any, ..none },
        Stage::Resync(_) => Consent { follows_peer: true, ..none },
        Stage::Failback(how) => Consent { fences: how.force, follows_peer: true, ..none },
        _ => none,
    }
}

impl Site {
    pub async fn run_procedure(self, group: Rc<Group>, procedure: Procedure) {
        loop {
            self.log(format_args!("starts {procedure:?} on {}", group.name));
            let until = self.now() + self.between(0, self.pick(&[2000, 10_000, 20_000]));
            let ended = match procedure {
                Procedure::Command(first) => self.run_command(&group, first, until).await,
                Procedure::Request { is_inbound, is_home, fences } => {
                    self.run_request(&group, is_inbound, is_home, fences, until).await
                }
            };
            self.log(format_args!("{procedure:?} ends with {ended:?}"));
            self.count_if(ended.is_none(), "procedure: interrupted");
            self.count_if(ended == Some(Err(Refusal::TookOver)), "procedure: failback refused on the survivor");
            self.count_if(ended == Some(Err(Refusal::Outdated)), "procedure: old data not promoted");
            if !self.conditions().is_busy || !self.one_in(if ended.is_none() { 2 } else { 5 }) {
                return;
            }
            self.count("procedure: repeated");
        }
    }

    /// Returns `None` if the command is killed or loses the metadata service.
    async fn run_command(&self, group: &Group, first: Stage, until: u64) -> Option<Result<(), Refusal>> {
        let (mut stage, consent, mut has_sent) = (first, consent_of_command(first), false);
        while stage != Stage::Done {
            let view = self.read_view(group, until).await?;
            match stage.next(self.facts(&view)) {
                Next::Go(next) => stage = next,
                Next::Wait => {}
                Next::Send(action, next) => {
                    let is_role_change = !matches!(action, MirrorAction::Sync);
                    if self.send_step(consent, &view, action).await? {
                        (stage, has_sent) = (next, has_sent || is_role_change);
                    }
                }
                Next::Refuse(refusal) if refusal.is_provisional() && !self.one_in(4) => {}
                Next::Refuse(refusal) => {
                    if let Some(action) = stage.undo() {
                        self.send_step(consent, &view, action).await?;
                    }
                    return Some(Err(refusal));
                }
            }
        }
        match first {
            Stage::HandOver { .. } | Stage::Claim { .. } => self.count_if(has_sent, "procedure: command switched over"),
            Stage::Promote { .. } => self.count_if(has_sent, "procedure: command failed over"),
            Stage::Failback(_) => self.count_if(has_sent, "procedure: command failed back"),
            _ => {}
        }
        Some(Ok(()))
    }

    /// Returns `None` if the request is abandoned, as when a new one replaces it.
    async fn run_request(
        &self,
        group: &Group,
        is_inbound: bool,
        is_home: bool,
        fences: bool,
        until: u64,
    ) -> Option<Result<(), Refusal>> {
        let outage_ms = if self.conditions().has_force { OUTAGE_MS } else { u64::MAX };
        let policy = RequestPolicy { is_home, may_demote: true, outage_ms, claim_ms: 6000, timeout_ms: 15_000 };
        let mut view = self.read_view(group, until).await?;
        let mut request = Request::new(is_inbound, fences, self.facts(&view));
        let (mut has_claimed, mut scenario) = (false, None);
        let result = loop {
            let facts = self.facts(&view);
            match request.next(policy, facts) {
                Ok(Step::Wait) => {}
                Ok(Step::Send(action, next)) => {
                    let may_force = is_inbound && facts.is_link_down && !has_claimed;
                    let loss = if may_force { Loss::Lag { reached_at: facts.reached_at } } else { Loss::None };
                    let consent = Consent { fences, steps_down: false, follows_peer: is_home || !is_inbound, loss };
                    if self.send_step(consent, &view, action.clone()).await? {
                        request = next;
                        has_claimed |= matches!(action, MirrorAction::Claim { .. });
                        scenario = scenario.or(Some(match action {
                            MirrorAction::Promote { .. } => "procedure: request failed over",
                            MirrorAction::Demote { hand_over: false, .. } | MirrorAction::Resync(_) => {
                                "procedure: request failed back"
                            }
                            _ => "procedure: request switched over",
                        }));
                    }
                }
                ended => break ended.map(drop),
            }
            view = self.read_view(group, until).await?;
        };
        if let Some(action) = Request::withdrawal(self.facts(&view)) {
            self.send_step(Consent::default(), &view, action).await?;
        }
        if let Some(scenario) = scenario {
            self.count_if(result.is_ok(), scenario);
        }
        Some(result)
    }

    /// Returns `None` if the procedure's time is up, or its site has no mirror with usable data.
    async fn read_view(&self, group: &Group, until: u64) -> Option<View> {
        self.sleep(20, 300).await;
        self.expect(group).line?;
        let mut mirror = self.mirror(group)?;
        let link = self.list(MirrorQuery::default()).links.pop();
        if let Some(plant) = self.world.plant {
            plant.mislead(&mut mirror);
        }
        if self.one_in(15) {
            self.sleep(0, 3000).await;
        }
        (self.now() < until && self.conditions().is_busy).then_some(View(mirror, link))
    }

    fn facts<'a>(&self, View(mirror, link): &'a View) -> Facts<'a> {
        Facts::new(mirror, link.as_ref(), self.clock(), PointId(self.random()))
    }

    /// Returns false if the record has changed since the view, and `None` after any other error.
    async fn send_step(&self, consent: Consent, View(mirror, _): &View, action: MirrorAction) -> Option<bool> {
        let change = MirrorChange { expected: Some(mirror.revision), ..mirror.change(self.clock(), action) };
        match self.call(Sender::Procedure(consent), change).await {
            Ok(_) => Some(true),
            Err(ControlError::Conflict(_)) => {
                self.count("procedure: stale view");
                Some(false)
            }
            Err(_) => None,
        }
    }
}

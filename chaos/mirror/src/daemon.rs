//! The simulated shell around [`Driver`] and [`Transfer`]. It follows `services/mirror/daemon`.

use crate::disks::{BLOCK, Refusal, value_of};
use crate::plant::Plant;
use crate::source::Pages;
use crate::tasks::Scope;
use crate::world::{Sender, Site};
use ashlar_mirror_core::{Action, Driver, Listing, Outcome, Page, Transfer, Write};
use ashlar_types::control::{AttachGrant, ControlError, ControlReply};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorChange, MirrorQuery, MirrorState, Resync, Traffic};
use ashlar_types::{Revision, tagged};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::error::Error;
use std::rc::Rc;

pub type Fallible<T = ()> = Result<T, Box<dyn Error>>;

/// The page number of each finished write, or why it failed.
type Completions = Rc<RefCell<Vec<Result<u64, Option<Refusal>>>>>;

impl Site {
    pub fn start_daemon(&self) -> Scope {
        let scope = self.scope.borrow().child();
        self.world.tasks.spawn(&scope, self.clone().drive(scope.clone()));
        scope
    }

    async fn drive(self, scope: Scope) {
        let (mut driver, mut connection) = (Driver::new(self.peer().name.clone()), None);
        let mut running = BTreeMap::new();
        loop {
            let now = self.clock();
            self.sleep(1, 10).await;
            let local = self.list(driver.local_query());
            let remote =
                self.list_peer(&mut connection, driver.remote_since()).await.map_err(|error| error.to_string());
            if self.has_plant(Plant::UnaskedResync) {
                for mirror in local.mirrors.iter().filter(|mirror| mirror.state() == MirrorState::Diverged) {
                    let _ = self.send(mirror, MirrorAction::Resync(Resync::Difference)).await;
                }
            }
            for action in driver.on_round(now, local, remote, None, &mut || self.random()) {
                match action {
                    Action::Step(change) | Action::Receive(change) => {
                        let (site, work, outcome) = (self.clone(), scope.child(), Rc::new(Cell::new(None)));
                        assert!(
                            running.insert(change.id, (work.clone(), outcome.clone())).is_none(),
                            "one step at a time"
                        );
                        self.world.tasks.spawn(&work, async move { outcome.set(Some(site.perform(change).await)) });
                    }
                    Action::Cancel(id) => {
                        let (work, outcome) = &running[&id];
                        work.kill();
                        outcome.set(outcome.take().or(Some(Outcome::Superseded)));
                    }
                    Action::Record(request) => drop(self.call(Sender::System, request).await),
                }
            }
            self.sleep(20, if running.is_empty() { 700 } else { 250 }).await;
            running.retain(|id, (_, outcome)| {
                outcome.take().map(|end| driver.on_outcome(self.clock(), *id, end)).is_none()
            });
        }
    }

    /// Waits for one message to cross the link. `server` is the peer's scope when the connection was made.
    async fn cross(&self, server: &Scope) -> Fallible {
        let conditions = self.conditions();
        self.sleep(1, if self.one_in(conditions.bad_message) { 4000 } else { 20 + conditions.link_ms }).await;
        if self.cut_until.get() > self.now() || !server.is_alive() || self.one_in(conditions.bad_message) {
            return Err("the link is broken".into());
        }
        Ok(())
    }

    async fn list_peer(&self, connection: &mut Option<Scope>, since: Revision) -> Fallible<Listing> {
        let peer = self.peer();
        let server = connection.take().unwrap_or_else(|| peer.scope.borrow().clone());
        self.cross(&server).await?;
        let since = if self.world.plant.is_some() { Revision(0) } else { since };
        let mut list = peer.list(MirrorQuery { peer: Some(self.name.clone()), since, ..MirrorQuery::default() });
        if let Some(plant) = self.world.plant {
            plant.falsify(&mut list, &self.list(MirrorQuery::default()).mirrors);
        }
        let message = tagged::append(Vec::new(), &Listing { now: peer.clock(), list });
        // A reply that is on its way survives the server.
        self.cross(&Scope::default()).await?;
        *connection = Some(server);
        Ok(tagged::decode(&message).expect("a listing is readable"))
    }

    async fn send(&self, mirror: &Mirror, action: MirrorAction) -> Fallible {
        self.call(Sender::System, mirror.change(self.clock(), action)).await?;
        Ok(())
    }

    async fn perform(&self, change: MirrorChange) -> Outcome {
        let is_begin = matches!(change.action, MirrorAction::Begin { .. });
        let result = match self.call(Sender::System, change).await {
            Ok(ControlReply::Mirrors(list)) if is_begin => self.receive(&list.mirrors[0]).await,
            Ok(_) => Ok(()),
            Err(ControlError::Conflict(_)) => {
                self.count("race: superseded step");
                return Outcome::Superseded;
            }
            Err(error) => {
                if matches!(error, ControlError::Limit(_)) {
                    self.count_if(is_begin, "fault: over-commit limit");
                    self.has_hit_limit.set(true);
                }
                Err(error.into())
            }
        };
        result.map_or_else(|error| Outcome::Failed(error.to_string()), |()| Outcome::Done)
    }

    async fn receive(&self, mirror: &Mirror) -> Fallible {
        let mut transfer = Transfer::new(mirror, self.clock()).expect("`Begin` starts a transfer");
        self.count_if(transfer.expected() != Default::default(), "transfer: resumed");
        let Err(error) = self.copy(mirror, &mut transfer).await else { return Ok(()) };
        self.log(format_args!("transfer {} failed: {error}", transfer.worker()));
        if let Some(mut report) = transfer.progress(self.clock()) {
            if self.has_plant(Plant::PartialDifference) {
                report = MirrorAction::Commit { worker: transfer.worker().into(), traffic: Traffic::default() };
            }
            let _ = self.send(mirror, report).await;
        }
        Err(error)
    }

    async fn copy(&self, mirror: &Mirror, transfer: &mut Transfer) -> Fallible {
        let server = self.peer().scope.borrow().clone();
        let mut pages = Pages::new(self.peer(), transfer.difference(), transfer.expected());
        let (completions, mut open) = (Completions::default(), None);
        loop {
            for completion in completions.take() {
                if completion == Err(Some(Refusal::Full)) {
                    self.send(mirror, transfer.discard(self.clock())).await?;
                }
                transfer.on_written(completion.map_err(|refusal| format!("a write failed: {refusal:?}"))?);
            }
            if let Some(report) = transfer.next_report(self.clock()) {
                let is_last = matches!(report, MirrorAction::Commit { .. });
                self.send(mirror, report).await?;
                if is_last {
                    return Ok(());
                }
            }
            if !transfer.wants_page() {
                self.sleep(5, 60).await;
                continue;
            }
            self.cross(&server).await?;
            let mut message = pages.next(&server).await?.encode(transfer.difference(), Vec::new());
            if self.one_in(self.conditions().bad_message / 2) {
                self.count("fault: corrupt page");
                let at = self.between(0, message.len() as u64 - 1) as usize;
                message[at] ^= 1 << self.between(0, 7);
            }
            let link_bytes = message.len() as u64;
            for write in transfer.on_page(&Page::decode(transfer.difference(), &message.into())?, link_bytes)? {
                let grant: AttachGrant = match open.take().filter(|(member, _)| *member == write.member) {
                    Some((_, grant)) => grant,
                    None => self.open(&mirror.members[write.member].name, transfer.worker()).await?,
                };
                open = Some((write.member, grant.clone()));
                let mut completions = completions.clone();
                if self.has_plant(Plant::CursorAhead) {
                    std::mem::take(&mut completions).borrow_mut().push(Ok(write.page));
                }
                let site = self.clone();
                self.spawn(async move {
                    let result = site.write_run(grant, write).await;
                    completions.borrow_mut().push(result);
                });
            }
        }
    }

    async fn write_run(&self, mut grant: AttachGrant, write: Write) -> Result<u64, Option<Refusal>> {
        let values = match &write.data {
            Some(data) => data.chunks(BLOCK as usize).map(value_of).collect(),
            None => vec![0; (write.len / BLOCK) as usize],
        };
        for (block, value) in (write.offset / BLOCK..).zip(values) {
            self.write(&mut grant, move |site, grant| site.stage(grant, block, value)).await?;
        }
        Ok(write.page)
    }

    fn stage(&self, grant: &AttachGrant, block: u64, value: u64) -> Result<(), Refusal> {
        let (admitted, mut grant) = (self.cluster().disks.admit(grant, block), grant.clone());
        self.count_if(admitted == Err(Refusal::Fenced), "race: fenced worker");
        if admitted == Err(Refusal::Fenced) && self.has_plant(Plant::UnfencedWorker) {
            grant.layers = self.cluster().volume(&grant.name.volume).ok_or(Refusal::Fenced)?.layers;
        } else {
            admitted?;
        }
        if value != 0 && self.full_until.get() > self.now() {
            self.count("fault: full destination");
            return Err(Refusal::Full);
        }
        self.log(format_args!("stage {} block {block} = {value} in {}", grant.name, grant.layers[0]));
        self.stored.borrow_mut().disks.put(&grant, block, value);
        Ok(())
    }
}

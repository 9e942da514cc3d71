//! Jobs and their worker: volumes are flattened, migrated and encrypted at either site, whatever its role.

use crate::cluster::{POOLS, name};
use crate::disks::BLOCK;
use crate::world::{Sender, Site};
use ashlar_mds_core::state::Command;
use ashlar_types::control::{AttachGrant, ControlError, ControlReply, ControlRequest as R};
use ashlar_types::encryption::{EncryptionRequest, KeyStore, MasterKey, MasterKeyState, WrappedKey};
use ashlar_types::job::{JobInfo, JobKind};
use ashlar_types::mirror::{Mirror, MirrorRole};
use ashlar_types::{BootId, JobId, Name, SessionId};

impl Site {
    pub fn flatten(&self, volume: &Name) {
        self.count_if(self.order(R::VolumeFlatten { name: volume.clone(), rate: None }).is_ok(), "operator: flatten");
    }

    /// Moves a member to the other pool, as a migration or a tiering schedule does, or gives it a new key, or cancels a job.
    pub fn move_member(&self, mirror: &Mirror) {
        let conditions = self.conditions();
        let Some(volume) = self.cluster().volume(&self.pick(&mirror.members).name) else { return };
        let job = self.cluster().jobs().into_iter().find(|job| job.volume_name == volume.name);
        if let Some(job) = job.filter(|_| self.one_in(2)) {
            return self.count_if(self.order(R::JobCancel { job: job.id }).is_ok(), "move: cancelled");
        }
        let is_new_key = conditions.has_keys && (!conditions.has_moves || self.one_in(2));
        let stays = is_new_key && (!conditions.has_moves || self.one_in(2));
        let pool = name(POOLS[usize::from((volume.pool_name.as_str() == POOLS[0]) != stays)]);
        let request = R::VolumeMigrate { name: volume.name, pool, provision: None, rate: None };
        if self.order(request.encrypted_if(is_new_key)).is_ok() {
            self.count(match (is_new_key, mirror.role == MirrorRole::Primary) {
                (true, true) => "move: a primary gets a key",
                (true, false) => "move: a replica gets a key",
                (false, true) => "move: a primary migrates",
                (false, false) => "move: a replica migrates",
            });
        }
    }

    pub fn add_master_key(&self) {
        let (store, name, state) = (KeyStore::File, "key".to_owned(), MasterKeyState::Live);
        let key = MasterKey { version: 1, store, name, probe: Vec::new(), created_at: 0, is_backed_up: false, state };
        self.order(EncryptionRequest::MasterKeyAdd(key)).expect("the first master key");
    }

    /// Also creates keys, as the leader does. The blocks of this model stay plain.
    pub async fn run_worker(self) {
        let pause = self.pick(&[100, 500, 2000]);
        loop {
            self.sleep(10, if self.conditions().is_busy { pause } else { 100 }).await;
            let key = |volume| (volume, None, WrappedKey { version: 1, bytes: vec![1] });
            let keys: Vec<_> = self.cluster().state.keys_to_create().map(key).collect();
            if !keys.is_empty() {
                self.tell(EncryptionRequest::KeysStore { keys, at: 0 }.into());
            }
            let jobs = self.cluster().jobs();
            jobs.iter().filter(|job| !self.waits_for_source(&job.volume_name)).for_each(|job| self.work_on(job));
        }
    }

    /// Copies some blocks of the job's present layer, or the rest of them.
    fn work_on(&self, info: &JobInfo) {
        let grant = |(job, session): &(JobId, SessionId)| {
            let answer = self.cluster().query(&R::JobGrant { job: *job, session: *session });
            (*job == info.id && !matches!(answer, Err(ControlError::NotFound { .. }))).then_some((*session, answer))
        };
        let granted = self.workers.borrow().iter().rev().find_map(grant);
        let (session, to, from) = match granted {
            Some((session, Ok(ControlReply::LayerCopy(copy)))) => (session, copy.work.grant, copy.source),
            Some((session, Ok(ControlReply::JobWork(work)))) => (session, work.grant.clone(), work.grant),
            Some(_) => return,
            None => {
                let take = Command::JobTake { job: info.id, replaces: None, gateway: "jobs".into(), boot: BootId(1) };
                if let Ok(ControlReply::JobTaken(Some(worker))) = self.apply(Sender::System, take) {
                    self.workers.borrow_mut().push(worker);
                }
                return;
            }
        };
        let finishes = !self.one_in(3);
        self.fill(&to, &from, finishes);
        if finishes {
            self.count_if(matches!(info.kind, JobKind::Migrate(_)), "move: layer copied");
            self.count_if(self.is_importing(&info.volume_name), "import: layer copied");
            let _ = self.apply(Sender::System, Command::Request(R::JobDone { job: info.id, session }));
        }
    }

    fn fill(&self, to: &AttachGrant, from: &AttachGrant, is_whole: bool) {
        let mut cluster = self.stored.borrow_mut();
        let stack = cluster.with_parents(from.layers.clone(), from.base).expect("a clone has its parent");
        let present = cluster.disks.read(to.pool, &to.layers).unwrap_or_default();
        for (block, (_, value)) in cluster.disks.read(from.pool, &stack).unwrap_or_default() {
            if block < to.size / BLOCK && !present.contains_key(&block) && (is_whole || self.one_in(2)) {
                cluster.disks.put(to, block, value);
            }
        }
    }
}

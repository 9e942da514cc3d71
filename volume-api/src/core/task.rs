//! What takes longer than one change: waiting for a snapshot's barrier, copying, backing up. A document in a transitional status always
//! has a task, and a task always has a worker: the API instance that began it, or, when that has given no sign for a while, another one.
//! K1: only the worker that the record names changes anything in a task's name; so one that was replaced while it slept does no harm.
//! K2: each step may be done twice: a new worker begins with the first that isn't done.
//! K3: a transitional status has a deadline. Its time is counted in signs of life: by nobody's date, and not while the cluster or all instances are down.

use super::compute::Notice;
use super::image::Asker;
use super::state::Document;
use super::{Fault, State, Time, volume};
use ashlar_types::Name;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use uuid::Uuid;

/// How instances learn of each other's death. All of a cluster have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// A worker gives a sign of life this often,
    pub sign_every: Duration,
    /// and is replaced when others have seen none for so long, each by its own clock.
    pub silence_max: Duration,
    /// How often an instance looks for tasks that others have left.
    pub look_every: Duration,
    /// K3: for a task that copies nothing.
    pub patience: Duration,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace {
            sign_every: Duration::from_secs(10),
            silence_max: Duration::from_secs(30),
            look_every: Duration::from_secs(2),
            patience: Duration::from_secs(3600),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    id: String,
    pub work: Work,
    pub worker: Uuid,
    /// Rises with each sign of life and each new worker.
    pub signs: u64,
    pub began_at: Time,
    /// K3: its documents say that it has failed, and it only clears away.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_overdue: bool,
}

/// What is to be done, and for which documents. Variants are added by the files that know what they mean.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// The cluster is making the volume's reservation.
    VolumeSettle {
        volume: String,
        /// Which asked for it.
        #[serde(default)]
        request: String,
    },
    /// A clone has yet to become as large as was asked, or to have its space reserved.
    VolumeFit {
        volume: String,
    },
    /// Another volume is copied, by way of a snapshot that nobody else knows.
    VolumeCopy {
        volume: String,
        source: String,
    },
    /// It is deleted when it is no longer being copied or mirrored, and its hosts are fenced.
    VolumeRemove {
        volume: String,
        cascade: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        permanent: bool,
    },
    /// Its new type wants its space reserved.
    VolumeRetype {
        volume: String,
        old_type: Option<String>,
    },
    /// The cluster moves it to another pool.
    VolumeMove {
        volume: String,
        to: volume::Destination,
    },
    /// The cluster's volume `name` gets what it still reads from others, and then zeroes where nobody has written, if its type says so.
    VolumeFill {
        volume: String,
        name: Name,
    },
    /// The cluster doesn't extend it now. It may as soon as a snapshot is done.
    VolumeExtend {
        volume: String,
        size: u64,
    },
    /// An image is written to it. If it isn't new, it loses what it has.
    ImageDownload {
        volume: String,
        image: String,
        asker: Asker,
        is_new: bool,
    },
    /// A new volume, which the cluster does not have yet, is cloned from an image volume or the image cache.
    ImageClone {
        volume: String,
        image: String,
        asker: Asker,
    },
    /// An image that has no data yet gets those of the volume, by way of a snapshot that nobody else knows.
    ImageUpload {
        volume: String,
        image: String,
        asker: Asker,
    },
    /// The compute service learns what has become of a volume.
    ComputeTell {
        notice: Notice,
    },
    /// The snapshot's barrier is under way.
    SnapshotSettle {
        snapshot: String,
    },
    /// The volumes of a group are cloned from its source, as a request asked.
    GroupFill {
        group: String,
        request: String,
    },
    /// The volumes of a group are deleted, and then the group.
    GroupDelete {
        group: String,
    },
    /// The barrier of its snapshots is under way.
    GroupSnapshotSettle {
        group_snapshot: String,
    },
    /// `volume_was`: the status that the volume gets back. `BackingUp` means that the task holds a snapshot and not the volume.
    BackupCreate {
        backup: String,
        volume_was: volume::Status,
    },
    BackupRestore {
        backup: String,
        volume: String,
        /// The volume was created for this restore.
        #[serde(default)]
        is_new: bool,
    },
    BackupDelete {
        backup: String,
    },
    /// These volumes, and all of these types, get in the cluster what the QoS specs of their types say.
    QosApply {
        types: Vec<String>,
        volumes: Vec<String>,
    },
}

impl Task {
    pub fn new(id: Uuid, work: Work, worker: Uuid, now: Time) -> Task {
        Task { id: id.to_string(), work, worker, signs: 0, began_at: now, is_overdue: false }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Alive, or taken over.
    pub fn signed(&self, worker: Uuid) -> Task {
        Task { worker, signs: self.signs + 1, ..self.clone() }
    }

    pub fn overdue(&self) -> Task {
        Task { is_overdue: true, ..self.signed(self.worker) }
    }

    /// The task as its worker may change it (K1).
    pub fn held<'a>(state: &'a State, id: &str, worker: Uuid) -> Result<&'a Task, Fault> {
        match state.get::<Task>(id) {
            Some(task) if task.worker == worker => Ok(task),
            _ => Err(Fault::conflict(format!("task {id} belongs to another worker"))),
        }
    }
}

impl Document for Task {
    const KIND: &'static str = "task";
    const NAME: &'static str = "Task";
    fn id(&self) -> &str {
        &self.id
    }
}

//! `up --foreground`: stays, restarts what dies, and stops everything at Ctrl-C or SIGTERM. What `osd kill` has killed stays
//! down until `osd start` or `up`. It holds `run/up.pid`, so that `down` stops it first.
//! F1: from the first daemon on that it starts, a signal stops them all.
//! F2: nothing that it finds in the folder ends it.
//! F3: the wait for one daemon does not delay the restart of another, which the first may need.

use super::{Outcome, Services};
use crate::cluster_file::ClusterFile;
use crate::down;
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::process;
use crate::progress::note;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::signal::unix::{Signal, SignalKind, signal};

const POLL: Duration = Duration::from_millis(500);
/// A daemon that dies again soon is restarted after twice the time, up to this.
const PAUSE_MAX: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const STOP_PATIENCE: Duration = Duration::from_secs(down::STOP_SECONDS);

/// The signals that end it; caught from when this is made.
#[derive(Debug)]
pub struct EndSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl EndSignals {
    pub fn catch() -> Result<EndSignals, DeployError> {
        let wrap = |source| DeployError::System { what: "cannot install signal handlers", source };
        Ok(EndSignals {
            interrupt: signal(SignalKind::interrupt()).map_err(wrap)?,
            terminate: signal(SignalKind::terminate()).map_err(wrap)?,
        })
    }

    /// Never, where none are caught.
    pub async fn recv_if(caught: &mut Option<EndSignals>) {
        match caught {
            Some(signals) => signals.recv().await,
            None => std::future::pending().await,
        }
    }

    async fn recv(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

struct Restart {
    pause: Duration,
    not_before: Instant,
}

/// What it remembers from one look at the folder to the next.
#[derive(Default)]
struct Memory {
    restarts: BTreeMap<Service, Restart>,
    /// What was unreadable at the last look and has been told.
    told: BTreeSet<String>,
}

impl Memory {
    fn may_restart(&self, layout: &Layout, service: Service) -> bool {
        let has_paused = self.restarts.get(&service).is_none_or(|restart| restart.not_before <= Instant::now());
        has_paused && !layout.stopped_file(service).exists()
    }

    fn count_restart(&mut self, service: Service) {
        let now = Instant::now();
        let restart = self.restarts.entry(service).or_insert(Restart { pause: PAUSE_MIN, not_before: now });
        if now > restart.not_before + PAUSE_MAX {
            restart.pause = PAUSE_MIN;
        }
        restart.not_before = now + restart.pause;
        restart.pause = (restart.pause * 2).min(PAUSE_MAX);
    }
}

pub async fn run(mut services: Services<'_>, mut end: EndSignals) -> Result<Outcome, DeployError> {
    let mut memory = Memory::default();
    loop {
        tokio::select! {
            () = end.recv() => break,
            () = tokio::time::sleep(POLL) => {}
        }
        // A start may take long; its end is not waited for.
        tokio::select! {
            () = end.recv() => break,
            () = watch(&mut services, &mut memory) => {}
        }
    }
    let layout = services.layout;
    let _lock = process::lock_folder(&layout.lock_file(), layout.root(), STOP_PATIENCE)?;
    stop(&mut services)
}

/// Stops every daemon of the folder. The caller holds its lock.
pub fn stop(services: &mut Services<'_>) -> Result<Outcome, DeployError> {
    note("stopping the cluster; its data is kept");
    let killed = down::stop_all(services.layout, &services.cluster, STOP_PATIENCE)?;
    // One that was started a moment ago doesn't hold its pid file yet, and serves nobody.
    for (service, child) in &mut services.children {
        let ended = child.kill().and_then(|()| child.wait());
        ended.map_err(|source| DeployError::Stop { service: *service, source })?;
    }
    Ok(Outcome::Stopped { killed })
}

async fn watch(services: &mut Services<'_>, memory: &mut Memory) {
    let mut unreadable = BTreeSet::new();
    // Another `up` may have added OSDs and gateways.
    match ClusterFile::load(services.layout) {
        Ok(Some(cluster)) => services.cluster = cluster,
        Ok(None) => {}
        Err(failure) => drop(unreadable.insert(failure.one_line())),
    }
    let mut down = Vec::new();
    for service in services.cluster.services() {
        // Reaps it, should it be a child of ours that has ended.
        if let Some(child) = services.children.get_mut(&service)
            && let Ok(Some(status)) = child.try_wait()
        {
            services.children.remove(&service);
            note(&format!("{service} exited ({status})"));
        }
        match process::running(&services.layout.pid_file(service)) {
            // A child that has just been started does not hold its pid file yet.
            Ok(None) if !services.children.contains_key(&service) => down.push(service),
            Ok(_) => {}
            Err(failure) => drop(unreadable.insert(failure.one_line())),
        }
    }
    unreadable.difference(&memory.told).for_each(|line| note(&format!("ashlar: {line}")));
    memory.told = unreadable;
    down.retain(|service| memory.may_restart(services.layout, *service));
    // The metadata nodes go first, because starting an OSD takes a request to them.
    let is_node = |service: &Service| matches!(service, Service::Mds(_));
    if down.iter().any(is_node) {
        down.retain(is_node);
    }
    if !down.is_empty() {
        start_again(services, memory, down).await;
    }
}

async fn start_again(services: &mut Services<'_>, memory: &mut Memory, mut down: Vec<Service>) {
    let layout = services.layout;
    for service in &down {
        memory.count_restart(*service);
        note(&format!("{service} is down, starting it"));
    }
    // Someone else's `osd start` or `down` is at work: look again later.
    let Ok(_lock) = process::lock_folder(&layout.lock_file(), layout.root(), Duration::ZERO) else { return };
    // An `up` that has ended since the look may have taken some away.
    if let Ok(Some(cluster)) = ClusterFile::load(layout) {
        services.cluster = cluster;
    }
    let mut others = services.cluster.services();
    down.retain(|service| others.contains(service));
    others.retain(|service| !down.contains(service));
    let failures = tokio::select! {
        failures = services.bring_up(&down) => failures.unwrap_or_else(|failure| vec![failure]),
        () = until_one_is_down(layout, memory, &others) => return,
    };
    failures.iter().for_each(|failure| note(&format!("ashlar: {}", failure.one_line())));
}

/// Returns when one of these daemons needs a restart (F3).
async fn until_one_is_down(layout: &Layout, memory: &Memory, services: &[Service]) {
    let is_down = |service: Service| matches!(process::running(&layout.pid_file(service)), Ok(None));
    loop {
        tokio::time::sleep(POLL).await;
        if services.iter().any(|service| is_down(*service) && memory.may_restart(layout, *service)) {
            return;
        }
    }
}

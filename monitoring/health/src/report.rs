//! The result of the health checks. Its field names are the JSON keys of `ashlar health` and of the API.

use crate::Code;
use crate::sites::SiteReport;
use ashlar_types::{OsdId, PoolId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Ok,
    /// The cluster works, but needs attention.
    Warning,
    /// Requests fail or wait, data is damaged, or the next failure can lose data.
    Error,
}

impl Severity {
    pub fn word(self) -> &'static str {
        match self {
            Severity::Ok => "ok",
            Severity::Warning => "warning",
            Severity::Error => "error",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
#[schema(as = Health)]
pub struct Report {
    /// Whether `problems` is empty.
    pub healthy: bool,
    /// The highest severity in `problems`.
    pub severity: Severity,
    /// One entry for each cause, worst first.
    pub problems: Vec<Problem>,
    pub muted: Vec<Problem>,
    pub pools: Vec<PoolHealth>,
    /// Absent without a stretched pool or a witness.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sites: Option<SiteReport>,
}

impl Report {
    pub(crate) fn new(all: Vec<Problem>, pools: Vec<PoolHealth>) -> Report {
        let (muted, problems): (Vec<_>, Vec<_>) = all.into_iter().partition(|problem| problem.mute.is_some());
        let severity = problems.iter().map(|problem| problem.severity).max().unwrap_or(Severity::Ok);
        Report { healthy: problems.is_empty(), severity, problems, muted, pools, sites: None }
    }
}

/// A cause, with everything that follows from it.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct Problem {
    #[schema(value_type = String)]
    pub code: Code,
    /// At least that of the worst symptom.
    pub severity: Severity,
    /// The name of the host, daemon, pool, job, peer or schedule; empty if the problem concerns the whole cluster.
    pub subject: String,
    pub what: String,
    pub means: String,
    pub what_to_do: String,
    /// The next command, if one can be given without placeholders. It never destroys data.
    pub command: Option<String>,
    #[schema(value_type = Vec<u32>)]
    pub osds: Vec<OsdId>,
    pub hosts: Vec<String>,
    /// The affected pools.
    pub pools: Vec<PoolHealth>,
    pub symptoms: Vec<Symptom>,
    pub mute: Option<Muted>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct Symptom {
    #[schema(value_type = String)]
    pub code: Code,
    pub severity: Severity,
    pub subject: String,
    pub what: String,
    pub means: String,
    pub what_to_do: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = Mute)]
pub struct Muted {
    /// Seconds since 1970.
    pub until: u64,
    pub reason: String,
}

/// The state of a pool's worst placement group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PoolState {
    Ok,
    Degraded,
    ReadOnly,
    Unavailable,
}

impl PoolState {
    pub fn word(self) -> &'static str {
        match self {
            PoolState::Ok => "ok",
            PoolState::Degraded => "degraded",
            PoolState::ReadOnly => "read-only",
            PoolState::Unavailable => "unavailable",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct PoolHealth {
    #[schema(value_type = u32)]
    pub id: PoolId,
    pub name: String,
    /// Such as "3 copies" or "4+2 shards".
    pub redundancy: String,
    pub state: PoolState,
    /// How many more OSDs can fail, in the worst case, without loss of data.
    pub failures_to_spare: u32,
    /// How many more OSDs can fail, in the worst case, without blocking writes.
    pub failures_to_spare_for_writes: u32,
    /// `None` if the metadata leader has not counted them.
    pub volumes: Option<u64>,
    /// The first few.
    pub volume_names: Vec<String>,
    /// Raw bytes; `None` until there is enough history.
    pub growth_per_day: Option<u64>,
    /// `None` without growth.
    pub full_in_days: Option<f64>,
}

impl Problem {
    /// Starts a warning.
    pub(crate) fn new(code: Code, subject: impl ToString, what: impl Into<String>) -> Problem {
        Problem {
            code,
            severity: Severity::Warning,
            subject: subject.to_string(),
            what: what.into(),
            means: String::new(),
            what_to_do: String::new(),
            command: None,
            osds: Vec::new(),
            hosts: Vec::new(),
            pools: Vec::new(),
            symptoms: Vec::new(),
            mute: None,
        }
    }

    pub(crate) fn error(self) -> Problem {
        Problem { severity: Severity::Error, ..self }
    }

    pub(crate) fn error_if(self, is_error: bool) -> Problem {
        if is_error { self.error() } else { self }
    }

    pub(crate) fn means(self, means: impl Into<String>) -> Problem {
        Problem { means: means.into(), ..self }
    }

    pub(crate) fn advice(self, advice: impl Into<String>) -> Problem {
        Problem { what_to_do: advice.into(), ..self }
    }

    pub(crate) fn command(self, command: impl Into<String>) -> Problem {
        Problem { command: Some(command.into()), ..self }
    }

    pub(crate) fn on_osds(mut self, osds: impl IntoIterator<Item = OsdId>) -> Problem {
        self.osds.extend(osds);
        self.osds.sort_unstable();
        self.osds.dedup();
        self
    }

    pub(crate) fn on_host(mut self, host: &str) -> Problem {
        if !host.is_empty() && !self.hosts.iter().any(|known| known == host) {
            self.hosts.push(host.to_owned());
        }
        self
    }

    pub(crate) fn affects(self, pools: Vec<PoolHealth>) -> Problem {
        Problem { pools, ..self }
    }

    /// Records `effect` and its own symptoms as symptoms of this problem.
    pub(crate) fn absorb(&mut self, effect: Problem) {
        let Problem { code, severity, subject, what, means, what_to_do, pools, symptoms, .. } = effect;
        self.severity = self.severity.max(severity);
        self.symptoms.push(Symptom { code, severity, subject, what, means, what_to_do });
        self.symptoms.extend(symptoms);
        self.pools.extend(pools);
        self.pools.sort_by_key(|pool| pool.id);
        self.pools.dedup_by_key(|pool| pool.id);
    }
}

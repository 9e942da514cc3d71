//! Describes one missing daemon: how it is missing, what follows from that, and what helps.

use super::remedies::{self, start_command};
use super::{Context, lockouts, rebuild, sites};
use crate::roster::{Condition, Daemon, lockout};
use crate::text::{count, is_proxmox_disk, name_some, quote};
use crate::{Code, PoolState, Problem, placement};
use ashlar_types::layout::Out;
use ashlar_types::monitoring::{DaemonId, DaemonKind, Startup};
use ashlar_types::{OsdId, format_bytes, rounded_duration};

pub(super) fn title(id: &DaemonId) -> String {
    match id.kind {
        DaemonKind::Osd | DaemonKind::Mds => id.to_string(),
        DaemonKind::Gateway => format!("gateway {}", id.name),
        DaemonKind::Api => format!("API instance {}", id.name),
    }
}

pub(super) fn host_title(host: &str) -> String {
    if host.is_empty() { "its host".to_owned() } else { format!("host {host}") }
}

/// Like [`outage`], for a daemon whose host is not the cause.
pub(super) fn own_outage(cx: &Context, daemon: &Daemon) -> Problem {
    let mut problem = outage(cx, daemon);
    // Without any instance, API requests fail, and schedules and mirrors stand still.
    if daemon.id.kind == DaemonKind::Api && !cx.snapshot.has_api() {
        problem = problem.error();
    }
    let may_be_lost = matches!(daemon.condition, Condition::NotListening | Condition::Unreachable | Condition::Silent);
    let awaits_rebuild = |osd: &OsdId| cx.copies_on(*osd) > 0 && placement::place(cx.view, *osd).out.is_none();
    let may_have_left = may_be_lost || daemon.condition == Condition::Stopped;
    if let Some(cache) = daemon.id.osd().filter(|_| may_have_left).and_then(|osd| cx.cache_of(osd)) {
        problem.what_to_do += &format!(
            "; it also fails with its cache drive {cache}, so look for both devices in `dmesg` before you replace one"
        );
    }
    if daemon.id.osd().is_some() && may_have_left && remedies::has_joined(cx.snapshot, daemon.host) {
        problem.what_to_do +=
            "; after a reinstallation or a move of its disk, run `ashlar osd adopt` where the disk is";
    }
    if let Some(osd) = daemon.id.osd().filter(|osd| may_be_lost && awaits_rebuild(osd)) {
        problem.what_to_do += &format!("; {}", rebuild::if_lost(cx, &[osd]));
    }
    problem
}

pub(super) fn outage(cx: &Context, daemon: &Daemon) -> Problem {
    let (id, problem) = (&daemon.id, diagnosis(cx, daemon));
    let or_else = |alternative: String| problem.clone().advice(format!("{}; {alternative}", problem.what_to_do));
    let retired = || or_else(format!("if it is no longer needed, run `ashlar health forget {}`", quote(id)));
    match (id.osd(), id.kind) {
        (Some(osd), _) => of_osd(cx, osd, problem),
        (_, DaemonKind::Mds) => {
            or_else(format!("if it is permanently lost, add another node, then run `ashlar mds remove {}`", id.name))
                .means(without_node(cx, daemon))
        }
        (_, DaemonKind::Gateway) if daemon.attachments > 0 => {
            let effect = match daemon.condition {
                Condition::CutOff => "stalls if the gateway cannot reach the OSDs either, or once an OSD fails",
                _ => "is blocked, unless the clients have a path through another gateway",
            };
            or_else(move_volumes(cx, &id.name))
                .error()
                .means(format!("I/O of {} {effect}", count(daemon.attachments, "attached volume")))
        }
        (_, DaemonKind::Gateway) => retired().means("no volume can be attached through it"),
        _ => retired().means("its volume API and dashboard are unavailable; attached volumes do not depend on it"),
    }
}

fn move_volumes(cx: &Context, gateway: &str) -> String {
    if sites::taken_over_by(cx).is_some() {
        return "do not move its volumes, because the other site has taken over".to_owned();
    }
    // Every PG of the pool takes part in a fence.
    let blocked = Vec::from_iter(cx.pools.iter().filter(|it| it.state == PoolState::Unavailable).map(|it| &it.name));
    if blocked.is_empty() {
        return attach_elsewhere(cx, gateway);
    }
    let wait = format!("the volumes of {} cannot move while their data is unavailable", name_some(blocked.iter()));
    match blocked.len() == cx.pools.len() {
        true => wait,
        false => format!("{wait}; in other pools, {}", attach_elsewhere(cx, gateway)),
    }
}

fn attach_elsewhere(cx: &Context, gateway: &str) -> String {
    let others = cx.snapshot.gateways.iter().filter(|other| other.up && other.name != gateway);
    let Some(other) = others.min_by_key(|other| other.attachments) else {
        return "no other gateway is up to take over its volumes".to_owned();
    };
    let options = format!("--gateway {} --force", quote(&other.name));
    match cx.snapshot.stranded.get(gateway) {
        Some(disk) if is_proxmox_disk(disk.volume.as_str()) => remedies::MOVE_IN_PROXMOX.to_owned(),
        Some(disk) => remedies::unless_proxmox(
            cx,
            format!(
                "to move a volume that `ashlar client list` shows there, attach it again with its own options, as in \
             `ashlar volume attach {disk} {options}`"
            ),
        ),
        None => remedies::unless_proxmox(
            cx,
            format!("to move a volume that `ashlar client list` shows there, attach it again with `{options}`"),
        ),
    }
}

/// Says only what was observed. No probe can show that a process does not exist.
fn diagnosis(cx: &Context, daemon: &Daemon) -> Problem {
    let Daemon { id, address, .. } = daemon;
    let host = host_title(daemon.host);
    if let Some(startup) = id.osd().and_then(|osd| cx.snapshot.monitor.starting.get(&osd)) {
        return starting(id, &host, startup).command("ashlar osd list").on_host(daemon.host);
    }
    let (start, read_log) = (start_command(cx.snapshot, id), remedies::read_log(cx.snapshot, id));
    if cx.snapshot.monitor.daemons.iter().any(|status| status.id == *id && status.info.has_failed_start()) {
        let what = format!("{} is down: it failed to start on {host}", title(id));
        let advice = format!("{read_log}, correct what it names, and run `{start}` on {host}");
        let advice = format!("{advice}; if you change its port or name, run `ashlar health forget {id}` too");
        let problem = Problem::new(code(id.kind, daemon.condition), id, what).error();
        return problem.advice(advice).command(start).on_host(daemon.host);
    }
    let if_running = "if it runs, it waits for something that `ashlar doctor` checks there: its disk, the clock, its \
                      certificate or the network";
    let (state, advice) = match daemon.condition {
        Condition::Stopped => (
            format!("is down: it shut down on {host}, and has not registered since"),
            format!(
                "find out who stopped it, since work on it may be in progress, or else {read_log}; afterwards, run \
                 `{start}` on {host}; {if_running}"
            ),
        ),
        Condition::NotListening => (
            format!("is down: nothing listens at {address} on {host}"),
            format!("{read_log}; if it has ended, run `{start}` on {host}; {if_running}"),
        ),
        Condition::LockedOut => (
            format!("is locked out: whether or not it runs on {host}, its certificate has expired"),
            "renew the certificate".to_owned(),
        ),
        Condition::Hung => (
            format!("is hung: its process on {host} holds {address}, but does not respond"),
            "check whether the process is suspended (state T in `ps`), waits for a disk (state D; see `dmesg`) or is \
             still loading; resume it with `kill -CONT`, or kill it so that it can be restarted; if it runs normally, \
             look for a firewall on that port"
                .to_owned(),
        ),
        Condition::CutOff => match lockout(&cx.snapshot.monitor, id, daemon.host) {
            Some(lockout) => lockouts::describe(lockout, daemon.host),
            None => (
                format!("is cut off: it runs on {host}, but the metadata leader does not hear it"),
                remedies::reconnect(&host),
            ),
        },
        _ => (
            format!("is down, hung or cut off: it is silent, and this machine cannot reach it on {host}"),
            format!("check on {host} whether it runs; if so, check its state and the network, and otherwise its log"),
        ),
    };
    let problem = Problem::new(code(id.kind, daemon.condition), id, format!("{} {state}", title(id)));
    let command = if daemon.condition == Condition::NotListening { start } else { "ashlar events".into() };
    problem.advice(advice).command(command).on_host(daemon.host)
}

fn starting(id: &DaemonId, host: &str, startup: &Startup) -> Problem {
    if startup.keeps_failing() {
        let what =
            format!("{id} is down: its process on {host} has ended {} times while starting", startup.failed_starts);
        return Problem::new(Code::OsdDown, id, what).advice("check its log to see why it ends");
    }
    if startup.is_stuck() {
        let what = format!(
            "{id} is hung: its mount on {host} has made no progress for {}",
            rounded_duration(startup.idle_seconds)
        );
        return Problem::new(Code::OsdHung, id, what).advice("check its disk in `dmesg`, then restart it");
    }
    let (bytes, time) = (format_bytes(startup.io_bytes), rounded_duration(startup.seconds));
    Problem::new(
        Code::OsdStarting,
        id,
        format!("{id} is starting on {host}: its mount has done {bytes} of I/O in {time}"),
    )
    .advice("wait; it is not marked out while its mount makes progress")
}

fn code(kind: DaemonKind, condition: Condition) -> Code {
    match (kind, condition) {
        (DaemonKind::Osd, Condition::Stopped) => Code::OsdStopped,
        (DaemonKind::Osd, Condition::Hung) => Code::OsdHung,
        (DaemonKind::Osd, Condition::CutOff | Condition::LockedOut) => Code::OsdCutOff,
        (DaemonKind::Osd, _) => Code::OsdDown,
        (DaemonKind::Mds, Condition::Hung) => Code::MdsHung,
        (DaemonKind::Mds, Condition::CutOff | Condition::LockedOut) => Code::MdsCutOff,
        (DaemonKind::Mds, _) => Code::MdsDown,
        (DaemonKind::Gateway, Condition::Hung) => Code::GatewayHung,
        (DaemonKind::Gateway, Condition::CutOff | Condition::LockedOut) => Code::GatewayCutOff,
        (DaemonKind::Gateway, _) => Code::GatewayDown,
        (DaemonKind::Api, _) => Code::ApiDown,
    }
}

fn missing_copies(cx: &Context, osd: OsdId) -> String {
    match cx.copies_on(osd) {
        0 => "it holds no data".to_owned(),
        pgs => format!("a copy is missing in {}", count(pgs.into(), "placement group")),
    }
}

fn of_osd(cx: &Context, osd: OsdId, problem: Problem) -> Problem {
    let remove = format!("ashlar osd remove {}", osd.0);
    let mut problem = problem.on_osds([osd]).affects(cx.pools_on(&[osd])).means(missing_copies(cx, osd));
    match placement::place(cx.view, osd).out {
        Some(Out::Silent) => {
            let (data, first) = match rebuild::obstacle(cx, &[osd]) {
                None => ("its data is rebuilt on other OSDs".to_owned(), String::new()),
                Some(obstacle) => (
                    format!("its data cannot be rebuilt, because {}", obstacle.reason()),
                    format!("{}, and ", remedies::add_osds(cx.snapshot, 1)),
                ),
            };
            problem.what_to_do += &format!("; if its disk is lost, {first}run `{remove}` once it holds no copies");
            problem.means(format!(
                "{osd} was marked out because it was down for too long; {data}; it receives data again when it returns"
            ))
        }
        Some(_) if cx.copies_on(osd) == 0 => Problem { what: format!("{osd} is empty and down"), ..problem }
            .advice(format!("remove it from the cluster with `{remove}`"))
            .command(remove),
        _ => problem,
    }
}

pub(super) fn never_started(cx: &Context) -> Vec<Problem> {
    let osds = cx.view.osds.values().filter(|osd| osd.boot.0 == 0 && !osd.up).map(|osd| osd.id);
    osds.filter(|osd| !cx.snapshot.monitor.starting.contains_key(osd))
        .map(|osd| {
            if let Some(lockout) = lockout(&cx.snapshot.monitor, &osd.into(), cx.host_of(osd)) {
                let (state, advice) = lockouts::describe(lockout, cx.host_of(osd));
                let problem = cx.of_osd(Code::OsdCutOff, osd, format!("{osd} {state}"));
                return problem.means(missing_copies(cx, osd)).advice(advice).command("ashlar events");
            }
            let start = start_command(cx.snapshot, &osd.into());
            cx.of_osd(Code::OsdNeverStarted, osd, format!("{osd} was never started"))
                .means(missing_copies(cx, osd))
                .advice(format!(
                    "run `{start}` on {}, or `ashlar doctor` if it runs already; if it is not needed, run `ashlar osd \
                     remove {}`",
                    host_title(cx.host_of(osd)),
                    osd.0
                ))
                .command(start)
        })
        .collect()
}

fn without_node(cx: &Context, node: &Daemon) -> String {
    let voters = || cx.snapshot.nodes.iter().filter(|node| node.votes);
    let outlook = match voters().filter(|node| node.heard).count().saturating_sub(voters().count() / 2 + 1) {
        0 => "if another metadata node fails, nothing can be created, attached or recovered".to_owned(),
        spare => format!("the metadata service tolerates the failure of {spare} more of its nodes"),
    };
    format!("the metadata leader gets no response from {} at {}; {outlook}", node.id, node.address)
}

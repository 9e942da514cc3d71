//! Describes one missing daemon: how it is missing, what follows from that, and what helps.

use super::Context;
use crate::roster::{Condition, Daemon, is_one_machine};
use crate::text::{count, span};
use crate::{Code, Problem, placement};
use ashlar_types::layout::Out;
use ashlar_types::monitoring::{DaemonId, DaemonKind, Startup};
use ashlar_types::{OsdId, format_bytes};

pub(super) fn title(id: &DaemonId) -> String {
    match id.kind {
        DaemonKind::Osd | DaemonKind::Mds => id.to_string(),
        DaemonKind::Gateway => format!("gateway {}", id.name),
        DaemonKind::Api => format!("API instance {}", id.name),
    }
}

pub(super) fn check_network(host: &str) -> String {
    format!(
        "check cables, routes and firewalls between {host} and the metadata nodes, in both directions; the logs \
         there show whether connections fail or are rejected"
    )
}

pub(super) fn outage(cx: &Context, daemon: &Daemon) -> Problem {
    let (id, problem) = (&daemon.id, diagnosis(cx, daemon));
    let or_else = |alternative: String| problem.clone().advice(format!("{}; {alternative}", problem.what_to_do));
    let retired = || or_else(format!("if it is no longer needed, run `ashlar health forget {id}`"));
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
            or_else("`ashlar volume attach NAME --force` moves a volume to another gateway".into())
                .error()
                .means(format!("I/O of {} {effect}", count(daemon.attachments, "attached volume")))
        }
        (_, DaemonKind::Gateway) => retired().means("no volume can be attached through it"),
        _ => retired().means("its volume API and dashboard are unavailable; attached volumes keep working"),
    }
}

fn diagnosis(cx: &Context, daemon: &Daemon) -> Problem {
    let Daemon { id, address, .. } = daemon;
    let host = if daemon.host.is_empty() { "its host".to_owned() } else { format!("host {}", daemon.host) };
    if let Some(startup) = id.osd().and_then(|osd| cx.snapshot.monitor.starting.get(&osd)) {
        return starting(id, &host, startup).command("ashlar osd list").on_host(daemon.host);
    }
    let start = format!("run `{}` on {host}", start_command(cx, id));
    let (state, advice) = match daemon.condition {
        Condition::Stopped => (
            format!("is down: it was shut down cleanly on {host}"),
            format!("find out who stopped it, since work on it may be in progress; afterwards, {start}"),
        ),
        Condition::Dead => (
            format!("is down: its process on {host} is not running"),
            format!("check its log to see why it ended, then {start}"),
        ),
        Condition::Hung => (
            format!("is hung: its process on {host} holds {address}, but does not respond"),
            "check whether the process is suspended (state T in `ps`), waits for a disk (state D; see `dmesg`) or is \
             still loading; resume it with `kill -CONT`, or kill it so that it can be restarted; if it runs normally, \
             look for a firewall on that port"
                .to_owned(),
        ),
        Condition::CutOff => {
            (format!("is cut off: it runs on {host}, but the metadata leader does not hear it"), check_network(&host))
        }
        _ => (
            format!("is down, hung or cut off: it is silent, and this machine cannot reach it on {host}"),
            format!("check on {host} whether it runs; if so, check its state and the network, and otherwise its log"),
        ),
    };
    let problem = Problem::new(code(id.kind, daemon.condition), id, format!("{} {state}", title(id)));
    let command = if daemon.condition == Condition::Dead { start_command(cx, id) } else { "ashlar events".into() };
    problem.advice(advice).command(command).on_host(daemon.host)
}

fn starting(id: &DaemonId, host: &str, startup: &Startup) -> Problem {
    if startup.keeps_failing() {
        let what =
            format!("{id} is down: its process on {host} has ended {} times while starting", startup.failed_starts);
        return Problem::new(Code::OsdDown, id, what).advice("check its log to see why it ends");
    }
    if startup.is_stuck() {
        let what = format!("{id} is hung: its mount on {host} has made no progress for {}", span(startup.idle_seconds));
        return Problem::new(Code::OsdHung, id, what).advice("check its disk in `dmesg`, then restart it");
    }
    let (bytes, time) = (format_bytes(startup.io_bytes), span(startup.seconds));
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
        (DaemonKind::Osd, Condition::CutOff) => Code::OsdCutOff,
        (DaemonKind::Osd, _) => Code::OsdDown,
        (DaemonKind::Mds, Condition::Hung) => Code::MdsHung,
        (DaemonKind::Mds, Condition::CutOff) => Code::MdsCutOff,
        (DaemonKind::Mds, _) => Code::MdsDown,
        (DaemonKind::Gateway, Condition::Hung) => Code::GatewayHung,
        (DaemonKind::Gateway, Condition::CutOff) => Code::GatewayCutOff,
        (DaemonKind::Gateway, _) => Code::GatewayDown,
        (DaemonKind::Api, _) => Code::ApiDown,
    }
}

/// A cluster on loopback addresses is taken for one of `ashlar up`; any other runs under systemd.
fn start_command(cx: &Context, id: &DaemonId) -> String {
    match (is_one_machine(cx.snapshot), id.osd()) {
        (true, Some(osd)) => format!("ashlar osd start {}", osd.0),
        (true, None) => "ashlar up".to_owned(),
        (false, Some(osd)) => format!("systemctl start ashlar-osd@{}", osd.0),
        (false, None) => format!("systemctl start ashlar-{}", id.kind.word()),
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
            problem.what_to_do += &format!("; if its disk is lost, run `{remove}` once it holds no copies");
            problem.means(format!(
                "{osd} was marked out because it was down for too long; its data is rebuilt on other OSDs, and it \
                 receives data again when it returns"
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
            let start = start_command(cx, &osd.into());
            cx.of_osd(Code::OsdNeverStarted, osd, format!("{osd} was never started"))
                .means(missing_copies(cx, osd))
                .advice(format!("run `{start}` on its host; if it is not needed, run `ashlar osd remove {}`", osd.0))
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

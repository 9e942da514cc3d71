//! Drives several senders against a model of the metadata service and of a mailbox: in scenarios, and with random faults.

use super::tracker::{BURST_MAX, BURST_PERIOD, CATCH_UP_MAX};
use super::*;
use ashlar_health::{Code, Muted, Problem, Severity, Symptom};
use ashlar_types::records::RecordsChange;
use serde_json::json;
use std::collections::BTreeSet;

const DELAY: u64 = 30;
const NAME: &str = "ops";

fn problem(code: Code, subject: &str, severity: Severity) -> Problem {
    Problem {
        code,
        severity,
        subject: subject.to_owned(),
        what: format!("{subject} is in trouble"),
        means: "less redundancy".to_owned(),
        what_to_do: format!("repair {subject}"),
        command: None,
        osds: Vec::new(),
        hosts: Vec::new(),
        pools: Vec::new(),
        symptoms: Vec::new(),
        mute: None,
    }
}

fn warning(code: Code, subject: &str) -> Problem {
    problem(code, subject, Severity::Warning)
}

fn muted(problem: Problem) -> Problem {
    Problem { mute: Some(Muted { until: u64::MAX, reason: String::new() }), ..problem }
}

fn host_down() -> Problem {
    let symptom = |(code, subject)| {
        let Problem { code, severity, subject, what, means, what_to_do, .. } = warning(code, subject);
        Symptom { code, severity, subject, what, means, what_to_do }
    };
    let symptoms = [(Code::OsdDown, "osd.2"), (Code::PgDegraded, "default")].map(symptom).into();
    Problem { symptoms, ..warning(Code::HostDown, "h2") }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn one_in(&mut self, bound: u64) -> bool {
        bound > 0 && self.below(bound) == 0
    }
}

#[derive(Default)]
struct Instance {
    /// `None` while it is dead.
    sender: Option<Sender>,
    disk: Notes,
    /// With the time at which it takes effect.
    in_flight: Option<(u64, Action)>,
    /// What it read a moment ago.
    last_read: Option<Entry>,
}

/// Each is one in so many, or never for 0.
#[derive(Clone, Copy, Default)]
struct Faults {
    /// A save fails, and has or has not taken effect.
    save: u64,
    stale_read: u64,
    /// An instance believes wrongly that it has the duty.
    second_holder: u64,
    /// A message arrives, and its sender is told otherwise.
    lost_reply: u64,
    /// The longest attempt, in seconds.
    slowness: u64,
}

struct World {
    random: Random,
    faults: Faults,
    time: u64,
    instances: Vec<Instance>,
    holder: usize,
    stored: Entry,
    problems: Vec<Problem>,
    has_quorum: bool,
    target_works: bool,
    mailbox: Vec<(u64, Message)>,
    attempts: u64,
    pings: u64,
    saves: u64,
}

impl World {
    fn new(instances: usize) -> World {
        World::with(instances, json!({"channel": {"webhook": {"format": "json", "url": "http://a.test"}}}))
    }

    fn with(instances: usize, mut target: serde_json::Value) -> World {
        target["name"] = json!(NAME);
        let target = serde_json::from_value(target).unwrap();
        let stored =
            Entry { target, target_revision: Revision(1), ledger: Ledger::default(), ledger_revision: Revision(0) };
        let mut world = World {
            random: Random(0),
            faults: Faults::default(),
            time: 0,
            instances: (0..instances).map(|_| Instance::default()).collect(),
            holder: 0,
            stored,
            problems: Vec::new(),
            has_quorum: true,
            target_works: true,
            mailbox: Vec::new(),
            attempts: 0,
            pings: 0,
            saves: 0,
        };
        (0..instances).for_each(|at| world.start(at));
        world.run(4);
        world
    }

    fn start(&mut self, at: usize) {
        let (owner, instance) = (format!("{at}.{}", self.time), &mut self.instances[at]);
        instance.sender.get_or_insert_with(|| Sender::new(format!("h{at}:1"), owner, instance.disk.clone()));
    }

    fn kill(&mut self, at: usize) {
        self.instances[at] = Instance { disk: self.instances[at].disk.clone(), ..Instance::default() };
    }

    fn hold(&mut self, problems: &[Problem], seconds: u64) {
        self.problems = problems.to_vec();
        self.run(seconds);
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.time += 1;
            if self.instances[self.holder].sender.is_none() && self.time.is_multiple_of(15) {
                self.holder = self.instances.iter().position(|it| it.sender.is_some()).unwrap_or(self.holder);
            }
            (0..self.instances.len()).for_each(|at| self.step(at));
        }
    }

    fn step(&mut self, at: usize) {
        let Some(mut sender) = self.instances[at].sender.take() else { return };
        let now = Now { uptime: self.time, unix: 1_000_000 + self.time };
        let mut actions = Vec::new();
        if let Some((_, action)) = self.instances[at].in_flight.take_if(|(due, _)| *due <= now.uptime) {
            actions.extend(match action {
                Action::Save(entry) => sender.saved(now, NAME, self.save(*entry)),
                Action::Send(_, message) => sender.sent(now, NAME, self.deliver(message)),
            });
        }
        if self.time.is_multiple_of(2) && self.has_quorum {
            let earlier = self.instances[at].last_read.replace(self.stored.clone());
            let entry = earlier.filter(|_| self.random.one_in(self.faults.stale_read)).unwrap_or(self.stored.clone());
            let has_duty = at == self.holder || self.random.one_in(self.faults.second_holder);
            actions.extend(sender.observe(now, vec![entry], has_duty.then(|| self.report()).as_ref()));
        } else if self.time.is_multiple_of(2) {
            let ahead = self.instances[..at].iter().filter(|it| it.sender.is_some()).count();
            actions.extend(sender.outage(now, &Alert::from(&problem(Code::MdsNoLeader, "", Severity::Error)), ahead));
        }
        for action in actions {
            let took = if matches!(action, Action::Send(..)) { self.random.below(self.faults.slowness + 1) } else { 0 };
            let earlier = self.instances[at].in_flight.replace((self.time + 1 + took, action));
            assert!(earlier.is_none(), "two actions are in flight for one target");
        }
        self.instances[at].disk = sender.notes().clone();
        self.instances[at].sender = Some(sender);
    }

    fn report(&self) -> Report {
        let (muted, problems) = self.problems.iter().cloned().partition(|problem| problem.mute.is_some());
        Report { healthy: false, severity: Severity::Warning, problems, muted, pools: Vec::new(), sites: None }
    }

    fn save(&mut self, entry: Entry) -> Option<Revision> {
        let is_current = entry.ledger_revision == self.stored.ledger_revision;
        if !self.has_quorum || !is_current || self.random.one_in(self.faults.save) {
            return None;
        }
        assert!(serde_json::to_vec(&entry.ledger).unwrap().len() <= RecordsChange::VALUE_BYTES_MAX);
        self.saves += 1;
        self.stored = Entry { ledger_revision: Revision(self.saves), ..entry };
        (!self.random.one_in(self.faults.save)).then_some(self.stored.ledger_revision)
    }

    fn deliver(&mut self, message: Option<Box<Message>>) -> Result<(), String> {
        self.attempts += 1;
        if !self.target_works {
            return Err("refused".to_owned());
        }
        match message {
            Some(message) => self.mailbox.push((self.time, *message)),
            None => self.pings += 1,
        }
        if self.random.one_in(self.faults.lost_reply) { Err("timed out".to_owned()) } else { Ok(()) }
    }

    /// One line for each message: `+` marks a new problem, `-` an ended one, and `!` an all-clear.
    fn story(&self) -> Vec<String> {
        let line = |(_, message): &(u64, Message)| {
            let new = message.problems.iter().map(|it| format!("+{}", it.code));
            let ended = message.resolved.iter().map(|it| format!("-{}", it.code));
            let clear = (message.kind == Kind::AllClear).then(|| "!".to_owned());
            Vec::from_iter(new.chain(ended).chain(clear)).join(" ")
        };
        self.mailbox.iter().map(line).collect()
    }
}

#[test]
fn a_dead_host_gives_one_message_and_one_all_clear_although_its_sender_dies() {
    for victim_dies_after in 0..200 {
        let mut world = World::new(3);
        world.hold(&[warning(Code::OsdDown, "osd.2")], 4);
        world.hold(&[host_down()], victim_dies_after);
        let is_unrecorded = !world.mailbox.is_empty() && world.stored.ledger.pending.is_some();
        world.kill(0);
        world.run(300);
        world.hold(&[warning(Code::OsdStarting, "osd.2")], 60);
        world.hold(&[warning(Code::PgDegraded, "default")], 600);
        assert!(world.mailbox.iter().all(|(_, it)| it.kind == Kind::Problem), "the copies are still behind");
        world.hold(&[], 100);
        if is_unrecorded {
            assert_eq!(world.mailbox.remove(0).1, world.mailbox[0].1, "a duplicate is the same message");
        }
        assert_eq!(world.story(), ["+HOST_DOWN", "-HOST_DOWN !"], "after {victim_dies_after} s");
        assert!(world.mailbox[0].1.body(4000).contains("What to do: repair h2"));
    }
}

#[test]
fn catching_up_that_does_not_end_is_a_problem_of_its_own() {
    let mut world = World::new(1);
    world.hold(&[host_down()], 100);
    world.hold(&[warning(Code::PgDegraded, "default")], CATCH_UP_MAX + 100);
    assert_eq!(world.story(), ["+HOST_DOWN", "+PG_DEGRADED -HOST_DOWN"]);
}

#[test]
fn a_problem_that_becomes_a_symptom_has_not_ended_and_one_that_stays_behind_is_reported() {
    let mut world = World::new(1);
    world.hold(&[warning(Code::OsdDown, "osd.2")], 100);
    world.hold(&[host_down()], 100);
    world.hold(&[warning(Code::MdsDown, "mds.2")], 100);
    assert_eq!(world.story(), ["+OSD_DOWN", "+HOST_DOWN", "+MDS_DOWN -OSD_DOWN -HOST_DOWN"]);
}

#[test]
fn a_short_problem_is_not_reported_and_a_flapping_one_once() {
    let mut world = World::new(1);
    world.hold(&[host_down()], DELAY - 4);
    world.hold(&[], 100);
    assert_eq!((world.story().len(), world.saves), (0, 0));
    for _ in 0..50 {
        world.hold(&[host_down()], 10);
        world.hold(&[], 10);
    }
    world.run(100);
    assert_eq!(world.story(), ["+HOST_DOWN", "-HOST_DOWN !"]);
}

#[test]
fn reports_that_are_rarer_than_the_delay_still_raise_a_problem() {
    let mut world = World::with(1, json!({"delay": 5, "channel": {"webhook": {"format": "json", "url": "x"}}}));
    world.problems = vec![host_down()];
    for _ in 0..10 {
        world.time += 29;
        world.run(1);
    }
    assert_eq!(world.story(), ["+HOST_DOWN"]);
}

#[test]
fn mutes_and_maintenance_are_honoured() {
    let mut world = World::new(1);
    let own_failure = warning(Code::NotificationFailing, NAME);
    world.hold(&[muted(host_down()), warning(Code::HostMaintenance, "h3"), own_failure], 300);
    assert_eq!(world.story().len(), 0);
    world.hold(&[host_down()], 100);
    world.hold(&[muted(host_down())], 300);
    assert_eq!(world.story(), ["+HOST_DOWN"], "a mute is no all-clear");
    world.hold(&[host_down()], 100);
    world.hold(&[], 100);
    assert_eq!(world.story(), ["+HOST_DOWN", "-HOST_DOWN !"]);
}

#[test]
fn a_warning_is_reported_again_when_it_becomes_an_error() {
    for (lowest, expected) in [("warning", vec!["+POOL_FULL"; 2]), ("error", vec!["+POOL_FULL"])] {
        let channel = json!({"webhook": {"format": "json", "url": "x"}});
        let mut world = World::with(1, json!({"severity": lowest, "channel": channel}));
        for severity in [Severity::Warning, Severity::Error, Severity::Warning, Severity::Error] {
            world.hold(&[problem(Code::PoolFull, "default", severity)], 100);
        }
        world.hold(&[], 100);
        assert_eq!(world.story(), [expected, vec!["-POOL_FULL !"]].concat());
    }
}

#[test]
fn a_storm_of_1200_osds_is_one_message_that_shows_each_kind() {
    let mut world = World::new(1);
    let mut storm = Vec::from_iter((0..1200).map(|id| warning(Code::OsdDown, &format!("osd.{id}"))));
    storm.push(warning(Code::ClockSkew, "h1"));
    for count in (201..=1201).step_by(200) {
        world.hold(&storm[..count], 4);
    }
    world.run(70);
    world.hold(&[], 40);
    let [(_, raised), (_, cleared)] = &world.mailbox[..] else { panic!("{:?}", world.story()) };
    assert_eq!((raised.problems[1].code.as_str(), raised.more_problems["OSD_DOWN"]), ("CLOCK_SKEW", 1191));
    assert_eq!(raised.title("prod"), "[prod] warning (OSD_DOWN and 1200 more): osd.0 is in trouble");
    assert_eq!((cleared.kind, cleared.more_resolved), (Kind::AllClear, 1191));
}

#[test]
fn a_ledger_that_is_full_of_warnings_has_room_for_errors() {
    let mut world = World::new(1);
    let long = |id: usize, severity| {
        let (mut problem, text) = (problem(Code::JobStalled, &format!("{id:\"<300}"), severity), "\"".repeat(2000));
        problem.symptoms = vec![Symptom { what: text.clone(), ..host_down().symptoms[0].clone() }; 9];
        Problem { what: text.clone(), means: text.clone(), what_to_do: text, ..problem }
    };
    let mut storm = Vec::from_iter((0..400).map(|id| long(id, Severity::Warning)));
    world.hold(&storm, 40);
    storm.extend((400..800).map(|id| long(id, Severity::Error)));
    world.hold(&storm, 80);
    let severities = Vec::from_iter(world.mailbox.iter().map(|(_, message)| message.severity()));
    assert_eq!(severities, [Severity::Warning, Severity::Error]);
}

#[test]
fn a_restless_cluster_is_rate_limited_but_its_first_error_is_not() {
    let mut world = World::new(1);
    let mut problems = Vec::new();
    for id in 0..BURST_MAX + 3 {
        problems.push(warning(Code::OsdSlow, &format!("osd.{id}")));
        world.hold(&problems, 40);
    }
    assert!(world.time < BURST_PERIOD && world.mailbox.len() == BURST_MAX, "{:?}", world.story());
    problems.push(problem(Code::DataLost, "default", Severity::Error));
    world.hold(&problems, 40);
    assert_eq!(world.story()[BURST_MAX..], ["+DATA_LOST +OSD_SLOW +OSD_SLOW +OSD_SLOW"]);
}

#[test]
fn a_failing_target_is_retried_with_pauses_and_misses_neither_message() {
    let mut world = World::new(2);
    world.target_works = false;
    world.hold(&[host_down()], 100);
    assert_eq!(world.stored.ledger.lasting_failure().map(|it| it.cause.as_str()), Some("refused"));
    world.hold(&[], 3600);
    assert!((8..15).contains(&world.attempts), "{}", world.attempts);
    world.target_works = true;
    world.instances[0].sender.as_mut().unwrap().retry_now(NAME);
    world.run(20);
    assert_eq!(world.story(), ["+HOST_DOWN", "-HOST_DOWN !"]);
    assert_eq!(world.stored.ledger.failure, None);
}

#[test]
fn a_lost_quorum_gives_one_message_and_one_all_clear() {
    for (instances, is_restarted) in [(1, false), (1, true), (3, false)] {
        let mut world = World::new(instances);
        world.holder = instances - 1;
        world.has_quorum = false;
        world.run(DELAY - 4);
        world.has_quorum = true;
        world.run(100);
        assert_eq!(world.story().len(), 0, "an election is no outage");
        world.has_quorum = false;
        world.run(300);
        assert_eq!(world.story(), ["+MDS_NO_LEADER"]);
        if is_restarted {
            world.kill(0);
            world.start(0);
        }
        world.has_quorum = true;
        world.run(300);
        assert_eq!(world.story(), ["+MDS_NO_LEADER", "-MDS_NO_LEADER !"]);
    }
}

#[test]
fn two_instances_that_reported_one_outage_give_one_all_clear() {
    let mut world = World::new(2);
    world.has_quorum = false;
    world.run(100);
    world.kill(0);
    world.run(100);
    world.has_quorum = true;
    world.run(200);
    world.start(0);
    world.run(200);
    assert_eq!(world.story(), ["+MDS_NO_LEADER", "+MDS_NO_LEADER", "-MDS_NO_LEADER !"]);
}

#[test]
fn an_outage_does_not_end_the_problems_that_it_hides() {
    let mut world = World::new(1);
    world.hold(&[host_down()], 100);
    world.has_quorum = false;
    world.run(300);
    world.has_quorum = true;
    world.hold(&[], 10);
    world.hold(&[host_down()], 100);
    assert_eq!(world.story(), ["+HOST_DOWN", "+MDS_NO_LEADER", "-MDS_NO_LEADER"]);
}

#[test]
fn after_a_metadata_restore_the_target_is_brought_up_to_date() {
    let mut world = World::new(1);
    world.hold(&[host_down()], 100);
    let backup = world.stored.clone();
    world.hold(&[warning(Code::ClockSkew, "h1")], 100);
    world.stored = backup;
    world.run(100);
    assert_eq!(world.story(), ["+HOST_DOWN", "+CLOCK_SKEW -HOST_DOWN", "+CLOCK_SKEW -HOST_DOWN"]);
}

#[test]
fn a_heartbeat_comes_from_one_instance_and_only_with_a_quorum() {
    let mut world = World::with(3, json!({"channel": {"heartbeat": {"url": "http://a.test"}}}));
    world.hold(&[host_down()], 600);
    assert_eq!((world.pings, world.saves, world.mailbox.len()), (10, 0, 0));
    world.has_quorum = false;
    world.run(600);
    assert_eq!(world.attempts, 10);
    (world.has_quorum, world.target_works) = (true, false);
    world.run(3600);
    assert!(world.stored.ledger.lasting_failure().is_some() && world.saves == u64::from(ATTEMPTS_UNTIL_FAILING));
    world.target_works = true;
    world.run(70);
    assert_eq!(world.stored.ledger.failure, None);
}

/// Returns the problems that a reader of the mailbox believes in, after checking that each message makes sense.
fn replay(world: &World, lasting: &BTreeSet<String>, seed: u64) -> BTreeSet<String> {
    let (mut seen, mut open) = (BTreeMap::new(), BTreeSet::new());
    for (_, message) in &world.mailbox {
        if let Some(first) = seen.insert(&message.id, message) {
            assert_eq!(first, message, "seed {seed}: two messages have one id");
            continue;
        }
        for Alert { code, subject, .. } in &message.problems {
            let is_outage = code == "MDS_NO_LEADER";
            assert!(is_outage || lasting.contains(subject), "seed {seed}: {subject} was muted or short");
            assert!(open.insert(subject.clone()) || is_outage, "seed {seed}: {subject} is reported twice");
        }
        for ended in &message.resolved {
            let is_outage = ended.code == "MDS_NO_LEADER";
            assert!(open.remove(&ended.subject) || is_outage, "seed {seed}: {} ends unreported", ended.subject);
        }
    }
    open
}

#[test]
fn random_faults_lose_no_problem_and_no_all_clear() {
    let (mut messages, mut duplicates, mut outages) = (0, 0, 0);
    for seed in 0..300 {
        let mut world = World::new(1 + seed as usize % 3);
        // Even seeds have no fault that makes a duplicate unavoidable.
        let is_harsh = seed % 2 == 1;
        let lost_reply = if is_harsh { 10 } else { 0 };
        world.random = Random(seed);
        world.faults = Faults { save: 8, stale_read: 4, second_holder: seed % 5, lost_reply, slowness: 20 };
        let lasting = BTreeSet::from_iter((0..6).map(|id| format!("osd.{id}")));
        for round in 0..80 {
            let (at, subject) = (world.random.below(3) as usize % world.instances.len(), world.random.below(6));
            match world.random.below(12) {
                0..4 => {
                    let new = warning(Code::OsdDown, &format!("osd.{subject}"));
                    let count = world.problems.len();
                    world.problems.retain(|problem| *problem != new);
                    world.problems.extend((world.problems.len() == count).then_some(new));
                }
                4 => world.problems.push(muted(warning(Code::OsdSlow, &format!("muted.{round}")))),
                5 => {
                    world.problems.push(warning(Code::OsdHung, &format!("short.{round}")));
                    world.run(DELAY - 10);
                    world.problems.pop();
                }
                6 => world.holder = at,
                7 => world.target_works = !world.random.one_in(2),
                8 => world.has_quorum = !world.random.one_in(2),
                9 if is_harsh || world.stored.ledger.pending.is_none() => world.kill(at),
                _ => world.start(at),
            }
            let seconds = world.random.below(60);
            world.run(seconds);
        }
        (world.faults, world.has_quorum, world.target_works) = (Faults::default(), true, true);
        (0..world.instances.len()).for_each(|at| world.start(at));
        world.run(PAUSE_MAX + BURST_PERIOD + 200);
        let present = world.problems.iter().filter(|it| it.mute.is_none()).map(|it| it.subject.clone());
        assert_eq!(replay(&world, &lasting, seed), present.collect(), "seed {seed}");
        world.hold(&[], BURST_PERIOD + 100);
        assert_eq!(replay(&world, &lasting, seed), BTreeSet::new(), "seed {seed}");
        let Ledger { open, pending, .. } = &world.stored.ledger;
        assert!(open.is_empty() && pending.is_none(), "seed {seed}");
        assert!(world.instances.iter().all(|instance| instance.disk.is_empty()), "seed {seed}");

        let ids = BTreeSet::from_iter(world.mailbox.iter().map(|(_, message)| &message.id));
        assert!(is_harsh || ids.len() == world.mailbox.len(), "seed {seed}: a message is sent twice");
        (messages, duplicates) = (messages + ids.len(), duplicates + world.mailbox.len() - ids.len());
        outages += world.story().iter().filter(|line| line.contains("+MDS_NO_LEADER")).count();
    }
    assert!(messages > 2000 && duplicates > 50 && outages > 100, "too tame: {messages} {duplicates} {outages}");
}

//! Instances of the volume API, the leader of the metadata service and OSDs are killed at random moments, while clients do all that the API can do.
//! Whatever was under way comes to its end by itself; what was answered is so; quotas are what a recount finds, and the cluster has what the API says and nothing else.
//! Nobody writes but in the beginning, to one volume: so each volume that was made from others has all of that or nothing.
//! `ASHLAR_TEST_ROUNDS=20` kills 200 times. `ASHLAR_TEST_SEED` repeats the choices of a run that failed.

use ashlar_test_kit::rest::ask;
use ashlar_test_kit::{Cluster, Daemons, Project, Stop, binary, free_address, free_port, kill, rounds, wait_until};
use ashlar_types::Revision;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::rng::Rng;
use ashlar_wire_control::ControlClient;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const KILLS: u64 = 10;
const CLIENTS: u64 = 3;
/// With more of them clients only delete.
const VOLUMES_MAX: usize = 20;
/// What the one volume has at each [`MARK_EVERY`].
const MARK_BYTES: u32 = 1 << 20;
const MARK_EVERY: u64 = 4 << 20;
const MARKS: u8 = 16;
/// What isn't taken up at once after a death is after 30 seconds of silence (docs/openstack/api.md); the rest is for the work itself.
const DEADLINE: Duration = Duration::from_secs(60);
/// The instance that `up` doesn't know.
const SECOND: &str = "api-2";

fn pause(random: &mut Rng, longest_ms: u64) {
    std::thread::sleep(Duration::from_millis(random.below(longest_ms)));
}

fn seed() -> u64 {
    let drawn = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |since| since.as_nanos() as u64);
    let seed = std::env::var("ASHLAR_TEST_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or_else(drawn);
    // Seen where the test fails.
    println!("ASHLAR_TEST_SEED={seed}");
    seed
}

/// Three metadata nodes, three OSDs, two instances of the API.
struct Cloud {
    cluster: Cluster,
    mds: Vec<String>,
    second: Daemons,
    project: Project,
}

impl Cloud {
    fn up() -> Cloud {
        let cluster = Cluster::with_ports();
        let mut file = OpenOptions::new().append(true).open(cluster.dir().join("cluster.toml")).expect("ours");
        for id in [2, 3] {
            write!(file, "\n[[mds]]\nid = {id}\naddress = \"127.0.0.1:{}\"\n", free_port()).expect("ours");
        }
        let up = cluster.up_again(&[]);
        let mds = up["mds"].as_array().expect("a list").iter();
        let mds = mds.map(|address| address.as_str().expect("text").to_owned()).collect();
        let first = up["api"].as_str().expect("a URL").trim_start_matches("http://").trim_end_matches("/v3").to_owned();
        let second = free_address();
        let config = cluster.read("api/config.toml");
        let config = config.replace(&first, &second);
        std::fs::write(cluster.dir().join("api-2.toml"), config).expect("ours");
        let project = Project::open(&cluster, vec![first, second]);
        let mut cloud = Cloud { cluster, mds, second: Daemons::default(), project };
        cloud.start_second();
        cloud
    }

    fn start_second(&mut self) {
        let log = self.cluster.dir().join("logs/api-2.log");
        let log: File = OpenOptions::new().create(true).append(true).open(log).expect("ours");
        let mut command = Command::new(binary());
        command.args(["api", "--config"]).arg(self.cluster.dir().join("api-2.toml")).stderr(log);
        self.second.start(SECOND, &mut command);
        wait_until("the second instance doesn't serve", DEADLINE, || {
            let answer = ask(&self.project.instances[1], "GET /healthcheck", "", "");
            answer.map(drop).map_err(|error| error.to_string())
        });
    }

    /// SIGKILL to one of them, which is back soon.
    fn kill_one(&mut self, random: &mut Rng) {
        let name = match random.below(4) {
            0 => SECOND.to_owned(),
            1 => "api".to_owned(),
            2 => self.leader(),
            _ => format!("osd.{}", 1 + random.below(3)),
        };
        println!("kills {name}");
        if name == SECOND {
            self.second.kill(SECOND);
            pause(random, 300);
            return self.start_second();
        }
        kill(self.cluster.pid(&name).unwrap_or_else(|| panic!("{name} doesn't run")));
        pause(random, 300);
        self.cluster.up_again(&[]);
    }

    fn leader(&self) -> String {
        let status = self.cluster.status();
        let at = self.mds.iter().position(|address| status["mds_leader"] == *address);
        format!("mds.{}", at.unwrap_or_else(|| panic!("no leader in {status}")) + 1)
    }

    fn make_written_volume(&self) {
        let made = self.project.expect(0, "POST /v3/volumes", &json!({"volume": {"size": 1}}));
        let volume = &made["volume"]["id"];
        let name = cluster_name(volume);
        let mut nbd = self.cluster.open(&name);
        for mark in 0..MARKS {
            let data = vec![mark + 1; MARK_BYTES as usize];
            nbd.must_write(u64::from(mark) * MARK_EVERY, &data);
        }
        nbd.disconnect();
        self.cluster.ok(&["volume", "detach", &name]);
        self.project.expect(0, "POST /v3/snapshots", &json!({"snapshot": {"volume_id": volume}}));
    }

    /// How many of the marks a volume has that nobody uses.
    fn count_marks(&self, name: &str) -> usize {
        let mut nbd = self.cluster.open(name);
        let has = |mark: &u8| {
            let data = nbd.must_read(u64::from(*mark) * MARK_EVERY, MARK_BYTES);
            let (first, rest) = (data[0], &data[1..]);
            assert!([0, mark + 1].contains(&first) && rest.iter().all(|byte| *byte == first), "{name} at mark {mark}");
            first != 0
        };
        let count = (0..MARKS).filter(has).count();
        nbd.disconnect();
        self.cluster.ok(&["volume", "detach", name]);
        count
    }

    /// All of a kind, as the API lists them.
    fn list(&self, instance: usize, kind: &str) -> Vec<Value> {
        let list = self.project.expect(instance, &format!("GET /v3/{kind}s/detail"), &Value::Null);
        list[format!("{kind}s")].as_array().expect("a list").clone()
    }

    /// Keys of what the API keeps with the metadata service.
    fn records(&self) -> Vec<String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let client = ControlClient::of_user(self.mds.clone()).expect("addresses");
        let (mut keys, mut revision, mut whole_at) = (Vec::new(), Revision(0), Revision(0));
        loop {
            let reply = runtime.block_on(client.request(ControlRequest::RecordsSince { revision, whole_at }));
            let Ok(ControlReply::Records(delta)) = reply else { panic!("no records: {reply:?}") };
            keys.extend(delta.records.iter().map(|record| record.key.as_str().to_owned()));
            if !delta.more {
                return keys;
            }
            (revision, whole_at) = (delta.revision, delta.whole_at);
        }
    }

    /// Whether nothing is under way.
    fn is_settled(&self) -> Result<(), String> {
        for attachment in self.list(0, "attachment").iter().filter(|one| one["status"] == "attaching") {
            // It waits for its host to say that it has connected, and for nobody else.
            let id = attachment["id"].as_str().expect("an id");
            self.project.expect(0, &format!("POST /v3/attachments/{id}/action"), &json!({"os-complete": {}}));
        }
        for kind in KINDS {
            let lasting = ["available", "in-use", "reserved", "attached"];
            if let Some(one) = self.list(1, kind).iter().find(|one| !lasting.iter().any(|word| one["status"] == *word))
            {
                return Err(format!("{kind} {one}"));
            }
        }
        match self.records().into_iter().find(|key| key.starts_with("task/")) {
            Some(task) => Err(task),
            None => Ok(()),
        }
    }
}

const KINDS: [&str; 4] = ["volume", "snapshot", "backup", "attachment"];

fn cluster_name(volume: &Value) -> String {
    format!("volume-{}", volume.as_str().expect("an id"))
}

/// What answers have said.
#[derive(Debug, Default)]
struct Told {
    made: BTreeSet<String>,
    /// Somebody has asked to delete it. Whether it is gone depends on the answer.
    doomed: BTreeSet<String>,
    deleted: BTreeSet<String>,
}

/// Asks now this instance, now that, for whatever comes to its mind.
struct Client<'a> {
    project: &'a Project,
    told: &'a Mutex<Told>,
    random: Rng,
}

impl Client<'_> {
    /// `None`: refused, or not answered.
    fn ask(&mut self, request: &str, body: &Value) -> Option<Value> {
        let instance = self.random.below(2) as usize;
        match self.project.ask(instance, request, body) {
            Ok((200..=299, answer)) => Some(answer),
            Ok((code, answer)) => {
                assert!(code < 500 || code == 503, "{request} {body}: {code} {answer}");
                None
            }
            Err(_) => None,
        }
    }

    fn ids(&mut self, kind: &str) -> Option<Vec<String>> {
        let list = self.ask(&format!("GET /v3/{kind}s"), &Value::Null)?;
        let list = list[format!("{kind}s")].as_array()?;
        Some(list.iter().filter_map(|one| one["id"].as_str().map(str::to_owned)).collect())
    }

    fn any(&mut self, kind: &str) -> Option<String> {
        let mut ids = self.ids(kind)?;
        let at = self.random.below(ids.len().max(1) as u64) as usize;
        (at < ids.len()).then(|| ids.swap_remove(at))
    }

    fn make(&mut self, kind: &str, body: &Value) -> Option<String> {
        let answer = self.ask(&format!("POST /v3/{kind}s"), &json!({ kind: body }))?;
        let id = answer[kind]["id"].as_str()?.to_owned();
        self.told.lock().expect("no panics").made.insert(id.clone());
        Some(id)
    }

    fn delete(&mut self, kind: &str) -> Option<()> {
        let id = self.any(kind)?;
        self.told.lock().expect("no panics").doomed.insert(id.clone());
        self.ask(&format!("DELETE /v3/{kind}s/{id}"), &Value::Null)?;
        self.told.lock().expect("no panics").deleted.insert(id);
        Some(())
    }

    fn attach(&mut self) -> Option<()> {
        let volume = self.any("volume")?;
        let id = self.make("attachment", &json!({"volume_uuid": volume}))?;
        let connector = json!({"attachment": {"connector": {"host": "here"}}});
        self.ask(&format!("PUT /v3/attachments/{id}"), &connector)?;
        self.ask(&format!("POST /v3/attachments/{id}/action"), &json!({"os-complete": {}})).map(drop)
    }

    fn step(&mut self) -> Option<()> {
        if self.ids("volume")?.len() > VOLUMES_MAX {
            let kind = KINDS[self.random.below(4) as usize];
            return self.delete(kind);
        }
        match self.random.below(12) {
            0 => self.make("volume", &json!({"size": 1})).map(drop),
            1 => {
                let source = self.any("volume")?;
                self.make("volume", &json!({"source_volid": source})).map(drop)
            }
            2 | 3 => {
                let source = self.any("snapshot")?;
                // Some are larger than any snapshot.
                let size = if self.random.below(2) == 0 { json!(5) } else { Value::Null };
                self.make("volume", &json!({"snapshot_id": source, "size": size})).map(drop)
            }
            4 => {
                let (id, size) = (self.any("volume")?, 2 + self.random.below(3));
                self.ask(&format!("POST /v3/volumes/{id}/action"), &json!({"os-extend": {"new_size": size}})).map(drop)
            }
            5 | 6 => {
                let volume = self.any("volume")?;
                self.make("snapshot", &json!({"volume_id": volume})).map(drop)
            }
            7 => self.attach(),
            8 => {
                let volume = self.any("volume")?;
                let is_incremental = self.random.below(2) == 0;
                let backup = json!({"volume_id": volume, "force": true, "incremental": is_incremental});
                self.make("backup", &backup).map(drop)
            }
            9 => {
                let backup = self.any("backup")?;
                let into = if self.random.below(2) == 0 { self.any("volume").into() } else { Value::Null };
                let restore = json!({"restore": {"volume_id": into}});
                self.ask(&format!("POST /v3/backups/{backup}/restore"), &restore).map(drop)
            }
            _ => {
                let kind = KINDS[self.random.below(4) as usize];
                self.delete(kind)
            }
        }
    }
}

#[test]
fn whoever_is_killed_all_that_the_api_was_asked_for_comes_to_its_end() {
    let seed = seed();
    let mut cloud = Cloud::up();
    let empty = cloud.cluster.json(&["pool", "show", "default"])["space"].clone();
    let unlimited =
        json!({"quota_set": {"volumes": -1, "gigabytes": -1, "snapshots": -1, "backups": -1, "backup_gigabytes": -1}});
    cloud.project.expect(0, &format!("PUT /v3/os-quota-sets/{}", cloud.project.id), &unlimited);
    cloud.make_written_volume();
    let (told, stop, project) = (Mutex::new(Told::default()), AtomicBool::new(false), cloud.project.clone());
    std::thread::scope(|scope| {
        for number in 1..=CLIENTS {
            let mut client =
                Client { project: &project, told: &told, random: Rng::new(seed.rotate_left(number as u32)) };
            let stop = &stop;
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let _ = client.step();
                    pause(&mut client.random, 30);
                }
            });
        }
        let _end = Stop(&stop);
        let mut random = Rng::new(seed);
        for _ in 0..KILLS * rounds() {
            pause(&mut random, 500);
            cloud.kill_one(&mut random);
        }
    });
    wait_until("something is under way", DEADLINE, || {
        // Others need the processors more than who only waits for 30 seconds to pass.
        cloud.is_settled().inspect_err(|_| std::thread::sleep(Duration::from_millis(200)))
    });
    let told = told.into_inner().expect("no panics");
    assert!(told.made.len() as u64 >= KILLS, "hardly anything was made: {told:?}");
    check_told(&cloud, &told);
    recount(&cloud);
    for volume in cloud.list(0, "volume").iter().filter(|volume| volume["status"] == "available") {
        let marks = cloud.count_marks(&cluster_name(&volume["id"]));
        assert!([0, usize::from(MARKS)].contains(&marks), "{marks} of {MARKS} marks are in {volume}");
    }
    delete_all(&cloud);
    wait_until("space is not given back", DEADLINE, || {
        let space = cloud.cluster.json(&["pool", "show", "default"])["space"].clone();
        if space == empty { Ok(()) } else { Err(format!("{space}, was {empty}")) }
    });
}

/// Both instances know what was answered.
fn check_told(cloud: &Cloud, told: &Told) {
    let ids = |instance: usize| -> BTreeSet<String> {
        let all = KINDS.iter().flat_map(|kind| cloud.list(instance, kind));
        all.map(|one| one["id"].as_str().expect("an id").to_owned()).collect()
    };
    let there = ids(0);
    assert_eq!(there, ids(1));
    let lost: Vec<&String> = told.made.iter().filter(|id| !told.doomed.contains(*id) && !there.contains(*id)).collect();
    assert!(lost.is_empty(), "made, and not there: {lost:?}");
    let back: Vec<&String> = told.deleted.intersection(&there).collect();
    assert!(back.is_empty(), "deleted, and there: {back:?}");
}

fn recount(cloud: &Cloud) {
    let [volumes, snapshots, backups, attachments] = KINDS.map(|kind| cloud.list(0, kind));
    let sum = |list: &[Value]| list.iter().map(|one| one["size"].as_u64().expect("GiB")).sum::<u64>();
    let path = format!("GET /v3/os-quota-sets/{}?usage=true", cloud.project.id);
    let quotas = cloud.project.expect(0, &path, &Value::Null);
    for (name, counted) in [
        ("volumes", volumes.len() as u64),
        ("snapshots", snapshots.len() as u64),
        ("gigabytes", sum(&volumes) + sum(&snapshots)),
        ("backups", backups.len() as u64),
        ("backup_gigabytes", sum(&backups)),
    ] {
        assert_eq!(quotas["quota_set"][name]["in_use"], counted, "{name}");
    }
    let text = |value: &Value| value.as_str().unwrap_or_else(|| panic!("{value} is no text")).to_owned();
    let in_cluster = |command: &str| cloud.cluster.json(&[command, "list"]).as_array().expect("a list").clone();
    // Names, sizes, and how many gateways have them: an attachment that is only reserved needs none.
    let known = volumes.iter().map(|volume| {
        let is_attached = attachments.iter().any(|one| one["volume_id"] == volume["id"] && one["status"] == "attached");
        (cluster_name(&volume["id"]), volume["size"].as_u64().expect("GiB") << 30, usize::from(is_attached))
    });
    let found = in_cluster("volume").into_iter().map(|volume| {
        let gateways = volume["attachments"].as_array().expect("a list").len();
        (text(&volume["name"]), volume["size"].as_u64().expect("bytes"), gateways)
    });
    assert_eq!(found.collect::<BTreeSet<_>>(), known.collect::<BTreeSet<_>>());
    let names = |list: &[Value], kind: &str| -> BTreeSet<(String, String)> {
        let name = |one: &Value| (cluster_name(&one["volume_id"]), format!("{kind}-{}", text(&one["id"])));
        list.iter().map(name).collect()
    };
    // A restore into a volume leaves an undo snapshot, which the API does not list.
    let is_undo = |it: &Value| !it["expires_at"].is_null() && text(&it["name"]).starts_with("before-restore-");
    let found = in_cluster("snapshot").into_iter().filter(|snapshot| !is_undo(snapshot));
    let found = found.map(|snapshot| (text(&snapshot["volume"]), text(&snapshot["name"])));
    // That of a volume's newest backup is kept, so that the next one can be incremental.
    let of_backups = names(&backups, "backup");
    let (kept, found): (BTreeSet<_>, BTreeSet<_>) = found.partition(|name| of_backups.contains(name));
    assert_eq!(found, names(&snapshots, "snapshot"));
    assert_eq!(kept.iter().map(|(volume, _)| volume).collect::<BTreeSet<_>>().len(), kept.len(), "{kept:?}");
}

fn delete_all(cloud: &Cloud) {
    for kind in ["attachment", "backup", "volume"] {
        for one in cloud.list(0, kind) {
            let id = one["id"].as_str().expect("an id");
            cloud.project.expect(1, &format!("DELETE /v3/{kind}s/{id}?cascade=true"), &Value::Null);
        }
    }
    wait_until("something is left", DEADLINE, || {
        let records = cloud.records();
        let kinds = KINDS.iter().chain(&["task"]).map(|kind| format!("{kind}/")).collect::<Vec<_>>();
        let left: Vec<&String> = records.iter().filter(|key| kinds.iter().any(|kind| key.starts_with(kind))).collect();
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
    // The API has let go of a volume when the cluster has begun to delete it; that ends behind a barrier.
    wait_until("the cluster still has volumes", DEADLINE, || match cloud.cluster.json(&["volume", "list"]) {
        Value::Array(volumes) if volumes.is_empty() => Ok(()),
        volumes => Err(volumes.to_string()),
    });
    assert_eq!(cloud.cluster.json(&["snapshot", "list"]), json!([]));
    let bin = cloud.cluster.json(&["bin", "list"]);
    let is_tenants = |entry: &Value| entry["purged_when_full"] == true && entry["owner"].is_object();
    assert!(bin.as_array().expect("a list").iter().all(is_tenants), "a task has left something: {bin}");
    cloud.cluster.ok(&["bin", "purge", "--all"]);
}

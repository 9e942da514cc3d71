//! Follows the advice of `ashlar health`. health_advice.rs lists the test that does so for each code.

use ashlar_test_kit::{Cluster, run, wait_until};
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const CHUNK: usize = 4 << 20;

/// Returns all problems, each followed by its symptoms.
fn reported(cluster: &Cluster) -> Result<Vec<Value>, String> {
    let ran = cluster.run(&["health", "--json"]);
    let report: Value = serde_json::from_str(&ran.stdout).map_err(|_| format!("{ran:?}"))?;
    let mut all = Vec::new();
    for problem in report["problems"].as_array().expect("a list") {
        all.push(problem.clone());
        all.extend_from_slice(problem["symptoms"].as_array().expect("a list"));
    }
    Ok(all)
}

/// Waits for a problem or a symptom with this code and a subject that starts like this, and returns it.
pub fn problem(cluster: &Cluster, code: &str, subject: &str) -> Value {
    let is_it = |it: &&Value| it["code"] == code && it["subject"].as_str().is_some_and(|it| it.starts_with(subject));
    wait_until(&format!("{code} {subject} is not reported"), TIMEOUT, || {
        let all = reported(cluster)?;
        all.iter().find(is_it).cloned().ok_or_else(|| Value::from(all.clone()).to_string())
    })
}

pub fn wait_until_gone(cluster: &Cluster, problem: &Value) {
    // A report without a leader says nothing about other problems.
    let remains = |it: &Value| {
        it["code"] == "MDS_NO_LEADER" || (it["code"] == problem["code"] && it["subject"] == problem["subject"])
    };
    wait_until("the advice has not helped", TIMEOUT, || {
        reported(cluster)?.into_iter().find(remains).map_or(Ok(()), |found| Err(found.to_string()))
    });
}

/// Returns the arguments of the first `ashlar` command in the problem that contains `part`.
#[track_caller]
pub fn printed<'a>(problem: &'a Value, part: &str) -> Vec<&'a str> {
    let texts = ["what_to_do", "what"].into_iter().filter_map(|key| problem[key].as_str());
    let quoted = texts.flat_map(|text| text.split('`').skip(1).step_by(2));
    let mut commands = problem["command"].as_str().into_iter().chain(quoted).filter(|it| it.contains(part));
    let Some(arguments) = commands.find_map(|it| it.strip_prefix("ashlar ")) else {
        panic!("no command has {part:?} in {problem}")
    };
    arguments.split(' ').collect()
}

/// Runs the command with `part` as it is printed, in the cluster's directory, and waits until the problem is gone.
#[track_caller]
pub fn follow(cluster: &Cluster, problem: &Value, part: &str) {
    let arguments = printed(problem, part);
    let ran = run(cluster.command(&arguments).current_dir(cluster.dir()));
    assert!(ran.ok, "the advice {arguments:?} fails: {ran:?}");
    wait_until_gone(cluster, problem);
}

/// The volume `canary`, whose data every repair must keep. It is not attached, so it needs no gateway.
#[derive(Debug)]
pub struct Canary<'a>(pub &'a Cluster);

impl<'a> Canary<'a> {
    pub fn create(cluster: &'a Cluster) -> Canary<'a> {
        let file = cluster.dir().join("canary.raw");
        std::fs::write(&file, canary_data()).expect("ours");
        cluster.ok(&["volume", "import", &file.to_string_lossy(), "canary", "--format", "raw"]);
        Canary(cluster)
    }

    /// Like [`follow`], and verifies the data.
    #[track_caller]
    pub fn repair(&self, problem: &Value, part: &str) {
        follow(self.0, problem, part);
        self.verify();
    }

    /// Like [`Canary::repair`], for advice that the test has followed by hand.
    #[track_caller]
    pub fn assert_repaired(&self, problem: &Value) {
        wait_until_gone(self.0, problem);
        self.verify();
    }

    #[track_caller]
    pub fn verify(&self) {
        assert!(self.0.contents("canary") == canary_data(), "the repair has changed the data");
    }
}

/// One block in each of eight chunks, so that it reaches several PGs and takes little space.
fn canary_data() -> Vec<u8> {
    let mut data = vec![0; 8 * CHUNK];
    data.chunks_mut(CHUNK).zip(1..).for_each(|(chunk, number)| chunk[..4096].fill(number));
    data
}

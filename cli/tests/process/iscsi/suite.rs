//! libiscsi's conformance suite against a volume with two paths.

use crate::gateways::attach_to_both;
use crate::support::{Cluster, missing, run, run_ok};
use std::process::Command;

const ALTERNATING_PATHS: &str = "ALL.MultipathIO.CompareAndWrite";
const RACING_PATHS: &str = "ALL.MultipathIO.CompareAndWriteAsync";

/// That test knows no sense but MISCOMPARE. Where the volume rests at one gateway for a second or two, as on a busy machine, hosts get the
/// unit attention ASYMMETRIC ACCESS STATE CHANGED, as implicit ALUA requires, and each fails its two assertions about the sense.
fn minds_only_path_changes(stdout: &str, stderr: &str) -> bool {
    let attentions = stderr.lines().filter(|line| is_path_change(line)).count();
    attentions > 0
        && failed_assertions(stdout) == Some(2 * attentions)
        && stdout.matches("atask->sense.").count() == 2 * attentions
}

fn is_path_change(line: &str) -> bool {
    line.contains("UNIT_ATTENTION") && line.contains("(0x2a06)")
}

fn failed_assertions(stdout: &str) -> Option<usize> {
    stdout.lines().find_map(|line| line.trim_start().strip_prefix("asserts ")?.split_whitespace().nth(3)?.parse().ok())
}

/// This test sends each command twice and expects the second to miscompare. If the first gets the unit attention, it was not
/// executed, so the second must succeed. Any other failure is the target's.
fn alternates_correctly(report: &str) -> bool {
    let failures: Vec<&str> = report.lines().filter(|line| line.contains("[FAILED]")).collect();
    let mut rest = &failures[..];
    loop {
        rest = match rest {
            [] => return !failures.is_empty() && failed_assertions(report) == Some(failures.len()),
            [second, rest @ ..] if is_path_change(second) && second.contains("MISCOMPARE") => rest,
            [first, second, rest @ ..] if is_path_change(first) && second.contains("successful but should") => rest,
            _ => return false,
        };
    }
}

/// Returns whether the test applies to this target, or its output if it fails.
fn run_suite_test(name: &str, uris: &[String; 2]) -> Result<bool, String> {
    let mut command = Command::new("timeout");
    command.args(["300", "iscsi-test-cu", "--verbose", "--dataloss", &format!("--test={name}")]).args(uris);
    let ran = run(command.envs((name == RACING_PATHS).then_some(("LIBISCSI_DEBUG", "1"))));
    let said = ran.stdout.split_once("Test:").map_or("", |(_, said)| said);
    // "tests", then how many there are, ran, passed and failed. What was refused as it should be is told as a failure, too.
    let summary = ran.stdout.lines().find(|line| line.trim_start().starts_with("tests "));
    let numbers: Vec<&str> = summary.unwrap_or_default().split_whitespace().skip(1).take(4).collect();
    match ran.ok && numbers == ["1", "1", "1", "0"] {
        true => Ok(!said.contains("[SKIPPED]")),
        false if name == RACING_PATHS && minds_only_path_changes(&ran.stdout, &ran.stderr) => Ok(false),
        false if name == ALTERNATING_PATHS && alternates_correctly(said) => Ok(true),
        false => Err(said.to_owned()),
    }
}

/// One process for each test, so that none decides another's outcome. Gives how many have passed, and which have failed.
fn run_suite(uris: &[String; 2]) -> (usize, Vec<String>) {
    let listed = run_ok(Command::new("iscsi-test-cu").arg("--list"));
    let names = listed.lines().filter(|line| line.starts_with("ALL.") && line.split('.').count() == 3);
    let (mut passed, mut complaints) = (0, Vec::new());
    for name in names {
        let mut result = run_suite_test(name, uris);
        // A test that moves the volume can get the unit attention, and none of them repeats the command as an initiator does.
        let is_interrupted =
            |report: &String| report.lines().find(|l| l.contains("[FAILED]")).is_some_and(is_path_change);
        if ![RACING_PATHS, ALTERNATING_PATHS].contains(&name) && result.as_ref().is_err_and(is_interrupted) {
            result = run_suite_test(name, uris);
        }
        match result {
            Ok(applies) => passed += usize::from(applies),
            Err(report) => {
                println!("{name}: {report}");
                complaints.push(name.to_owned());
            }
        }
    }
    (passed, complaints)
}

#[test]
fn libiscsis_suite_finds_no_fault() {
    if missing("libiscsis_suite_finds_no_fault", &["iscsi-test-cu"]) {
        return;
    }
    let cluster = Cluster::up(&["--gateways", "2"]);
    cluster.ok(&["volume", "create", "v", "--size", "256MiB"]);
    let attached = attach_to_both(&cluster);
    // The second one is for its tests of multipath.
    let uris = [0, 1].map(|path| {
        let (portal, target) = (&attached["portals"][path], &attached["target"]);
        format!("iscsi://{}/{}/0", portal.as_str().expect("an address"), target.as_str().expect("a name"))
    });
    let (passed, complaints) = run_suite(&uris);
    // The first looks at its result before it has asked, the second asks for one block and wants to be told of another: docs/guide/iscsi.md.
    let expected = ["ALL.iSCSITMF.LUNResetSimpleAsync", "ALL.GetLBAStatus.UnmapSingle"];
    let unexpected: Vec<&String> = complaints.iter().filter(|name| !expected.contains(&name.as_str())).collect();
    assert!(unexpected.is_empty(), "{unexpected:?}");
    assert!(passed >= 199, "only {passed} of the suite's tests had anything to say");
}

#[test]
fn only_a_path_change_excuses_a_second_compare_and_write_that_succeeds() {
    let attention =
        "[FAILED] COMPAREANDWRITE command failed with status 2 / sense key UNIT_ATTENTION(0x06) / ASCQ (null)(0x2a06)";
    let success = "[FAILED] COMPAREANDWRITE successful but should have failed with MISCOMPARE(0x0e)";
    let judge =
        |lines: &[&str], failed| alternates_correctly(&format!("{}\nasserts 9 9 7 {failed} n/a", lines.join("\n")));
    assert!(judge(&[attention, success], 2));
    assert!(!judge(&[attention, success], 3));
    assert!(!judge(&[attention, success, success], 3));
    assert!(!judge(&[attention], 1), "the refused command was executed");
    assert!(!judge(&[], 0));
}

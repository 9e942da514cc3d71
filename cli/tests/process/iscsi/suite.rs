//! libiscsi's conformance suite against a volume with two paths.

use crate::gateways::attach_to_both;
use ashlar_test_kit::{Cluster, missing, run, run_ok};
use std::process::Command;
use std::time::Instant;

const ALTERNATING_PATHS: &str = "ALL.MultipathIO.CompareAndWrite";
const RACING_PATHS: &str = "ALL.MultipathIO.CompareAndWriteAsync";
const REPEATS_MAX: usize = 3;

/// The racing test accepts no sense but MISCOMPARE. If the volume rests at one gateway for a second or two, as on a busy
/// machine, hosts get the unit attention ASYMMETRIC ACCESS STATE CHANGED, which implicit ALUA requires. Each one fails
/// the test's two assertions about the sense.
fn races_correctly(report: &str) -> bool {
    // The suite's set-up and clean-up can get the unit attention too, which fails no assertion. The test logs a
    // "mismatch" right after the sense of each of its own commands.
    let pairs = report.lines().zip(report.lines().skip(1));
    let senses = pairs.filter(|(_, next)| next.contains("COMPARE_AND_WRITE mismatch")).map(|(sense, _)| sense);
    let attentions = senses.filter(|sense| is_path_change(sense)).count();
    attentions > 0
        && failed_assertions(report) == Some(2 * attentions)
        && report.matches("atask->sense.").count() == 2 * attentions
}

fn is_path_change(line: &str) -> bool {
    line.contains("UNIT_ATTENTION") && line.contains("(0x2a06)")
}

/// The failed commands of the test itself. After its list of failed assertions, the suite cleans up reservations.
fn failed_commands(report: &str) -> impl Iterator<Item = &str> {
    report.lines().take_while(|line| !line.trim_start().starts_with("1. ")).filter(|line| line.contains("[FAILED]"))
}

fn failed_assertions(report: &str) -> Option<usize> {
    report.lines().find_map(|line| line.trim_start().strip_prefix("asserts ")?.split_whitespace().nth(3)?.parse().ok())
}

/// This test sends each command twice and expects the second to miscompare. If the first gets the unit attention, it was not
/// executed, so the second must succeed. Any other failure is the target's.
fn alternates_correctly(report: &str) -> bool {
    let failures: Vec<&str> = failed_commands(report).collect();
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

/// Whether a path change stopped a test before it could show anything. The two multipath tests are judged instead, once
/// they are past the WRITE SAME that prepares their block.
fn is_interrupted(name: &str, report: &str) -> bool {
    let is_judged = [RACING_PATHS, ALTERNATING_PATHS].contains(&name);
    failed_commands(report)
        .next()
        .is_some_and(|line| is_path_change(line) && (!is_judged || line.contains("WRITESAME")))
}

/// Returns whether the test applies to this target, or its output if it fails.
fn run_suite_test(name: &str, uris: &[String; 2]) -> Result<bool, String> {
    // libiscsi logs each sense to stderr, so the racing test needs both streams in the order in which they were written.
    let racing = r#"LIBISCSI_DEBUG=1 exec stdbuf -oL "$@" --Verbose-scsi 2>&1"#;
    let mut command = Command::new("sh");
    command.args(["-c", if name == RACING_PATHS { racing } else { r#"exec "$@""# }, "sh", "timeout", "300"]);
    // If the test runner ends a run that hangs, the last line names the test.
    println!("{name} starts");
    let began = Instant::now();
    let ran = run(command.args(["iscsi-test-cu", "--verbose", "--dataloss", &format!("--test={name}")]).args(uris));
    println!("{name} ended after {:.1?} with {}", began.elapsed(), ran.status);
    let said = ran.stdout.split_once("Test:").map_or("", |(_, said)| said);
    // "tests", then how many there are, ran, passed and failed. What was refused as it should be is told as a failure, too.
    let summary = ran.stdout.lines().find(|line| line.trim_start().starts_with("tests "));
    let numbers: Vec<&str> = summary.unwrap_or_default().split_whitespace().skip(1).take(4).collect();
    match ran.ok && numbers == ["1", "1", "1", "0"] {
        true => Ok(!said.contains("[SKIPPED]")),
        false if name == RACING_PATHS && races_correctly(said) => Ok(false),
        false if name == ALTERNATING_PATHS && alternates_correctly(said) => Ok(true),
        false => Err(said.to_owned()),
    }
}

/// The suite is divided so that each part stays well within the test runner's timeout on a busy machine.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Multipath,
    Writes,
    Rest,
}

impl Part {
    fn of(name: &str) -> Part {
        if name.starts_with("ALL.MultipathIO.") {
            Part::Multipath
        } else if name.starts_with("ALL.Write") || name.starts_with("ALL.OrWrite.") {
            Part::Writes
        } else {
            Part::Rest
        }
    }
}

/// One process for each test, so that none decides another's outcome. Gives how many have passed, and which have failed.
fn run_suite(part: Part, uris: &[String; 2]) -> (usize, Vec<String>) {
    let listed = run_ok(Command::new("iscsi-test-cu").arg("--list"));
    let names = listed.lines().filter(|line| line.starts_with("ALL.") && line.split('.').count() == 3);
    let (mut passed, mut complaints) = (0, Vec::new());
    for name in names.filter(|name| Part::of(name) == part) {
        let mut result = run_suite_test(name, uris);
        // Any command can get the unit attention, and no test repeats the command as an initiator does.
        for _ in 0..REPEATS_MAX {
            if result.as_ref().is_err_and(|report| is_interrupted(name, report)) {
                result = run_suite_test(name, uris);
            }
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

fn check_part(part: Part, passed_min: usize) {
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
    let (passed, complaints) = run_suite(part, &uris);
    // The first looks at its result before it has asked, the second asks for one block and wants to be told of another: docs/guide/iscsi.md.
    let expected = ["ALL.iSCSITMF.LUNResetSimpleAsync", "ALL.GetLBAStatus.UnmapSingle"];
    let unexpected: Vec<&String> = complaints.iter().filter(|name| !expected.contains(&name.as_str())).collect();
    assert!(unexpected.is_empty(), "{unexpected:?}");
    assert!(passed >= passed_min, "only {passed} of the suite's tests had anything to say");
}

#[test]
fn libiscsis_suite_finds_no_fault_in_multipath() {
    // The fourth is the racing test, which does not count after a path change.
    check_part(Part::Multipath, 3);
}

#[test]
fn libiscsis_suite_finds_no_fault_in_writes() {
    check_part(Part::Writes, 64);
}

#[test]
fn libiscsis_suite_finds_no_fault_in_the_rest() {
    check_part(Part::Rest, 137);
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

#[test]
fn a_path_change_during_the_clean_up_is_not_counted_against_a_test() {
    let sense =
        |code: &str| format!("libiscsi:1 SENSE KEY:{code}\n    COMPARE_AND_WRITE mismatch: 1 of 2000 (CmdSN=1)\n");
    let (attention, other) =
        (sense("UNIT_ATTENTION(6) ASCQ:(null)(0x2a06)"), sense("NOT READY(2) ASCQ:(null)(0x040a)"));
    let end = |failed: usize| {
        let assertions = "    1. caw.c:45  - CU_ASSERT_EQUAL(atask->sense.key,SCSI_SENSE_MISCOMPARE)\n".repeat(failed);
        let clean_up = "[FAILED] PRIN command: failed with sense. SENSE KEY:UNIT_ATTENTION(6) ASCQ:(null)(0x2a06)";
        format!(
            "{assertions}libiscsi:1 SENSE KEY:UNIT_ATTENTION(6) ASCQ:(null)(0x2a06)\n{clean_up}\nasserts 9 9 7 {failed} n/a"
        )
    };
    assert!(races_correctly(&format!("{attention}{}", end(2))));
    assert!(!races_correctly(&format!("{other}{}", end(2))));
    assert!(!races_correctly(&format!("{attention}{other}{}", end(4))));

    let refused = "[FAILED] COMPAREANDWRITE sense key UNIT_ATTENTION(0x06) / ASCQ (null)(0x2a06), not MISCOMPARE";
    assert!(alternates_correctly(&format!("{refused}\n{}", end(1))));
    assert!(!is_interrupted("ALL.Read10.Simple", &end(1)));
    assert!(is_interrupted("ALL.Read10.Simple", &format!("{refused}\n{}", end(1))));
    assert!(!is_interrupted(ALTERNATING_PATHS, &format!("{refused}\n{}", end(1))));
}

"""Small shell commands as steps: their verdicts, their record, and what they leave behind."""

import contextlib
import io
import os
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

from . import processes, report
from .hashes import Sources
from .model import Result, Step, Tier, Verdict
from .plan import TURN_SECONDS, Budget, Planner, share_time, timeout
from .record import Record
from .runner import RECORD_FILE, Runner
from .workspace import Workspace

JUNIT = """<testsuites><testsuite>
<testcase classname="a" name="good"><system-out>NOTE renew the record</system-out></testcase>
<testcase classname="a" name="bad"><failure/></testcase>
<testcase classname="a" name="m::absent"><system-err>SKIPPED m::absent: fio is missing</system-err></testcase>
</testsuite></testsuites>"""


def step(name, script, **fields):
    return Step(name, Tier.HEAVY, "", ("sh", "-c", script), **fields)


class Running(unittest.TestCase):
    def setUp(self):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO())))
        self.workspace = Workspace(directory / "checkout", directory / "cache")
        self.workspace.checkout.mkdir()
        self.enterContext(self.workspace.lock())
        self.workspace.copy_in()

    def run_steps(self, *steps, seconds=None, resumes=False, **options):
        record = Record.load(self.workspace.cache / RECORD_FILE)
        self.runner = Runner(self.workspace, Planner(Sources({}, {}, ""), record, resumes), **options)
        self.runner.run_all(list(steps), seconds and Budget(self.runner.planner, time.monotonic() + seconds))
        return {result.step.name: result.verdict for result in self.runner.results}

    def test_a_resumed_run_repeats_only_what_failed_or_skipped_its_work(self):
        steps = (
            step("bad", "exit 1", is_background=True),
            step("good", "true"),
            step("absent", "echo 'SKIPPED: no guest'"),
        )
        first = {"bad": Verdict.FAILED, "good": Verdict.PASSED, "absent": Verdict.PASSED}
        self.assertEqual(self.run_steps(*steps), first)
        self.assertIn("SKIPPED in absent: no guest", report.summary(self.runner.results, [], 0))
        self.assertEqual(self.run_steps(*steps, resumes=True), {**first, "good": Verdict.UNCHANGED})

    def test_a_missing_program_fails_its_step(self):
        self.assertEqual(self.run_steps(Step("a", Tier.GATE, "", ("no-such-program",))), {"a": Verdict.FAILED})

    def test_a_step_that_hangs_fails_with_the_failures_that_it_has_printed(self):
        steps = step("silent", "sleep 600"), step("loud", "echo '        FAIL [   1.000s] a b'; sleep 600")
        verdicts = self.run_steps(*steps, seconds=600, timeout_factor=3 / timeout(steps[0]))
        self.assertEqual(verdicts, {"silent": Verdict.FAILED, "loud": Verdict.FAILED})
        self.assertIn("timed out", self.runner.results[0].reason)
        self.assertEqual(self.runner.results[1].tally.failures, ["FAIL [   1.000s] a b"])

    def test_a_step_that_outlasts_the_budget_finishes_and_gets_a_higher_estimate(self):
        slow = step("slow", "sleep 4")
        self.assertEqual(self.run_steps(slow, seconds=3), {"slow": Verdict.PASSED})
        self.assertEqual(self.run_steps(slow, seconds=3), {"slow": Verdict.LEFT_OUT})

    def test_a_step_that_cannot_run_here_does_not_keep_the_turn_from_the_others(self):
        steps = [step("absent", "echo 'SKIPPED: no guest'", is_urgent=True), step("good", "true")]
        turns = []
        for _ in range(4):
            record = Record.load(self.workspace.cache / RECORD_FILE)
            runner = Runner(self.workspace, Planner(Sources({}, {}, ""), record))
            runner.run_all(*share_time(runner.planner, steps, time.monotonic(), time.monotonic() + 600))
            turns += [result.step.name for result in runner.results if result.verdict is Verdict.PASSED]
        self.assertEqual(turns, ["absent", "good"] * 2)

    def test_the_full_tier_fails_on_a_skip_that_is_not_listed_even_after_the_gate_has_passed(self):
        no_nova = "echo \"test_a (A.test_a) ... skipped 'Nova is not available'\""
        some = JUNIT.replace("<failure/>", "")
        steps = (
            step("tempest", no_nova),
            step("nova", no_nova),
            step("suite", "echo 'SKIPPED: no guest'"),
            step("some", f"echo '{some}' >\"$ASHLAR_TEST_REPORT\""),
        )
        self.assertEqual(set(self.run_steps(*steps).values()), {Verdict.PASSED})
        verdicts = self.run_steps(*steps, resumes=True, is_strict=True)
        self.assertEqual(list(verdicts.values()), [Verdict.UNCHANGED, *[Verdict.FAILED] * 3])
        self.assertEqual(self.run_steps(steps[0], is_strict=True), {"tempest": Verdict.PASSED})

    def test_a_step_leaves_no_daemon_and_no_temporary_file(self):
        self.run_steps(step("a", 'setsid sleep 600 & echo $! >pid; touch "$TMPDIR/file"; printf %s "$TMPDIR" >scratch'))
        pid, scratch = ((self.workspace.tree / name).read_text().strip() for name in ("pid", "scratch"))
        self.assertFalse(any(processes.variables_of(pid)))
        self.assertFalse(Path(scratch).exists())

    def test_a_process_is_recognised_while_it_starts_another_program(self):
        with subprocess.Popen([*["env"] * 200, "cat"], stdin=subprocess.PIPE, env={"MARK": "1"}) as child:
            for _ in range(200):
                self.assertIn(b"MARK=1", processes.variables_of(str(child.pid)))

    def test_the_copy_gets_a_new_time_exactly_where_the_contents_changed(self):
        checkout, tree = self.workspace.checkout, self.workspace.tree
        for name in ("same", "edited", "deleted"):
            (checkout / name).write_text("1")
        self.workspace.copy_in()
        for name in ("same", "edited"):
            os.utime(tree / name, (5, 5))
        (checkout / "edited").write_text("2")
        os.utime(checkout / "edited", (5, 5))
        (checkout / "deleted").unlink()
        self.workspace.copy_in()
        self.assertEqual(
            {path.name: path.stat().st_mtime > 5 for path in tree.iterdir()}, {"same": False, "edited": True}
        )


class Reading(unittest.TestCase):
    def test_a_test_that_skips_itself_counts_as_skipped_and_keeps_its_reason(self):
        tally = report.read_junit(JUNIT)
        self.assertEqual((tally.passed, tally.failed, tally.failures), (1, 1, ["a bad"]))
        self.assertEqual((tally.skips, tally.notes), (["a m::absent: fio is missing"], ["renew the record"]))

    def test_a_heavy_step_that_has_outgrown_its_turn_is_named(self):
        results = [Result(step(name, ""), Verdict.PASSED, TURN_SECONDS + more) for name, more in (("a", 0), ("b", 1))]
        notes = [line for line in report.summary(results, [], 0).splitlines() if line.startswith("note from")]
        self.assertEqual([note.partition(":")[0] for note in notes], ["note from b"])

    def test_ignored_tests_are_listed_with_their_reasons(self):
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "a.rs").write_text('#[test]\n#[ignore = "a measurement"]\nfn cost() {}\n')
            self.assertEqual(report.ignored_tests(Path(directory), ["a.rs"]), ["a.rs cost: a measurement"])

"""Which steps run, and when a pass counts again."""

import tempfile
import unittest
from dataclasses import replace
from pathlib import Path

from . import arguments
from .hashes import Package, Sources, read_sources
from .model import Files, Step, Tier
from .plan import BUDGET_MINUTES, CORES_BUDGET_MINUTES, Budget, Planner, UnknownStepError, select
from .record import Record
from .steps import SOAK_MINUTES, Numbers, all_steps

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = {
    "types": Package("types/", ()),
    "wire": Package("wire/", ("types",)),
    "control": Package("wire/control/", ("types",)),
    "sim": Package("sim/", ("wire",)),
}
PATHS = ("Cargo.lock", "README.md", "types/src/a.rs", "wire/src/a.rs", "wire/tests/a.rs", "wire/control/src/a.rs")
SIM = Step("sim", Tier.HEAVY, "", ("sim",), inputs=Files(packages=("sim",)), is_deterministic=True)


def sources(*edited):
    return Sources({path: "new" if path in edited else "old" for path in PATHS}, PACKAGES, "rustc")


def heavy(name, watches="types/", **fields):
    return Step(name, Tier.HEAVY, "", (name,), watches=Files(paths=(watches,)), **fields)


def passed(*steps):
    record = Record()
    for time, step in enumerate(steps, 1):
        record.add_pass(step.name, sources().of_inputs(step), sources().of_watched(step), time)
    return record


def admitted(planner, steps, seconds):
    """The steps that the gate adds if each takes as long as estimated."""
    budget, now, names = Budget(planner, seconds), 0, []
    for step in planner.queue(steps):
        if budget.refusal(step, now) is None:
            now += planner.estimate(step)
            names.append(step.name)
    return names


class Skipping(unittest.TestCase):
    def test_a_deterministic_step_runs_again_exactly_when_one_of_its_inputs_changes(self):
        rerun = [path for path in PATHS if not Planner(sources(path), passed(SIM)).is_done(SIM)]
        self.assertEqual(rerun, ["Cargo.lock", "types/src/a.rs", "wire/src/a.rs"])

    def test_other_arguments_another_compiler_and_force_run_it_again(self):
        self.assertFalse(Planner(sources(), passed(SIM)).is_done(replace(SIM, command=("sim", "--ec"))))
        self.assertFalse(Planner(replace(sources(), toolchain="newer"), passed(SIM)).is_done(SIM))
        self.assertFalse(Planner(sources(), passed(SIM), forces=True).is_done(SIM))

    def test_other_steps_are_skipped_only_when_resuming_on_the_same_inputs(self):
        step = heavy("a")
        self.assertFalse(Planner(sources(), passed(step)).is_done(step))
        self.assertTrue(Planner(sources(), passed(step), resumes=True).is_done(step))
        self.assertFalse(Planner(sources("README.md"), passed(step), resumes=True).is_done(step))

    def test_a_failure_cancels_an_earlier_pass(self):
        planner = Planner(sources(), passed(SIM))
        planner.record.add_failure(SIM.name, sources().of_inputs(SIM))
        self.assertEqual((planner.is_done(SIM), planner.is_due(SIM)), (False, True))

    def test_the_record_is_kept_and_a_damaged_one_counts_as_empty(self):
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "record.json")
            passed(SIM).save(path)
            self.assertEqual(Record.load(path), passed(SIM))
            for text in ("", "[]", '{"steps": {"a": 1}}', path.read_text()[:40]):
                path.write_text(text)
                self.assertEqual(Record.load(path), Record())


class Adding(unittest.TestCase):
    def test_the_gate_adds_the_changed_steps_and_the_one_that_has_waited_longest(self):
        steps = [heavy("oldest"), heavy("older"), heavy("changed", "wire/")]
        planner = Planner(sources("wire/src/a.rs"), passed(*steps))
        self.assertEqual(admitted(planner, steps, 100), ["changed", "oldest"])

    def test_without_a_record_it_stays_within_the_budget_and_the_urgent_step_is_first(self):
        steps = [*(heavy(name, seconds=40) for name in "abcd"), heavy("urgent", seconds=10, is_urgent=True)]
        names = admitted(Planner(sources(), Record()), steps, 100)
        self.assertEqual((names[0], len(names)), ("urgent", 3))

    def test_a_first_run_is_charged_for_its_set_up(self):
        step = heavy("a", seconds=10, first_seconds=200)
        self.assertEqual(admitted(Planner(sources(), Record()), [step], 100), [])
        self.assertEqual(admitted(Planner(sources(), passed(step)), [step], 100), ["a"])

    def test_a_step_that_does_not_fit_leaves_its_turn_to_the_next(self):
        steps = [heavy("long", seconds=500), heavy("short", seconds=5)]
        self.assertEqual(admitted(Planner(sources(), passed(*steps)), steps, 100), ["short"])


class Table(unittest.TestCase):
    def test_the_slices_of_the_simulator_run_each_seed_once(self):
        for count, first in ((2000, 0), (1, 0), (205, 7), (100_000, 1_000_000)):
            seeds = {False: [], True: []}
            for step in select(all_steps(Numbers(count, first)), ["simulator"]):
                start = int(step.command[-3])
                seeds["--ec" in step.command] += range(start, start + int(step.command[-1]))
            self.assertEqual(sorted(seeds[False]), list(range(first, first + count)))
            self.assertEqual(sorted(seeds[True]), list(range(first, first + count // 20 + 1)))

    def test_every_package_and_path_that_a_step_names_exists(self):
        real = read_sources(ROOT)
        for step in all_steps(Numbers()):
            for files in filter(None, (step.inputs, step.watches)):
                self.assertLessEqual(set(files.packages), set(real.packages), step.name)
                for prefix in files.paths:
                    self.assertTrue(any(path.startswith(prefix) for path in real.files), f"{step.name}: {prefix}")

    def test_a_step_watches_its_own_script_and_nothing_but_its_inputs(self):
        real = read_sources(ROOT)
        for step in all_steps(Numbers()):
            watched = real.paths_of(step.watches or step.inputs)
            self.assertEqual(watched - real.paths_of(step.inputs), set(), step.name)
            if step.command[0] in real.files:
                self.assertTrue(step.command[0] in watched, step.name)

    def test_names_are_unique_and_heavy_steps_have_an_estimate(self):
        steps = all_steps(Numbers())
        self.assertEqual(len({step.name for step in steps}), len(steps))
        self.assertEqual([step.name for step in select(steps, ["heavy"]) if step.seconds <= 0], [])

    def test_the_soak_is_in_the_full_tier_and_starts_in_the_gate_only_with_time_to_finish(self):
        soak = select(select(all_steps(Numbers()), ["heavy"]), ["soak"])
        planner = Planner(sources(), Record())
        soak = [replace(step, inputs=Files()) for step in soak]
        for minutes in (BUDGET_MINUTES, CORES_BUDGET_MINUTES, SOAK_MINUTES + 5):
            self.assertEqual(admitted(planner, soak, minutes * 60), [])
        self.assertEqual(admitted(planner, soak, 2 * SOAK_MINUTES * 60), ["soak"])

    def test_a_command_keeps_the_arguments_after_its_separator(self):
        command = ["cargo", "test", "-p", "a", "--", "--nocapture", "b"]
        self.assertEqual(arguments.parse(["--exec", *command]).command, command)

    def test_an_unknown_name_is_refused(self):
        with self.assertRaisesRegex(UnknownStepError, "no step 'simulatr'"):
            select(all_steps(Numbers()), ["format", "simulatr"])

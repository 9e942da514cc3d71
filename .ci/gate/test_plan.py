"""Which steps run, and when a pass counts again."""

import os
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from unittest import mock

from . import arguments
from .hashes import Package, Sources, read_sources
from .model import EVERYTHING, FULL_TIER, Files, Step, Tier
from .plan import TURN_SECONDS, Planner, UnknownStepError, select, share_time
from .record import Record
from .skips import ALLOWED
from .steps import SAMPLE_NAMES, Numbers, all_steps

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = {
    "types": Package("types/", ()),
    "wire": Package("wire/", ("types",)),
    "control": Package("wire/control/", ("types",)),
    "sim": Package("sim/", ("wire",)),
}
PATHS = ("Cargo.lock", "README.md", "types/src/a.rs", "wire/src/a.rs", "wire/tests/a.rs", "wire/control/src/a.rs")
SIM = Step("sim", Tier.HEAVY, "", ("sim",), inputs=Files(packages=("sim",)), keeps_pass=True)


def sources(*edited):
    return Sources({path: "new" if path in edited else "old" for path in PATHS}, PACKAGES, "rustc")


def heavy(name, watches="types/", **fields):
    return Step(name, Tier.HEAVY, "", (name,), watches=Files(paths=(watches,)), **fields)


def passed(*steps):
    record = Record()
    for time, step in enumerate(steps, 1):
        record.add_pass(step.name, sources().of_inputs(step), sources().of_watched(step), time)
    return record


def admitted(planner, steps, seconds, limit=None):
    """The steps that the gate adds if each takes as long as estimated."""
    (queue, budget), now, names = share_time(planner, steps, seconds, limit), 0, []
    for step in queue:
        if not planner.is_done(step) and budget.refusal(step, now) is None:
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
            record = replace(passed(SIM), is_turn_owed=True)
            record.save(path)
            self.assertEqual(Record.load(path), record)
            for text in ("", "[]", '{"steps": {"a": 1}}', path.read_text()[:40]):
                path.write_text(text)
                self.assertEqual(Record.load(path), Record())


class Adding(unittest.TestCase):
    def test_the_gate_adds_the_changed_steps_and_the_one_that_has_waited_longest(self):
        steps = [heavy("oldest"), heavy("older"), heavy("changed", "wire/")]
        planner = Planner(sources("wire/src/a.rs"), passed(*steps))
        self.assertEqual(admitted(planner, steps, 100), ["oldest", "changed"])

    def test_without_a_record_it_stays_within_the_budget_and_the_urgent_step_is_first(self):
        steps = [*(heavy(name, seconds=40) for name in "abcd"), heavy("urgent", seconds=10, is_urgent=True)]
        names = admitted(Planner(sources(), Record()), steps, 100)
        self.assertEqual((names[0], len(names)), ("urgent", 3))

    def test_a_first_run_is_charged_for_its_set_up(self):
        step = heavy("a", seconds=10, first_seconds=200)
        self.assertEqual(admitted(Planner(sources(), Record()), [step], 100), [])
        self.assertEqual(admitted(Planner(sources(), passed(step)), [step], 100), ["a"])

    def test_the_turn_comes_although_the_budget_is_used_up_and_nothing_else_does(self):
        steps = [heavy("oldest", seconds=400), heavy("changed", "wire/", seconds=1, is_urgent=True)]
        planner = Planner(sources("wire/src/a.rs"), passed(*steps))
        self.assertEqual(admitted(planner, steps, -180, limit=600), ["oldest"])

    def test_a_budget_that_the_caller_has_chosen_holds_for_the_turn_too(self):
        steps = [heavy("oldest", seconds=400), heavy("changed", "wire/", seconds=5)]
        self.assertEqual(admitted(Planner(sources("wire/src/a.rs"), passed(*steps)), steps, 100), ["changed"])

    def test_a_slow_gate_leaves_the_turn_to_the_next_but_never_twice(self):
        step = heavy("a", seconds=400)
        planner = Planner(sources(), passed(step))
        self.assertEqual([admitted(planner, [step], 0, limit=120) for _ in range(4)], [[], ["a"], [], ["a"]])

    def test_no_turn_goes_to_a_step_whose_pass_still_stands(self):
        steps = [SIM, heavy("a", seconds=400)]
        self.assertEqual(admitted(Planner(sources(), passed(*steps)), steps, 0, limit=600), ["a"])

    def test_a_step_that_fails_keeps_its_turn(self):
        steps = [heavy("bad", seconds=1), heavy("good", seconds=1)]
        planner = Planner(sources(), passed(*steps))
        planner.record.add_failure("bad", "")
        self.assertEqual(admitted(planner, steps, 0, limit=600), ["bad"])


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

    def test_every_heavy_step_fits_into_one_turn(self):
        heavy_steps = select(all_steps(Numbers()), ["heavy"])
        too_long = [step.name for step in heavy_steps if max(step.seconds, step.first_seconds) > TURN_SECONDS]
        self.assertEqual(too_long, [], "divide them with split.py")

    def test_every_heavy_step_gets_its_turn_from_gates_that_have_no_time_left(self):
        steps = [replace(step, inputs=EVERYTHING, watches=None) for step in select(all_steps(Numbers()), ["heavy"])]
        for limit, gates in ((2 * TURN_SECONDS, len(steps)), (0, 2 * len(steps))):
            record, turns = Record(), []
            for gate in range(1, gates + 1):
                planner = Planner(Sources({"README.md": str(gate)}, {}, ""), record)
                for name in admitted(planner, steps, 0, limit):
                    record.add_pass(name, None, "", gate)
                    turns.append(name)
            self.assertCountEqual(turns, [step.name for step in steps])

    def test_each_endurance_run_is_in_the_full_tier_and_has_a_short_run_for_the_gate(self):
        steps = all_steps(Numbers())
        full, heavy_steps = select(steps, [tier.value for tier in FULL_TIER]), select(steps, ["heavy"])
        for name in ("soak", "checker-hosts", "checker-sites"):
            [long], [short] = select(full, [name]), select(heavy_steps, [f"{name}-short"])
            self.assertNotIn(long, heavy_steps)
            self.assertEqual(
                [pair for pair in zip(long.command, short.command, strict=True) if len(set(pair)) > 1], [("30", "2")]
            )

    def test_the_name_of_a_suite_selects_each_of_its_parts_once(self):
        steps = all_steps(Numbers())
        for suite in {step.suite for step in steps} - {None}:
            parts = select(steps, [suite])
            for number, step in enumerate(parts, 1):
                part = step.environment.get("ASHLAR_TEST_PART", step.command[-1])
                self.assertRegex(part, rf"\b{number}/{len(parts)}$", step.name)
        self.assertLess(len(select(steps, ["nova"])), len(select(steps, ["stacks"])))
        self.assertEqual(select(steps, ["nova", "stacks"]), select(steps, ["stacks"]))

    def test_a_stack_depends_on_its_own_suite_and_on_no_other(self):
        stacks = select(all_steps(Numbers()), ["stacks"])
        for step in stacks:
            scripts = {other.command[0] for other in stacks if other.command[0].startswith(step.inputs.paths)}
            self.assertEqual({Path(script).parent for script in scripts}, {Path(step.command[0]).parent}, step.name)

    def test_a_supplied_part_repeats_only_the_steps_that_use_it(self):
        steps = all_steps(Numbers())
        with mock.patch.dict(os.environ, ASHLAR_TEST_PROXMOX="/one"):
            one = read_sources(ROOT)
        with mock.patch.dict(os.environ, ASHLAR_TEST_PROXMOX="/another"):
            another = read_sources(ROOT)
        repeated = [step.name for step in steps if one.of_inputs(step) != another.of_inputs(step)]
        self.assertEqual(repeated, ["proxmox", "proxmox-systemd"])

    def test_each_test_of_the_sample_exists(self):
        for name in SAMPLE_NAMES:
            *modules, test = name.split("::")
            files = (ROOT / "cli/tests").glob(f"*/{'/'.join(modules)}.rs")
            self.assertTrue(any(f"fn {test}()" in file.read_text() for file in files), name)

    def test_each_allowed_skip_names_a_step(self):
        self.assertLessEqual({name for name, _ in ALLOWED}, {step.name for step in all_steps(Numbers())})

    def test_a_command_keeps_the_arguments_after_its_separator(self):
        command = ["cargo", "test", "-p", "a", "--", "--nocapture", "b"]
        self.assertEqual(arguments.parse(["--exec", *command]).command, command)

    def test_an_unknown_name_is_refused(self):
        with self.assertRaisesRegex(UnknownStepError, "no step 'simulatr'"):
            select(all_steps(Numbers()), ["format", "simulatr"])

"""The modes of `./check`."""

import signal
import subprocess
import sys
import time
from argparse import Namespace

from . import arguments, plan, processes, report
from .hashes import Package, hash_files, read_sources
from .model import FULL_TIER, Step, Tier
from .record import Record
from .runner import RECORD_FILE, Runner
from .steps import SIMULATOR, Numbers, all_steps, package_step
from .workspace import Workspace


def list_steps(steps: list[Step]) -> None:
    for step in steps:
        groups = "".join(f" (group {name})" for name in (step.suite, step.group) if name)
        print(f"{step.name:22} {step.tier.value:10} {step.about}{groups}")


def find_package(packages: dict[str, Package], typed: str) -> str:
    for name, package in packages.items():
        if typed in (name, name.removeprefix("ashlar-")) or f"{typed.strip('./')}/" == package.directory:
            return name
    raise plan.UnknownStepError(f"there is no crate {typed!r}; the crates are {', '.join(sorted(packages))}")


def run_gate(runner: Runner, steps: list[Step], minutes: int | None, begin: float) -> None:
    planner = runner.planner
    cores = planner.sources.hash_of(SIMULATOR)
    is_cold = not (runner.workspace.programs / "ashlar").exists()
    # A budget that the caller has chosen is never exceeded.
    limit = None if minutes else begin + plan.SLOW_GATE_MINUTES * 60
    minutes = minutes or plan.budget_minutes(is_cold, cores != planner.record.cores)
    exception = "" if limit is None else ", except for the one that has waited longest"
    print(f"check: the budget is {minutes} minutes; heavy steps are added only within it{exception}", flush=True)
    if not run_steps(runner, steps, plan.select(steps, [Tier.SHORT.value, Tier.GATE.value])):
        return
    planner.record.cores = cores
    # They start only now, so that they cannot slow down the gate's own steps.
    runner.run_all(*plan.share_time(planner, plan.select(steps, [Tier.HEAVY.value]), begin + minutes * 60, limit))


def run_steps(runner: Runner, steps: list[Step], chosen: list[Step]) -> bool:
    runner.run_until_failure(plan.setup_for(steps, chosen))
    if not runner.has_failed:
        runner.run_all([step for step in chosen if step.tier is not Tier.SETUP])
    return not runner.has_failed


def run_command(runner: Runner, steps: list[Step], command: list[str]) -> int:
    """Runs a command in the copy, and brings back the files that it wrote there, such as a renewed record."""
    workspace, before = runner.workspace, runner.planner.sources.files
    if not run_steps(runner, steps, plan.select(steps, ["install" if command[0] == "cargo" else "build"])):
        return 1
    status = subprocess.run(["env", *command], cwd=workspace.tree, env=workspace.environment(), check=False).returncode
    in_checkout = hash_files(workspace.checkout)
    for path, now in hash_files(workspace.tree).items():
        if now == before.get(path):
            continue
        if in_checkout.get(path) == before.get(path):
            workspace.copy_out(path)
            print(f"check: updated {path}")
        else:
            print(f"check: {path} was edited meanwhile and is kept; the command's version is {workspace.tree / path}")
    return status


def check(options: Namespace, workspace: Workspace, steps: list[Step], numbers: Numbers) -> int:
    # Before the lock, so that a mistyped name is refused at once.
    names = [name for word in options.only or () for name in word.split(",")]
    chosen = plan.select(steps, [tier.value for tier in FULL_TIER] if options.full else names or [Tier.SHORT.value])
    with workspace.lock():
        begin = time.monotonic()
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: processes.interrupted.set())
        workspace.copy_in()
        sources = read_sources(workspace.tree)
        record = Record.load(workspace.cache / RECORD_FILE)
        planner = plan.Planner(sources, record, options.resume, options.force)
        runner = Runner(workspace, planner, is_strict=options.full, timeout_factor=numbers.rounds)
        if options.command:
            return run_command(runner, steps, options.command)
        if options.package is not None:
            package = find_package(sources.packages, options.package)
            chosen = [package_step(numbers, package, options.filter, options.unit)]
        if options.gate:
            run_gate(runner, steps, options.budget, begin)
        else:
            run_steps(runner, steps, chosen)
        has_run_tests = any(result.step.name == "tests" and result.seconds for result in runner.results)
        ignored = report.ignored_tests(workspace.tree, list(sources.files)) if has_run_tests else []
        print(report.summary(runner.results, ignored, time.monotonic() - begin))
    if processes.interrupted.is_set():
        print("check: interrupted; add --resume to continue")
        return 130
    print("check: FAILED" if runner.has_failed else "check: all passed")
    return int(runner.has_failed)


def main() -> int:
    options = arguments.parse(sys.argv[1:])
    given = {name: getattr(options, name) for name in ("seeds", "first_seed", "rounds")}
    numbers = Numbers(**{name: value for name, value in given.items() if value is not None})
    workspace = Workspace.of_this_checkout()
    steps = all_steps(numbers)
    if options.list:
        list_steps(steps)
        return 0
    try:
        return check(options, workspace, steps, numbers)
    except plan.UnknownStepError as error:
        print(f"check: {error}", file=sys.stderr)
        return 2
    except subprocess.CalledProcessError as error:
        print(f"check: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())

"""The command line of `./check`."""

import argparse

DESCRIPTION = """\
Without options, run the short check: formatting, the unit, model and crash tests, some seeds of the simulator, and one
process test of each feature."""
GATE = """\
run what CI runs: the short check, the lints, the other process tests, more seeds, the heavy step that has waited
longest and, within a time budget, those whose code has changed"""


def positive(text: str) -> int:
    if not text.isascii() or not text.isdigit() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number of at least 1")
    return int(text)


def not_negative(text: str) -> int:
    return 0 if text == "0" else positive(text)


def parse(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./check", description=DESCRIPTION, allow_abbrev=False)
    add, add_mode = parser.add_argument, parser.add_mutually_exclusive_group().add_argument
    add_mode("--gate", action="store_true", help=GATE)
    add_mode("--full", action="store_true", help="run the gate and all heavy and endurance steps; a skip fails it")
    add_mode("--only", action="append", metavar="STEP", help="run a step, a group or a tier; repeat it or use commas")
    add_mode("-p", "--package", metavar="CRATE", help="build and run the tests of one crate, by name or directory")
    add_mode("--list", action="store_true", help="list the steps")
    add_mode(
        "--exec",
        nargs=argparse.REMAINDER,
        dest="command",
        help="run cargo, or build and run one of our binaries, with the gate's target directory",
    )
    add("filter", nargs="?", metavar="FILTER", help="with -p: only the tests whose names contain this")
    add("--unit", action="store_true", help="with -p: only the unit tests")
    add("--resume", action="store_true", help="skip every step that has passed on the same inputs")
    add("--force", action="store_true", help="run deterministic steps even if they have passed on the same inputs")
    add("--budget", type=positive, metavar="MINUTES", help="a time budget that no heavy step may exceed")
    add("--seeds", type=positive, metavar="N", help="seeds of the simulator in the full tier (default: 2000)")
    add("--first-seed", type=not_negative, metavar="S", help="the first of these seeds (default: 0)")
    add("--rounds", type=positive, metavar="R", help="repetitions of the randomised tests (default: 1)")
    # argparse would end the command at its first `--`.
    end = words.index("--exec") + 1 if "--exec" in words else len(words)
    options = parser.parse_args(words[:end])
    if options.command is not None:
        options.command += words[end:]

    has_seeds = options.seeds is not None or options.first_seed is not None
    runs_steps = options.package is None and options.command is None and not options.list
    # These numbers describe the full tier, so they ask for it unless something else was asked for.
    options.full |= runs_steps and not options.only and not options.gate and (has_seeds or options.rounds is not None)
    for is_wrong, message in (
        (options.package is None and (options.filter or options.unit), "FILTER and --unit need -p CRATE"),
        (options.resume and options.force, "--resume and --force contradict each other"),
        (not runs_steps and (options.resume or options.force), "--resume and --force apply only to steps"),
        (options.package is not None and has_seeds, "--seeds and --first-seed do not apply to -p"),
        (options.command is not None and (has_seeds or options.rounds), "--exec takes no numbers"),
        (options.budget and not options.gate, "--budget applies only to --gate"),
        (options.command == [], "--exec needs a command"),
    ):
        if is_wrong:
            parser.error(message)
    return options

"""What a step is, and how it can end."""

from dataclasses import dataclass, field
from enum import Enum


class Tier(Enum):
    """When a step runs."""

    SETUP = "setup"
    """Before all others, which do not run if it fails."""
    SHORT = "short"
    """In every `./check`."""
    GATE = "gate"
    """In `./check --gate`, which CI runs."""
    HEAVY = "heavy"
    """In the full tier, and in the gate as far as the budget allows, or when it has waited longest."""
    ENDURANCE = "endurance"
    """Only in the full tier, because it cannot be split into turns: its length is its purpose, or it has a build."""
    ON_REQUEST = "on-request"
    """Only when `--only` names it."""


FULL_TIER = (Tier.SHORT, Tier.GATE, Tier.HEAVY, Tier.ENDURANCE)


@dataclass(frozen=True)
class Files:
    """A set of files: the sources of some packages and of all that they depend on, and some paths."""

    packages: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()
    """Prefixes of paths relative to the repository. The empty prefix is the whole repository."""

    def plus(self, *paths: str) -> "Files":
        return Files(self.packages, self.paths + paths)

    def __or__(self, other: "Files") -> "Files":
        return Files(self.packages + other.packages, self.paths + other.paths)


EVERYTHING = Files(paths=("",))


@dataclass(frozen=True)
class Step:
    name: str
    tier: Tier
    about: str
    command: tuple[str, ...]
    environment: dict[str, str] = field(default_factory=dict)
    group: str | None = None
    """A name that selects this step together with related ones."""
    inputs: Files = EVERYTHING
    """Everything that can change the result."""
    watches: Files | None = None
    """The code that a heavy step is there to test, if that is less than its inputs. A change makes the step due."""
    seconds: int = 0
    """How long a heavy step takes on two cores."""
    first_seconds: int = 0
    """How much longer its first run on a machine takes."""
    keeps_pass: bool = False
    """A pass stands until the inputs change, because a repeat would take minutes and show little or nothing new."""
    is_background: bool = False
    """It only computes, and runs at the lowest priority beside the steps that mostly wait for daemons."""
    is_urgent: bool = False
    """When it is due, it gets the budget before the other due steps."""
    needs_build: bool = True
    suite: str | None = None
    """The name of the suite that this step is a part of, which selects all its parts."""


class Verdict(Enum):
    PASSED = "passed"
    FAILED = "FAILED"
    UNCHANGED = "skipped"
    LEFT_OUT = "left out"


@dataclass
class Tally:
    """What the tests of a step reported."""

    passed: int = 0
    failed: int = 0
    skips: list[str] = field(default_factory=list)
    """A line with the reason for each test that skipped itself."""
    failures: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Result:
    step: Step
    verdict: Verdict
    seconds: float = 0.0
    reason: str = ""
    tally: Tally = field(default_factory=Tally)

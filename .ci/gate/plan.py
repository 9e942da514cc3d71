"""Decides which steps run. It does no I/O."""

from dataclasses import dataclass

from .hashes import Sources, digest
from .model import Step, Tier
from .record import Record

BUDGET_MINUTES = 17
CORES_BUDGET_MINUTES = 25
"""After a change to the cores or below them, which rebuilds most packages and repeats the simulator's steps."""
COLD_BUDGET_MINUTES = 60
HOUR = 3600


class UnknownStepError(Exception):
    pass


def budget_minutes(is_cold: bool, have_cores_changed: bool) -> int:
    if is_cold:
        return COLD_BUDGET_MINUTES
    return CORES_BUDGET_MINUTES if have_cores_changed else BUDGET_MINUTES


def timeout(step: Step) -> int:
    """After how many seconds a step counts as hung. It leaves room for a slow machine that also runs the other lane."""
    return HOUR // 2 + 4 * (step.seconds + step.first_seconds) if step.seconds else 2 * HOUR


def select(steps: list[Step], names: list[str]) -> list[Step]:
    """The steps that have one of these names, or belong to a group or a tier that has."""

    def names_of(step: Step) -> set[str | None]:
        return {step.name, step.group, step.tier.value}

    for name in names:
        if not any(name in names_of(step) for step in steps):
            raise UnknownStepError(f"there is no step {name!r}; ./check --list shows all steps")
    return [step for step in steps if names_of(step) & set(names)]


def setup_for(steps: list[Step], chosen: list[Step]) -> list[Step]:
    needs_build = any(step.needs_build for step in chosen)
    return [step for step in steps if step.tier is Tier.SETUP and (needs_build or not step.needs_build)]


@dataclass(frozen=True)
class Planner:
    sources: Sources
    record: Record
    resumes: bool = False
    forces: bool = False

    def is_done(self, step: Step) -> bool:
        """Whether an earlier pass on the same inputs stands for this run."""
        if self.forces or step.tier is Tier.SETUP or not (step.is_deterministic or self.resumes):
            return False
        return self.sources.of_inputs(step) in self.record.of(step.name).inputs

    def is_due(self, step: Step) -> bool:
        """Whether the code under the step has changed since its last pass. Without a pass on record, it has."""
        return self.record.of(step.name).watched != self.sources.of_watched(step)

    def estimate(self, step: Step) -> int:
        history = self.record.of(step.name)
        return max(step.seconds + (0 if history.passed_at else step.first_seconds), round(history.seconds))

    def queue(self, heavy: list[Step]) -> list[Step]:
        """The order in which the gate offers its remaining time: due steps first, and the longest unrun first."""
        # Machines without a record would all leave out the same steps, so ties are broken by the state of the sources.
        salt = digest(self.sources.files)

        def rank(step: Step) -> tuple[bool, bool, float, str]:
            is_due = self.is_due(step)
            passed_at = self.record.of(step.name).passed_at
            return not is_due, not (is_due and step.is_urgent), passed_at, digest((salt, step.name))

        return sorted(heavy, key=rank)


@dataclass
class Budget:
    """Admits heavy steps to the gate: each due step that fits, and one of the others."""

    planner: Planner
    deadline: float
    has_rotated: bool = False

    def refusal(self, step: Step, now: float) -> str | None:
        """Why the step is left out. If it is not, the caller runs it."""
        is_due = self.planner.is_due(step)
        if not is_due and self.has_rotated:
            return "its code is unchanged, and another step has its turn"
        needed, left = self.planner.estimate(step), max(0, round(self.deadline - now))
        if needed > left or left == 0:
            return f"{'it is due' if is_due else 'its code is unchanged'}; it needs {needed} s, and {left} s are left"
        self.has_rotated |= not is_due
        return None

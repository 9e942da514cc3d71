"""Decides which steps run. It does no I/O."""

from dataclasses import dataclass

from .hashes import Sources, digest
from .model import Step, Tier
from .record import Record

BUDGET_MINUTES = 17
CORES_BUDGET_MINUTES = 25
"""After a change to the cores or below them, which rebuilds most packages and repeats the simulator's steps."""
COLD_BUDGET_MINUTES = 60
TURN_SECONDS = 8 * 60
"""The longest that a heavy step may take, and so the most that its turn adds to a gate that has used up its budget."""
SLOW_GATE_MINUTES = 30
"""A turn that would end later than this is left to the next gate."""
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
    """The steps that have one of these names, or belong to a suite, a group or a tier that has."""

    def names_of(step: Step) -> set[str | None]:
        return {step.name, step.suite, step.group, step.tier.value}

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
        if self.forces or step.tier is Tier.SETUP or not (step.keeps_pass or self.resumes):
            return False
        return self.sources.of_inputs(step) in self.record.of(step.name).inputs

    def is_due(self, step: Step) -> bool:
        """Whether the code under the step has changed since its last pass. Without a pass on record, it has."""
        return self.record.of(step.name).watched != self.sources.of_watched(step)

    def estimate(self, step: Step) -> int:
        history = self.record.of(step.name)
        return max(step.seconds + (0 if history.passed_at else step.first_seconds), round(history.seconds))

    def waits_since(self, step: Step) -> float:
        """A step that cannot run on this machine uses up its turn. One that fails keeps it, and so is not forgotten."""
        history = self.record.of(step.name)
        return max(history.passed_at, history.skipped_at)

    def queue(self, heavy: list[Step]) -> list[Step]:
        """The order in which the gate offers its remaining time: due steps first, and the longest unrun first."""
        # Machines without a record would all leave out the same steps, so ties are broken by the state of the sources.
        salt = digest(self.sources.files)

        def rank(step: Step) -> tuple[bool, bool, float, str]:
            is_due = self.is_due(step)
            return not is_due, not (is_due and step.is_urgent), self.waits_since(step), digest((salt, step.name))

        return sorted(heavy, key=rank)


@dataclass
class Budget:
    """Admits heavy steps to the gate: the one whose turn it is, and each due step that fits."""

    planner: Planner
    deadline: float
    turn: Step | None = None
    turn_deadline: float | None = None
    """The turn may last until then, and beyond that in every second gate. Without it, `deadline` holds for it too."""

    def refusal(self, step: Step, now: float) -> str | None:
        """Why the step is left out. If it is not, the caller runs it."""
        needed, left = self.planner.estimate(step), max(0, round(self.deadline - now))
        has_turn, record = step == self.turn, self.planner.record
        if has_turn and self.turn_deadline is not None:
            record.is_turn_owed = now + needed > max(self.deadline, self.turn_deadline) and not record.is_turn_owed
            return f"it needs {needed} s, and this gate was slow; the next one runs it" if record.is_turn_owed else None
        if not has_turn and not self.planner.is_due(step):
            return "its code is unchanged, and another step has its turn"
        if needed > left or left == 0:
            return f"{'it is its turn' if has_turn else 'it is due'}; it needs {needed} s, and {left} s are left"
        return None


def share_time(planner: Planner, heavy: list[Step], deadline: float, limit: float | None) -> tuple[list[Step], Budget]:
    """The heavy steps in the order in which to offer them to the budget.

    The turn is first, so that it exceeds the budget only if the gate's own steps have left too little.
    """
    queue = planner.queue(heavy)
    turn = min((step for step in queue if not planner.is_done(step)), key=planner.waits_since, default=None)
    return sorted(queue, key=lambda step: step != turn), Budget(planner, deadline, turn, limit)

"""Reads the alert rules and the boards."""

import json
import re
from pathlib import Path
from typing import Any

from manual.pages import ROOT

PROMETHEUS = ROOT / "integrations/prometheus"
RULES = PROMETHEUS / "ashlar-alerts.yml"
RULE_TESTS = PROMETHEUS / "ashlar-alerts.test.yml"
CONFIGURATION = PROMETHEUS / "prometheus.yml"


def find_all(pattern: str, path: Path) -> list[str]:
    """Fails without a match, so that a change of the file's layout cannot empty a test."""
    found = re.findall(pattern, path.read_text())
    assert found, f"{path} has no match for {pattern}"
    return found


def boards() -> list[Any]:
    paths = sorted(ROOT.glob("integrations/grafana/*.json"))
    assert paths, "there are no boards"
    return [json.loads(path.read_text()) for path in paths]

"""Checks the rules and the boards without a cluster."""

import subprocess
import unittest
from itertools import product

from manual.pages import ROOT, anchors

from .shipped import CONFIGURATION, RULE_TESTS, RULES, boards, find_all

ALERTS = find_all(r"- alert: (\w+)", RULES)
CODES = find_all(r'= "([A-Z_]+)",', ROOT / "monitoring/health/src/code.rs")


class Rules(unittest.TestCase):
    def test_promtool(self) -> None:
        subprocess.run(["promtool", "check", "config", "--lint-fatal", CONFIGURATION], check=True)
        subprocess.run(["promtool", "test", "rules", RULE_TESTS], check=True)

    def test_every_alert_is_tested_and_documented(self) -> None:
        self.assertCountEqual(find_all(r"- alertname: (\w+)", RULE_TESTS), ALERTS)
        self.assertEqual(set(find_all(r"Ashlar[A-Z]\w+", ROOT / "docs/reference/alerts.md")), set(ALERTS))

    def test_every_health_code_has_one_alert(self) -> None:
        matched = "|".join(find_all(r'ashlar:problems\{code=~?"(.*)"', RULES)).split("|")
        # Maintenance is planned, and a missing leader cannot report itself.
        self.assertCountEqual([*matched, "HOST_MAINTENANCE", "MDS_NO_LEADER"], CODES)

    def test_every_runbook_entry_exists(self) -> None:
        links = find_all(r"runbook_url: file:///usr/share/doc/ashlar/(.*)", RULE_TESTS)
        self.assertEqual(len(links), len(ALERTS))
        for link in links + [f"docs/reference/health.md#{code.lower()}" for code in CODES]:
            page, anchor = link.split("#")
            self.assertIn(anchor, anchors((ROOT / page).read_text()))

    def test_panels_do_not_overlap_and_show_one_cluster(self) -> None:
        for board in boards():
            free = set(product(range(24), range(200)))
            for panel in board["panels"]:
                x, y, width, height = (panel["gridPos"][key] for key in "xywh")
                cells = set(product(range(x, x + width), range(y, y + height)))
                self.assertTrue(cells <= free, panel["title"])
                free -= cells
                for target in panel["targets"]:
                    self.assertIn('{cluster="$cluster"', target["expr"])

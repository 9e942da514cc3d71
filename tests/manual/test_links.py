"""The link check reports broken references, and only those."""

import tempfile
import unittest
from pathlib import Path

from .links import broken


class Links(unittest.TestCase):
    def broken_in(self, name: str, text: str) -> list[str]:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (root / "docs/decisions").mkdir(parents=True)
        (root / "docs/decisions/001-log.md").touch()
        (root / "docs/a.md").write_text("# A host's `disk`\n\n## Twice\n\n## Twice\n\n```sh\n# comment\n```\n")
        (root / name).write_text(text)
        return list(broken(root, root / name))

    def test_missing_pages_and_anchors_are_reported(self) -> None:
        good = ["a.md", "a.md#a-hosts-disk", "a.md#twice-1", "#own", "decisions/", "https://example.org/x"]
        bad = ["c.md", "a.md#comment", "a.md#twice-2", "#twice"]
        text = "# Own\n\n`[code](ignored)`\n" + "".join(f"[`text`]({link})\n" for link in good + bad)
        self.assertEqual(self.broken_in("docs/b.md", text), bad)

    def test_stale_citations_in_sources_are_reported(self) -> None:
        good = '// docs/a.md#twice, decision 001, "Twice" in docs/a.md.\n'
        bad = '// docs/c.md, \\"No more\\" in docs/a.md, decision 002, docs/decisions/003.\n'
        expected = ["docs/c.md", "docs/a.md#no-more", "decision 002", "decision 003"]
        self.assertEqual(self.broken_in("lib.rs", good + bad), expected)

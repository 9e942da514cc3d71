"""The checks of the release test fail when something is missing or damaged."""

import tempfile
import unittest
from pathlib import Path

import binaries
import interface
from checks import require_preserved, require_same_bytes
from command_line import CommandLine
from json_keys import key_paths


class DetectionTest(unittest.TestCase):
    def test_each_missing_item_is_named_and_new_items_are_allowed(self):
        interface.require_subset({"a"}, {"a", "b"})
        with self.assertRaisesRegex(AssertionError, r"missing:\n  b\n  c$"):
            interface.require_subset({"a", "b", "c"}, {"a", "d"})

    def test_the_parser_probes_reject_what_the_binary_lacks(self):
        present = {"command ashlar volume show", "option ashlar volume create --size", "switch ashlar scrub --deep"}
        absent = {
            "command ashlar no-such-command",
            # The last word is a valid positional argument, which must not pass as a subcommand.
            "command ashlar volume show disk",
            "option ashlar volume create --no-such-flag",
            "option ashlar scrub --deep",
            "switch ashlar volume create --size",
            "switch ashlar volume create -Z",
            "accepts ashlar volume create --provision=no-such-mode",
            "accepts ashlar volume show 1 1",
            "accepts ashlar qos set 1 no_such_setting=1",
        }
        with tempfile.TemporaryDirectory() as home:
            self.assertEqual(CommandLine(binaries.released(), Path(home)).supported(present | absent), present)

    def test_key_paths_leave_out_data_and_transient_contents(self):
        output = [{"name": "a", "origin": None, "merges": [{"id": 1}]}, {"origin": {"size": 1}}]
        self.assertEqual(set(key_paths(output)), {".[].name", ".[].origin", ".[].origin.size", ".[].merges"})

    def test_a_changed_byte_or_length_is_found(self):
        with self.assertRaisesRegex(AssertionError, "offset 8192"):
            require_same_bytes("disk", bytes(9000) + b"x", bytes(9001))
        with self.assertRaisesRegex(AssertionError, "1 bytes instead of 2"):
            require_same_bytes("disk", bytes(1), bytes(2))

    def test_a_changed_setting_is_found_and_new_keys_are_allowed(self):
        before = {"qos": [{"weight": 1}]}
        require_preserved("volume", {"qos": [{"weight": 1, "new": 2}]}, before)
        for after in ({}, {"qos": []}, {"qos": [{}]}, {"qos": [{"weight": 2}]}, {"qos": None}):
            with self.subTest(after), self.assertRaisesRegex(AssertionError, r"volume\.qos"):
                require_preserved("volume", after, before)

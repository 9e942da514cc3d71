"""The last release's interface is a subset of today's."""

import tempfile
import tomllib
import unittest
from pathlib import Path

import binaries
import command_line
import config_keys
import interface
from checks import require_preserved


class InterfaceTest(unittest.TestCase):
    def setUp(self):
        self.binary = binaries.current()
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_commands_and_flags(self):
        released = interface.recorded(*command_line.KINDS)
        interface.require_subset(released, command_line.CommandLine(self.binary, self.home).supported(released))

    def test_configuration_keys(self):
        interface.require_subset(interface.recorded("config"), config_keys.collect(self.binary, self.home))

    def test_configuration_files_with_optional_keys_keep_their_meaning(self):
        files = list(Path(__file__).parent.glob("configs/*/*"))
        self.assertTrue(files)
        for file in files:
            with self.subTest(file):
                released = self.effective_config(binaries.released(), file)
                require_preserved(file.name, self.effective_config(self.binary, file), released)

    def test_json_keys_routes_metrics_and_environment_variables(self):
        released = interface.recorded("json", "route", "variable", "field", "metric")
        interface.require_subset(released, interface.collect_from_cluster(self.binary))

    def effective_config(self, binary, file):
        result = binaries.run(binary, [file.stem, "--config", str(file), "--print-config"], self.home)
        self.assertEqual(result.returncode, 0, result.stderr)
        return tomllib.loads(result.stdout)

"""OpenTofu runs the configuration and the commands of the manual."""

import os
import re
import shutil
import subprocess
import sys
import unittest
from pathlib import Path

from .case import Case, image
from .stack import MEMBER, PAGE, documented, site

PLUGINS = Path(os.environ["TOFU_PLUGINS"])


@unittest.skipUnless(PLUGINS.exists(), "OpenTofu is not installed")
class OpenTofu(Case):
    def setUp(self):
        self.directory = site.directory / "tofu"
        self.directory.mkdir()
        (self.directory / "main.tf").write_text(documented("hcl"))
        # The packaged provider is filed under its former address.
        [packaged] = PLUGINS.glob("*/*/openstack")
        required = subprocess.check_output(("tofu", "providers"), cwd=self.directory, text=True)
        shutil.copytree(packaged, self.directory / "plugins" / re.search(r"provider\[(.*)\]", required)[1])

    def shell(self, script):
        openrc = {f"OS_{key.upper()}": value for key, value in MEMBER.items()}
        options = {"TF_VAR_image_id": image(), "TF_CLI_ARGS_init": "-plugin-dir=plugins", "TF_CLI_ARGS": "-no-color"}
        site.run("tofu", "env", f"--chdir={self.directory}", "bash", "-c", script, **openrc, **options)

    def follow(self, heading):
        self.shell(subprocess.check_output((sys.executable, "-m", "manual.examples", PAGE, heading), text=True))

    def test_create_grow_destroy(self):
        self.follow("Creating volumes with OpenTofu")
        root = self.created("volume", "root", size=5, bootable="true")
        data = self.created("volume", "data", size=1, metadata={"purpose": "database"})
        self.assert_holds_image(root)
        self.follow("Growing a volume with OpenTofu")
        self.expect("volume", data, size=2)
        with self.assertRaisesRegex(RuntimeError, "Error extending"):
            self.shell("tofu apply -auto-approve -var size=1")
        self.expect("volume", data, size=2)
        self.follow("Deleting volumes with OpenTofu")
        for volume in (root, data):
            self.expect("volume", volume, "gone")

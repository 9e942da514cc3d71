"""OpenTofu creates, grows and deletes the volumes of main.tf."""

import os
import re
import shutil
import subprocess
import unittest
from pathlib import Path

from .case import Case, image
from .stack import MEMBER, site

PLUGINS = Path(os.environ["TOFU_PLUGINS"])
# The plan fails if the volumes differ from the configuration.
APPLY = "tofu apply -auto-approve && tofu plan -detailed-exitcode"


@unittest.skipUnless(PLUGINS.exists(), "OpenTofu is not installed")
class OpenTofu(Case):
    def setUp(self):
        self.directory = site.directory / "tofu"
        self.directory.mkdir()
        shutil.copy(Path(__file__).with_name("main.tf"), self.directory)
        # The packaged provider is filed under its former address.
        [packaged] = PLUGINS.glob("*/*/openstack")
        required = subprocess.check_output(("tofu", "providers"), cwd=self.directory, text=True)
        shutil.copytree(packaged, self.directory / "plugins" / re.search(r"provider\[(.*)\]", required)[1])

    def shell(self, script):
        openrc = {f"OS_{key.upper()}": value for key, value in MEMBER.items()}
        options = {"TF_VAR_image_id": image(), "TF_CLI_ARGS_init": "-plugin-dir=plugins", "TF_CLI_ARGS": "-no-color"}
        site.run("tofu", "env", f"--chdir={self.directory}", "bash", "-c", script, **openrc, **options)

    def test_create_grow_destroy(self):
        self.shell(f"tofu init && {APPLY}")
        root = self.created("volume", "root", size=5, bootable="true")
        data = self.created("volume", "data", size=1, metadata={"purpose": "database"})
        self.assert_holds_image(root)
        self.shell(f"echo 'size = 2' >terraform.tfvars && {APPLY}")
        self.expect("volume", data, size=2)
        with self.assertRaisesRegex(RuntimeError, "Error extending"):
            self.shell("tofu apply -auto-approve -var size=1")
        self.expect("volume", data, size=2)
        self.shell("tofu destroy -auto-approve")
        for volume in (root, data):
            self.expect("volume", volume, "gone")

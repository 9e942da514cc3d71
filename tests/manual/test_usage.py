"""The usage check finds mistakes wherever the manual can name a command. It needs `ashlar` on the PATH."""

import unittest

from .usage import invocations, unknown

PAGE = """Run `ashlar
stats`, `ashlar osd explode 1` or `volume attach --gently`.

    $ ashlar volume create db --size 1G --deep    # --comment

```sh
rbd export --no-progress db - | ashlar volume import - db \\
    --fast
cargo build --package ashlar --release
```
"""


class Usage(unittest.TestCase):
    def test_unknown_commands_and_options_are_reported(self) -> None:
        found = [word for arguments in invocations(PAGE) for word in unknown(arguments)]
        self.assertCountEqual(found, ["stats", "explode", "--gently", "--deep", "--fast"])

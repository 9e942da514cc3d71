"""Cinder's plugin for tempest leaves out 23 of its 125 tests of roles, for bugs of Cinder. With this folder in PYTHONPATH they run."""

from tempest.lib import decorators

decorators.skip_because = lambda *_, **__: lambda test: test

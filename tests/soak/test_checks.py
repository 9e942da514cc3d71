"""The soak's checks find what they are there for. These tests need no cluster."""

import mmap
import os
import unittest
from contextlib import ExitStack

from checks import BLOCK
from nbd_client import MIB

from .history import History
from .resident import Copies
from .tasks import FatalError
from .usage import Stored, process_leaks, sample, stored_leaks


def blocks(letters):
    return b"".join(letter.encode() * BLOCK for letter in letters)


class Instants(unittest.TestCase):
    def setUp(self):
        self.history = History(blocks("...."))
        for block, letters in ((0, "a"), (1, "bb"), (3, "c"), (0, "d")):
            self.history.send(block, blocks(letters))
            self.history.acknowledge()

    def accepts(self, letters, *bounds):
        try:
            self.history.require_instant("image", blocks(letters), *bounds)
        except FatalError:
            return False
        return True

    def test_each_prefix_and_each_part_of_the_next_request_is_an_instant(self):
        for letters in ("....", "a...", "a.b.", "ab..", "abb.", "abbc", "dbbc"):
            self.assertTrue(self.accepts(letters, 0), letters)

    def test_a_lost_write_foreign_data_and_a_wrong_size_are_found(self):
        for letters in (".bb.", "a.bc", "dbb.", "abbx", "bbbc", "dbb", "dbbc."):
            self.assertFalse(self.accepts(letters, 0), letters)

    def test_an_instant_outside_the_bounds_is_found(self):
        images = ("a...", "ab..", "abb.", "abbc", "dbbc")
        self.assertEqual([letters for letters in images if self.accepts(letters, 2, 2)], ["abb.", "abbc"])
        self.assertEqual([letters for letters in images if self.accepts(letters, 4)], ["dbbc"])

    def test_a_stale_read_is_found(self):
        self.history.require_current("read", blocks("bc"), 2)
        with self.assertRaisesRegex(FatalError, "block 0"):
            self.history.require_current("read", blocks("ab"), 0)

    def test_a_copy_must_be_newer_than_the_listing_before_its_predecessor_appeared(self):
        listed = set()
        copies = Copies("backups", lambda: listed, bytes)
        for acknowledged, names in ((10, ""), (20, "a"), (30, ""), (40, "b"), (50, "c")):
            listed.update(names)
            self.assertEqual(copies.update(acknowledged), list(names))
        self.assertEqual(copies.known, {"a": 0, "b": 10, "c": 30})


class Leaks(unittest.TestCase):
    def leaks_of(self, allocate):
        before = {"osd.1": sample(os.getpid())}
        with ExitStack() as held:
            allocate(held)
            return process_leaks(before, {"osd.1": sample(os.getpid())})

    def test_leaked_memory_and_descriptors_are_found(self):
        self.assertFalse(self.leaks_of(lambda held: None))
        self.assertTrue(self.leaks_of(lambda held: held.enter_context(mmap.mmap(-1, 20 * MIB)).write(bytes(20 * MIB))))
        self.assertTrue(self.leaks_of(lambda held: [held.callback(os.close, os.dup(2)) for _ in range(5)]))

    def test_one_layer_one_block_of_data_and_a_grown_index_are_found(self):
        def stored(layers=1, data=0, used=0):
            return Stored({"layers": {"db": layers}, "osd.1 data": data}, {"osd.1": used})

        self.assertFalse(stored_leaks(stored(), stored(used=BLOCK)))
        for now in (stored(layers=2), stored(data=BLOCK), stored(used=2 * MIB)):
            self.assertEqual(len(stored_leaks(stored(), now)), 1)

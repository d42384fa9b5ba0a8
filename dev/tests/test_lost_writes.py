"""The trace of a process explains its files, even if a thread still changes them at the exit."""

import os
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))
from harness.waiting import wait_for
from lost_writes import STRACE, Call, Disk, calls, is_complete

WRITER = """
import itertools, os, sys, threading
begun = threading.Semaphore(0)
def write(prefix):
    # One thread names its files from the folder's descriptor, as an atomic replacement does.
    folder = os.open(sys.argv[1], os.O_DIRECTORY) if prefix == "a" else None
    for number in itertools.count():
        path = f"{prefix}{number}" if folder else f"{sys.argv[1]}/{prefix}{number}"
        file = os.open(f"{path}.new", os.O_WRONLY | os.O_CREAT, dir_fd=folder)
        os.write(file, b"data")
        os.rename(f"{path}.new", path, src_dir_fd=folder, dst_dir_fd=folder)
        begun.release()
for prefix in "ab":
    threading.Thread(target=write, args=[prefix]).start()
for _ in range(4):
    begun.acquire()
os._exit(0)
"""


def contents(folder):
    return {it.name: it.read_bytes() for it in folder.iterdir()}


class Trace(unittest.TestCase):
    def check(self, work):
        root, trace = work / "disk", work / "trace"
        root.mkdir()
        trace.touch()
        with subprocess.Popen([*STRACE, "-o", trace, sys.executable, "-IS", "-c", WRITER, root], process_group=0) as process:
            try:
                wait_for("the exit", lambda: process.poll() is not None or is_complete(trace), 0.01)
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
        disk = Disk(root)
        for call in filter(disk.concerns, calls(trace)):
            disk.apply(call)
        disk.top.save(work / "copy", random.Random(1), 1)
        self.assertGreaterEqual(len(contents(root)), 4)
        self.assertEqual(contents(work / "copy"), contents(root))

    def test_a_signal_loses_no_call(self):
        with tempfile.TemporaryDirectory() as folder:
            trace = pathlib.Path(folder, "trace")
            trace.write_text("7  --- SIGTERM {} ---\n8  fsync(3 <unfinished ...>\n)      = 0\n")
            self.assertEqual(list(calls(trace)), [Call("fsync", "3", 0)])

    def test_an_exit_loses_no_call(self):
        for _ in range(20):
            with tempfile.TemporaryDirectory() as folder:
                self.check(pathlib.Path(folder).resolve())

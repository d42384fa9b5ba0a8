"""Runs commands and servers, and cleans up after them. The functions that measure a process need Linux."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

from .waiting import TIMEOUT_S, CallError, T, until

Process = subprocess.Popen[bytes]


def run(*command: object, timeout_s: float | None = TIMEOUT_S, **options: Any) -> str:
    """Returns the output of a command, or raises `CallError`. `options` are those of `subprocess.run`."""
    words = list(map(str, command))
    done = subprocess.run(words, capture_output=True, text=True, timeout=timeout_s, check=False, **options)
    if done.returncode:
        raise CallError(f"{shlex.join(words)} has failed:\n{done.stdout[-2000:]}{done.stderr}")
    return str(done.stdout)


def spawn(command: Sequence[object], log: Path, append: bool = False, **options: Any) -> Process:
    """Starts a process that prints to `log`. `options` are those of `subprocess.Popen`."""
    with log.open("a" if append else "w") as file:
        return subprocess.Popen(list(map(str, command)), stdin=subprocess.DEVNULL, stdout=file, stderr=file, **options)


def stop(process: Process, timeout_s: float = TIMEOUT_S) -> int:
    """Sends SIGTERM, and returns the exit status."""
    process.terminate()
    return process.wait(timeout_s)


def kill(process: Process) -> None:
    process.kill()
    process.wait()


def processor_s(pid: int) -> float:
    # This is the clock that clock_getcpuclockid(3) returns.
    return time.clock_gettime(~pid << 3 | 2)


def await_idle(pid: int) -> None:
    """Waits until a process has ended its work in the background, such as loading the KZG setup."""

    def is_running(thread: Path) -> bool:
        return (thread / "stat").read_text().rpartition(") ")[2].startswith(("R", "D"))

    def is_idle() -> bool:
        time.sleep(0.05)
        return not any(map(is_running, Path(f"/proc/{pid}/task").iterdir()))

    until("an idle process", is_idle, 0, 600)


def proc_counter(pid: int, file: str, name: str) -> int:
    return int(re.findall(rf"(?m)^{name}:\s+(\d+)", Path(f"/proc/{pid}/{file}").read_text())[0])


def peak_kib(pid: int) -> int:
    return proc_counter(pid, "status", "VmHWM")


def written_bytes(pid: int) -> int:
    return proc_counter(pid, "io", "write_bytes")


class Machine:
    """A temporary folder, and the processes that run in it.

    The end of the `with` block kills them, also after SIGTERM. A failure prints the ends of the logs, and keeps the folder.
    """

    def __init__(self, name: str) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix=f"warpline-{name}-"))
        # The default resolver for BIP 353 names is not on this machine.
        self.environment = os.environ | {"NO_COLOR": "1", "WARPLINE_DNS": ""}
        self.children: list[Process] = []
        self.has_ended = threading.Event()

    def __enter__(self) -> Self:
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        self.has_ended.set()
        for child in reversed(self.children):
            kill(child)
        if failure:
            for log in sorted(self.folder.glob("*.log")):
                print(f"--- {log.name}", *self.log(log.stem).splitlines()[-12:], sep="\n", file=sys.stderr)
            print(f"The logs and the data are in {self.folder}.", file=sys.stderr)
        else:
            shutil.rmtree(self.folder)

    def run(self, *command: object, timeout_s: float = TIMEOUT_S) -> str:
        return run(*command, timeout_s=timeout_s, cwd=self.folder, env=self.environment)

    def spawn(self, name: str, command: Sequence[object], append: bool = False, **variables: str) -> Process:
        assert not self.has_ended.is_set(), f"{name} would outlive the test"
        child = spawn(command, self.folder / f"{name}.log", append, cwd=self.folder, env=self.environment | variables)
        self.children.append(child)
        return child

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text(errors="replace")

    def until(self, what: str, poll: Callable[[], T | None]) -> T:
        """A long wait, which also ends when another thread ends the test."""

        def poll_while_running() -> T | None:
            assert not self.has_ended.is_set(), f"{what}: the test has ended"
            return poll()

        return until(what, poll_while_running, interval_s=0.3, timeout_s=600)

"""Starts nodes whose wall clock stands still, and talks to them over one connection each."""

import glob
import json
import os
import re
import socket
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness.processes import kill, spawn
from harness.waiting import wait_for

Json = Any
Request = tuple[str, Sequence[Json]]

START_TIME = 1_900_000_000
TIME_LIMIT_S = 60


class WallClock:
    """The time of day that the nodes see. libfaketime reads it from a file."""

    def __init__(self, folder: Path) -> None:
        self.file = folder / "clock"
        self.now = 0
        self.set(START_TIME)

    def set(self, now: int) -> None:
        if now != self.now:
            new = self.file.with_suffix(".new")
            new.write_text(time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(now)))
            new.replace(self.file)
            self.now = now

    def environment(self) -> dict[str, str]:
        libraries = glob.glob("/usr/lib*/**/faketime/libfaketimeMT.so.1") + glob.glob(
            "/usr/lib*/faketime/libfaketimeMT.so.1"
        )
        if not libraries:
            raise SystemExit("libfaketime is missing: install Debian's package libfaketime")
        return {
            "LD_PRELOAD": libraries[0],
            "FAKETIME_TIMESTAMP_FILE": str(self.file),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "TZ": "UTC",
        }


class Node:
    """A program that runs under the name `anvil`. Sending and receiving are apart, so that two nodes work at once."""

    def __init__(self, program: Path, options: list[str], home: Path, clock: WallClock) -> None:
        home.mkdir(exist_ok=True)
        self.log = home / "log"
        environment = {"HOME": str(home), "PATH": os.defpath, **clock.environment()}
        self.process = spawn(["anvil", "--port", "0", *options], self.log, executable=program, cwd=home, env=environment)
        try:
            self.socket = socket.create_connection(("127.0.0.1", self.port()), TIME_LIMIT_S)
        except BaseException:
            self.process.kill()
            raise
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")

    def port(self) -> int:
        def printed() -> re.Match[str] | None:
            if self.process.poll() is not None:
                raise ConnectionError(f"the node did not start: {self.log.read_text()[-500:]}")
            return re.search(r"Listening on 127.0.0.1:(\d+)\n", self.log.read_text())

        return int(wait_for("the node's start", printed, 0.005, TIME_LIMIT_S)[1])

    def post(self, body: str) -> None:
        head = "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
        self.socket.sendall(f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode())

    def receive(self) -> str:
        length = None
        while (line := self.reader.readline().lower()) != b"\r\n":
            if not line:
                raise ConnectionError(f"the node has stopped: {self.log.read_text()[-500:]}")
            if line.startswith(b"content-length:"):
                length = int(line[15:])
        if length is not None:
            return self.reader.read(length).decode()
        body = b""
        while chunk := self.reader.read(int(self.reader.readline(), 16) + 2)[:-2]:
            body += chunk
        return body.decode()

    def call(self, method: str, *params: Json) -> Json:
        self.post(encode([(method, params)]))
        [answer] = decode(self.receive())
        if "error" in answer:
            raise ConnectionError(f"{method}: {answer['error']}")
        return answer["result"]

    def stop(self) -> None:
        self.reader.close()
        self.socket.close()
        kill(self.process)
        # libfaketime removes these files only at an orderly exit.
        for name in (f"faketime_shm_{self.process.pid}", f"sem.faketime_sem_{self.process.pid}"):
            Path("/dev/shm", name).unlink(missing_ok=True)


def encode(requests: Sequence[Request]) -> str:
    """A batch. anvil runs its requests in any order, so only one of them may change the node."""
    return json.dumps(
        [
            {"jsonrpc": "2.0", "id": index, "method": method, "params": params}
            for index, (method, params) in enumerate(requests)
        ]
    )


def decode(body: str) -> list[Json]:
    """The answers of a batch in the order of its requests, each with `result` or `error`."""
    answers = sorted(json.loads(body), key=lambda answer: answer["id"])
    for answer in answers:
        del answer["id"], answer["jsonrpc"]
    return answers

"""Runs the steps of a recording against one program, in a temporary folder.

A step is `VERB ARGUMENTS`: an HTTP method, a JSON-RPC method, or a method `do_VERB` of `Stage`.
`NAME = STEP` keeps the answer, and `${NAME/body/id}` inserts a part of it into a later step.
`${NAME}` is a constant of `let`, a file's content, or a free port if the name ends in `port`.
In JSON, `"=${NAME}"` inserts a number.

The program's clock stands still between the steps `clock`, so times are compared like other values.
"""

import contextlib
import csv
import glob
import hashlib
import json
import os
import re
import shlex
import socket
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

from answers import compact, mapped
from counterparts import Bitcoin, Web, operator_header, request
from harness.net import free_port
from harness.processes import run
from harness.waiting import TIMEOUT_S, CallError, until

SAMPLES = Path(__file__).resolve().parents[2] / "samples"
# Shortly after the last blocks in the samples of 420feae.
START_S = 1_703_568_300
# The messages of these JSON-RPC errors come from a parser. Clients read the other messages.
MALFORMED = (-32700, -32600, -32601, -32602)


def parsed(text: str) -> Any:
    """Reads JSON, JSON lines, or lines of text."""
    with contextlib.suppress(ValueError):
        return json.loads(text)
    with contextlib.suppress(ValueError):
        return [json.loads(it) for it in text.splitlines()]
    return text.splitlines()


def libfaketime() -> str:
    for path in glob.glob("/usr/lib*/**/faketime/libfaketimeMT.so.1") + glob.glob("/usr/lib*/faketime/*MT.so.1"):
        return path
    raise SystemExit("libfaketime is missing: install the package faketime")


class Stage(contextlib.ExitStack):
    """The end of a `with` block kills all servers."""

    def __init__(self, program: Path) -> None:
        super().__init__()
        self.program, self.port, self.now_s = program, 0, START_S
        self.home = Path(self.enter_context(tempfile.TemporaryDirectory())).resolve()
        self.folder = self.home / "work"
        self.folder.mkdir()
        self.web = self.enter_context(Web())
        self.callback(self.web.shutdown)
        self.values: dict[str, Any] = {"web": f"http://127.0.0.1:{self.web.server_port}"}
        self.precision_s = 1
        self.headers: dict[str, str] = {}
        self.servers: list[subprocess.Popen[bytes]] = []
        self.masks: list[str] = []
        self.hidden = {r"(?<=127\.0\.0\.1:)\d{5}": "<port>", re.escape(str(self.home)): "<home>"}
        self.hidden[f"^{re.escape(run(program, '--version').split()[1])}$"] = "<version>"
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.home),
            "TZ": "UTC",
            "WARPLINE_DNS": "",
            "LD_PRELOAD": libfaketime(),
            "FAKETIME_TIMESTAMP_FILE": str(self.home / "clock"),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }
        self.do_clock("0")

    def ask(self, step: str) -> Any:
        """Returns the answer without its varying parts, or `None` if the step only prepares others."""
        name, step = step.split(" = ", 1) if re.match(r"\w+ = ", step) else ("", step)
        step = re.sub(r'"=(\$\{.+?\})"', r"\1", step)
        answer = self.perform(re.sub(r"\$\{(.+?)\}", lambda it: self.value(it[1]), step))
        if name:
            self.values[name] = answer
            if isinstance(body := answer.get("body"), dict) and "id" in body:
                self.hidden = {re.escape(body["id"]): f"<{name}>"} | self.hidden
        return None if answer is None else mapped(answer, self.steady)

    def value(self, path: str) -> str:
        name, *members = path.split("/")
        if name not in self.values:
            if not name.endswith("port"):
                return (self.folder / path).read_text().strip()
            self.values[name] = free_port()
        value = self.values[name]
        for member in members:
            value = value[int(member) if isinstance(value, list) else member]
        return value if isinstance(value, str) else compact(value)

    def steady(self, path: str, value: Any) -> Any:
        if any(re.search(it, path) for it in self.masks):
            return "<varies>"
        if type(value) is int and START_S <= value < START_S + 10**8:
            return value - value % self.precision_s
        if isinstance(value, str):
            for pattern, name in self.hidden.items():
                value = re.sub(pattern, name, value)
            if len(value) > 200 and value.startswith("0x"):
                return f"<sha256 {hashlib.sha256(value.encode()).hexdigest()[:16]}>"
        return value

    def perform(self, step: str) -> Any:
        verb, _, rest = step.partition(" ")
        if verb.isupper():
            return self.http(verb, rest, {})
        return self.rpc(verb, rest) if "_" in verb else getattr(self, f"do_{verb}")(rest)

    def http(self, method: str, rest: str, headers: dict[str, str]) -> Any:
        """`METHOD PATH [BODY]`, where `~` is the shop's store. Sentences in a refusal are left out."""
        path, _, body = rest.partition(" ")
        path = path.replace("~", "/api/v1/stores/till")
        status, text = request(self.port, method, path, body, self.headers | headers)
        answer = parsed(text)
        if status >= 400:
            is_sentence = re.compile(r"/message$|^/error$|^/\d+$").search
            answer = mapped(answer, lambda at, it: "<text>" if isinstance(it, str) and is_sentence(at) else it)
        return {"status": status, "body": answer}

    def rpc(self, method: str, params: str) -> Any:
        """`METHOD [PARAMS]`."""
        call = {"jsonrpc": "2.0", "id": 1, "method": method} | ({"params": json.loads(params)} if params else {})
        answer = json.loads(request(self.port, "POST", "/", compact(call), self.headers)[1])
        if "error" not in answer:
            return {"result": answer["result"]}
        code = answer["error"]["code"]
        return {"error": {"code": code} if code in MALFORMED else answer["error"]}

    def do_let(self, rest: str) -> None:
        """`let NAME TEXT` defines a constant."""
        name, self.values[name] = rest.split(" ", 1)

    def do_mask(self, patterns: str) -> None:
        """`mask [REGEX...]` ignores the values whose path matches, until the next `mask`."""
        self.masks = patterns.split()

    def do_hide(self, rest: str) -> None:
        """`hide NAME REGEX` replaces a random part of strings."""
        name, pattern = rest.split(" ", 1)
        self.hidden[pattern] = f"<{name}>"

    def do_round(self, seconds: str) -> None:
        """`round SECONDS` rounds Unix times down."""
        self.precision_s = int(seconds)

    def do_header(self, rest: str) -> None:
        """`header NAME [VALUE]` sets or removes a header of the later requests."""
        name, _, value = rest.partition(" ")
        self.headers = {key: it for key, it in (self.headers | {name: value}).items() if it}

    def do_clock(self, seconds: str) -> None:
        """`clock SECONDS` moves the clock forward."""
        self.now_s += int(seconds)
        (self.home / "next").write_text(time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(self.now_s)))
        (self.home / "next").replace(self.home / "clock")

    def do_unpack(self, name: str) -> None:
        """`unpack SAMPLE [FILE...]`."""
        name, *files = name.split()
        run("tar", "-xf", SAMPLES / f"{name}.tar.zst", "-C", self.folder, *files)

    def do_sh(self, line: str) -> None:
        """`sh LINE` prepares files."""
        subprocess.run(line, shell=True, cwd=self.folder, check=True, timeout=TIMEOUT_S)

    def do_run(self, line: str) -> Any:
        """`run ARGUMENTS` gives the program's exit status and output."""
        process = self.spawn(line, subprocess.PIPE)
        output = process.communicate(timeout=TIMEOUT_S)[0].decode()
        return {"exit": process.returncode, "output": parsed(output)}

    def do_into(self, rest: str) -> None:
        """`into FILE ARGUMENTS` writes the output of a command, which must succeed."""
        name, line = rest.split(" ", 1)
        with (self.folder / name).open("w") as file:
            if self.spawn(line, file.fileno()).wait(TIMEOUT_S):
                raise self.failure(line)

    def failure(self, line: str) -> CallError:
        return CallError(f"{line}: {(self.home / 'log').read_text()[-1000:]}")

    def do_exit(self, line: str) -> Any:
        """`exit ARGUMENTS` gives only the exit status, where the output is for people."""
        return {"exit": self.do_run(line)["exit"]}

    def do_read(self, name: str) -> Any:
        """`read FILE` gives a table by its columns, other text as `parsed` reads it, or else bytes."""
        data = (self.folder / name).read_bytes()
        if name.endswith(".csv"):
            table = csv.DictReader(data.decode().splitlines())
            columns = {str(index): it for index, it in enumerate(table.fieldnames or [])}
            return {"columns": columns, "rows": list(table)}
        return {"file": parsed(data.decode()) if data.isascii() else f"0x{data.hex()}"}

    def spawn(self, line: str, output: int) -> subprocess.Popen[bytes]:
        words = shlex.split(line)
        name = words.pop(0) if words[0] == "anvil" else "warpline"
        with (self.home / "log").open("a") as log:
            process = subprocess.Popen(
                [name, *words],
                executable=self.program,
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=log,
            )
        # libfaketime removes these files only at an orderly exit.
        for file in (f"faketime_shm_{process.pid}", f"sem.faketime_sem_{process.pid}"):
            self.callback(Path("/dev/shm", file).unlink, missing_ok=True)
        self.callback(self.enter_context(process).kill)
        return process

    def do_start(self, rest: str) -> None:
        """`start PORT ARGUMENTS` starts a server, which gets the later requests. `anvil` is the program's name."""
        port, line = rest.split(" ", 1)
        self.port, process = int(port), self.spawn(line, subprocess.DEVNULL)
        self.servers.append(process)

        def is_listening() -> bool:
            with socket.create_connection(("127.0.0.1", self.port)):
                return True

        until(line, lambda: process.poll() is not None or is_listening())
        if process.returncode is not None:
            raise self.failure(line)

    def do_stop(self, _: str) -> Any:
        """`stop` sends SIGTERM to the newest server."""
        process = self.servers.pop()
        process.terminate()
        return {"exit": process.wait(TIMEOUT_S)}

    def do_until(self, rest: str) -> Any:
        """`until REGEX STEP` repeats a step until its answer matches."""
        pattern, step = rest.split(" ", 1)

        def attempt() -> Any:
            if not re.search(pattern, text := compact(answer := self.perform(step))):
                raise CallError(text)
            return answer

        return until(rest, attempt)

    def do_undone(self, step: str) -> Any:
        """`undone POST PATH BODY` makes a refund or payout with a new Idempotency-Key, and cancels it."""
        method, rest = step.split(" ", 1)
        answer = self.http(method, rest, {"idempotency-key": os.urandom(16).hex()})
        if answer["status"] == 200:
            self.do_until(f'"status":200 DELETE ~/payouts/{answer["body"]["id"]}')
        return answer

    def do_signed(self, rest: str) -> Any:
        """`signed SECRET PATH [BODY]` posts as an operator."""
        secret, rest = rest.split(" ", 1)
        path, _, body = rest.partition(" ")
        return self.http("POST", rest, {"x-operator": operator_header(int(secret, 16), path, body)})

    def do_try(self, step: str) -> Any:
        """`try STEP` adds the effects on a development chain's next block and on `${bob}`, and reverts them."""
        snapshot = self.rpc("evm_snapshot", "[]")["result"]
        answer = self.perform(step)
        if "result" in answer:
            self.rpc("evm_mine", "[]")
            block = self.rpc("eth_getBlockByNumber", '["latest",false]')["result"]
            members = "number timestamp miner gasLimit gasUsed baseFeePerGas transactions"
            answer["next"] = {it: block[it] for it in members.split()}
            account = self.rpc("eth_getProof", compact([self.values["bob"], [], "latest"]))["result"]
            answer["bob"] = {it: account[it] for it in ("balance", "nonce", "codeHash", "storageHash")}
        self.rpc("evm_revert", compact([snapshot]))
        return answer

    def do_bitcoin(self, file: str) -> None:
        """`bitcoin FILE` starts Bitcoin Core at `${bitcoin_port}`, with the blocks of `save` if the file exists."""
        self.bitcoin = Bitcoin(tempfile.mkdtemp(dir=self.home), self.now_s)
        self.callback(self.enter_context(self.bitcoin.process).kill)
        self.bitcoin.load(self.folder / file)
        self.values["bitcoin_port"] = self.bitcoin.port

    def do_save(self, file: str) -> None:
        """`save FILE` writes the bitcoin blocks."""
        self.bitcoin.save(self.folder / file)

    def do_mining(self, step: str) -> Any:
        """`mining STEP` lets both chains make blocks meanwhile. Times then vary, so it belongs before `keep`."""
        with ThreadPoolExecutor(1) as pool:
            answer = pool.submit(self.perform, step)
            while wait([answer], 0.3).not_done:
                self.do_clock("1")
                self.bitcoin.confirm()
            return answer.result()

    def do_pay(self, rest: str) -> Any:
        """`pay ADDRESS SATOSHIS` mines a payment."""
        address, sat = rest.split()
        self.bitcoin.call("setmocktime", self.now_s)
        return {"output": self.bitcoin.pay(address, int(sat))}

    def do_events(self, invoice: str) -> Any:
        """`events INVOICE` gives the events that `${web}` has received, by type."""
        return {it["type"]: it for it in self.web.events if it.get("invoiceId") == invoice}

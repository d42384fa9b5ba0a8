"""A chain of real processes for `try-repairs`: one node that is harmed, and an archive node that knows the right answers."""

import contextlib
import shutil
import signal
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.engine import Engine
from harness.net import Call, Port, Rpc, request
from harness.node import CHAIN_ID, FUNDED, Node, write_genesis
from harness.processes import run
from harness.waiting import TRANSIENT, wait_for

PAYEE = "0x" + "77" * 20


@dataclass
class Template:
    """A folder with a chain, and with a backup and a snapshot that lack its last payments."""

    program: str
    folder: Path
    signed: list[str]
    hashes: list[str]
    snapshot_hash: str


def make_template(program: str, folder: Path, blocks: int) -> Template:
    folder.mkdir()
    write_genesis(folder / "genesis.json", 30_000_000, accounts=100)
    same = {"from": FUNDED, "to": PAYEE, "chainId": hex(CHAIN_ID), "gas": "0x5208", "gasPrice": hex(10**10), "value": "0x7"}
    with Node(program, "dev", "--port", "0") as signer:
        signed = [signer.call("eth_signTransaction", same | {"nonce": hex(it)}) for it in range(120)]
    data, hashes = folder / "data", list[str]()
    with Node.on([program], data, "--chain", folder / "genesis.json", "--mine", "1ms") as node:
        for nonce in range(6):
            node.await_block(blocks * nonce // 5)
            hashes.append(node.call("eth_sendRawTransactionSync", signed[nonce], 25_000)["transactionHash"])
        node.stop()
    run(program, "db", "backup", folder / "backup", "--datadir", data)
    run(program, "db", "snapshot", folder / "snapshot", "--datadir", data)
    with Node.on([program], data, "--mine", "auto") as node:
        snapshot_hash = node.call("eth_getBlockByNumber", "latest", False)["hash"]
        hashes += [node.call("eth_sendRawTransactionSync", it, 25_000)["transactionHash"] for it in signed[6:8]]
        node.stop()
    return Template(program, folder, signed, hashes, snapshot_hash)


class Host:
    """A node that keeps its ports through restarts."""

    def __init__(self, template: Template, data: Path) -> None:
        self.ports = [Port() for _ in range(3)]
        self.engine = Engine()
        self.rpc, self.metrics, self.raft = (f"127.0.0.1:{it.number}" for it in self.ports)
        self.data, self.url, self.role, self.runs = data, f"http://{self.rpc}", list[str](), list[Node]()
        self.command = [template.program, "node", "--chain", str(template.folder / "genesis.json"), "--datadir", str(data)]
        self.command += ["--http", "--http.port", self.rpc.split(":")[1], "--metrics", self.metrics, "--db.cache", "64"]

    def start(self, *options: str, prefix: Sequence[str] = ()) -> None:
        self.runs.append(Node(*prefix, *self.command, *self.role, *options, may_fail=True))

    def stop(self, how: int = signal.SIGTERM) -> None:
        if self.runs:
            self.runs[-1].stop(how)

    def batch(self, questions: Sequence[Call]) -> list[Any]:
        """An answer has no member `result` if the node gives an error or does not run."""
        with contextlib.suppress(*TRANSIENT):
            if self.runs[-1].address:
                return Rpc(self.url, timeout_s=300).batch(questions)
        return [{} for _ in questions]

    def call(self, method: str, *params: Any) -> Any:
        return self.batch([(method, list(params))])[0].get("result")

    def is_ready(self) -> bool:
        assert self.runs[-1].process.poll() is None, f"{self.data.name} has ended"
        with contextlib.suppress(*TRANSIENT):
            return request(f"http://{self.metrics}/ready", timeout_s=20)[0] == 200
        return False


class Chain:
    """`subject` has this role, and `archive` the opposite one. A cluster also has a third member.

    Two driven nodes have this script as their consensus client, and the archive proposes.
    """

    def __init__(self, template: Template, role: str, disk: Path, elsewhere: Path) -> None:
        self.template, self.program, self.role = template, template.program, role
        self.subject = Host(template, disk / "subject")
        self.others = [Host(template, elsewhere / it) for it in ("archive", "third")[: 2 if role == "member" else 1]]
        self.archive, self.machines = self.others[0], [*self.others, self.subject]
        self.hashes, self.nonce = set(template.hashes), len(template.hashes)
        for it in self.others:
            shutil.copytree(template.folder / "data", it.data)
        if role == "member":
            for it in self.machines:
                it.role = ["--mine", "auto", "--cluster.listen", it.raft]
        elif role == "driven":
            for it, peer in zip(self.machines, reversed(self.machines), strict=True):
                it.role = [*it.engine.options(elsewhere), "--follow", peer.url, "--http.api", "all"]
        elif role == "follower":
            self.archive.role, self.subject.role = ["--mine", "auto"], ["--follow", self.archive.url]
        else:
            self.archive.role, self.subject.role = ["--follow", self.subject.url], ["--mine", "auto", "--peer", self.archive.url]

    def administer(self, *words: str) -> None:
        command = [self.program, "cluster", *words, "--at", self.archive.raft]
        wait_for(f"cluster {words[0]}", lambda: subprocess.run(command, capture_output=True, check=False).returncode == 0)

    def start(self) -> None:
        for it in self.machines:
            it.start()
        if self.role == "member":
            self.administer("init")
            for it in self.machines[1:]:
                self.administer("add", it.raft)
        for it in self.machines:
            self.await_ready(it)

    def drive(self, machines: Sequence[Host]) -> bool:
        """Makes a final block if a payment waits, and tells driven nodes to fetch the head. False if a call fails."""
        with contextlib.suppress(*TRANSIENT):
            if self.role == "driven":
                if self.archive.call("txpool_status")["pending"] != "0x0":
                    self.archive.engine.extend()
                head = self.archive.call("eth_getBlockByNumber", "latest", False)["hash"]
                for it in machines:
                    it.engine.choose(head, head)
            return True
        return False

    def await_ready(self, host: Host) -> None:
        def is_ready() -> bool:
            self.drive([host])
            return host.is_ready()

        wait_for(f"{host.data.name} to be ready", is_ready)

    def pay(self, machines: Sequence[Host]) -> None:
        """Sends the next payment to the last machine until all have it. An earlier attempt may have arrived."""
        def has_arrived() -> bool:
            machines[-1].call("eth_sendRawTransaction", self.template.signed[self.nonce])
            self.drive(machines)
            return all(it.call("eth_getTransactionCount", FUNDED, "finalized") == hex(self.nonce + 1) for it in machines)

        wait_for(f"payment {self.nonce}", has_arrived)
        self.hashes.add(self.archive.call("web3_sha3", self.template.signed[self.nonce]))
        self.nonce += 1

    def truth(self) -> list[tuple[Call, Any]]:
        """What the archive answers. Each node that is ready must answer the first three questions."""
        self.await_ready(self.archive)
        head = int(self.archive.call("eth_blockNumber"), 16)
        questions: list[Call] = [("eth_getBalance", [PAYEE, it]) for it in ("latest", "finalized")]
        questions += [("eth_getTransactionCount", [FUNDED, "pending"])]
        questions += [("eth_getTransactionReceipt", [it]) for it in sorted(self.hashes)]
        questions += [("eth_getTransactionBySenderAndNonce", [FUNDED, hex(it)]) for it in range(self.nonce + 1)]
        for number in map(hex, (1, head - 1100, head - 300, head - 64, head - 2, head)):
            block = self.archive.call("eth_getBlockByNumber", number, False)["hash"]
            questions += [("eth_getBlockByHash", [block, True]), ("eth_getBlockReceipts", [number])]
            questions += [("eth_getBalance", [PAYEE, number])]
        answers = list[Any]()

        def are_complete() -> bool:
            answers[:] = self.archive.batch(questions)
            return all("result" in it for it in answers)

        wait_for("the answers of the archive", are_complete)
        assert answers[0]["result"] == hex(7 * self.nonce), f"the archive has not {self.nonce} payments: {answers[0]}"
        return [(question, answer["result"]) for question, answer in zip(questions, answers, strict=True)]

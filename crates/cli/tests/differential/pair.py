"""Sends each request to anvil and to Warpline, and compares the answers."""

import json
import re
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from differences import Difference, allow, compare
from nodes import Json, Node, Request, WallClock, decode, encode

HASH = re.compile(r'"0x[0-9a-f]{64}"')


class Mismatch(Exception):
    """The nodes differ in a way that is not listed."""


@dataclass(frozen=True)
class Setup:
    anvil: Path
    warpline: Path
    folder: Path
    clock: WallClock
    # How long the nodes may take to agree after a change. anvil mines after it has answered.
    timeout_s: float


def wait(pause_s: float) -> float:
    """Sleeps, and returns the next backoff."""
    time.sleep(pause_s)
    return min(2 * pause_s, 0.1)


class Pair:
    """Both nodes. The caller sees only anvil's hashes: the pair translates ours."""

    def __init__(self, setup: Setup, options: list[str], state_files: Sequence[Path] = ()) -> None:
        self.setup, self.options = setup, options
        self.steps: list[str] = []
        self.answers = 0
        self.to_anvil: dict[str, str] = {}
        self.to_ours: dict[str, str] = {}
        self.head: Json = None
        self.pool: Json = None
        self.gas_price = 0
        loads = [["--load-state", str(file)] for file in state_files] or [[], []]
        self.anvil = Node(setup.anvil, options + loads[0], setup.folder / "anvil", setup.clock)
        try:
            self.ours = Node(setup.warpline, options + loads[1], setup.folder / "ours", setup.clock)
        except BaseException:
            self.anvil.stop()
            raise

    def stop(self) -> None:
        self.anvil.stop()
        self.ours.stop()

    def link(self, anvil: str, ours: str) -> None:
        self.to_anvil[f'"{ours}"'], self.to_ours[f'"{anvil}"'] = f'"{anvil}"', f'"{ours}"'

    def exchange(self, requests: Sequence[Request]) -> tuple[list[Json], str]:
        """Returns anvil's answers, and the text of ours."""
        body = encode(requests)
        self.anvil.post(body)
        self.ours.post(HASH.sub(lambda it: self.to_ours.get(it[0], it[0]), body))
        return decode(self.anvil.receive()), self.ours.receive()

    def link_blocks(self, anvil: list[Json], text: str) -> None:
        """Takes the blocks in these answers for the same ones."""
        for left, right in zip(anvil, decode(text), strict=True):
            results = left.get("result"), right.get("result")
            lists = [it if isinstance(it, list) else [it] for it in results]
            for blocks in zip(*lists, strict=False):
                if all(isinstance(it, dict) and "parentHash" in it for it in blocks):
                    allow(Difference.BLOCK_HASHES)
                    self.link(blocks[0]["hash"], blocks[1]["hash"])

    def differences(self, requests: Sequence[Request], anvil: list[Json], text: str) -> list[str]:
        ours = decode(HASH.sub(lambda it: self.to_anvil.get(it[0], it[0]), text))
        found = []
        for (method, _), left, right in zip(requests, anvil, ours, strict=True):
            found += compare(left, right, method)
        return found

    def check(self, requests: Sequence[Request], anvil: list[Json], text: str) -> list[Json]:
        """Returns the results, with None for an error."""
        if found := self.differences(requests, anvil, text):
            raise Mismatch("\n".join(found))
        self.answers += len(requests)
        return [answer.get("result") for answer in anvil]

    def note(self, requests: Sequence[Request], prefix: str = "") -> None:
        self.steps += [f"{prefix}{method} {json.dumps(params):.900}" for method, params in requests]

    def ask(self, requests: Sequence[Request], has_new_blocks: bool = False) -> list[Json]:
        self.note(requests)
        anvil, text = self.exchange(requests)
        if has_new_blocks:
            self.link_blocks(anvil, text)
        return self.check(requests, anvil, text)

    def call(self, method: str, *params: Json) -> Json:
        return self.ask([(method, params)])[0]

    def create(self, method: str, *params: Json) -> tuple[Json, Json]:
        """Calls a method whose result each node chooses itself. Returns both, or None for errors."""
        requests = [(method, params)]
        self.note(requests)
        [anvil], text = self.exchange(requests)
        [ours] = decode(text)
        if "result" in anvil and "result" in ours:
            return anvil["result"], ours["result"]
        self.check(requests, [anvil], text)
        return None, None

    def call_with(self, method: str, arguments: tuple[Json, Json]) -> Json:
        """Calls a method with another argument for each node."""
        self.note([(method, arguments[:1])])
        self.anvil.post(encode([(method, arguments[:1])]))
        self.ours.post(encode([(method, arguments[1:])]))
        return self.check([(method, ())], decode(self.anvil.receive()), self.ours.receive())[0]

    def correct_anvil(self, difference: Difference, method: str, *params: Json) -> None:
        """Gives anvil a value that it has lost, and Warpline has not."""
        allow(difference)
        self.note([(method, params)], "only anvil: ")
        self.anvil.call(method, *params)

    def settle(self, mines_at_once: bool, has_fee_history: bool = True) -> None:
        """Waits until both nodes have the same head and pool. Then compares all new blocks."""
        requests: list[Request] = [
            ("eth_getBlockByNumber", ["latest", True]),
            ("txpool_content", []),
            ("eth_getBlockReceipts", ["latest"]),
        ]
        if has_fee_history:
            requests += [("eth_gasPrice", []), ("eth_feeHistory", ["0x1", "latest", [0, 50, 100]])]
        known = int(self.head["number"], 16) if self.head else -1
        deadline, backoff = time.monotonic() + self.setup.timeout_s, 0.001
        while True:
            anvil, text = self.exchange(requests)
            head, pool = anvil[0].get("result"), anvil[1]["result"]
            # anvil answers with parts of two states while it mines.
            if mines_at_once and pool["pending"] and time.monotonic() < deadline:
                backoff = wait(backoff)
                continue
            self.link_blocks(anvil, text)
            between = range(known + 1, int(head["number"], 16) if head else 0)
            earlier: list[Request] = [("eth_getBlockByNumber", [hex(it), True]) for it in between]
            earlier += [("eth_getBlockReceipts", [hex(it)]) for it in between]
            found = []
            if earlier:
                answers = self.exchange(earlier)
                self.link_blocks(*answers)
                found = self.differences(earlier, *answers)
            found += self.differences(requests, anvil, text)
            if mines_at_once and pool["pending"]:
                found.append("anvil has not mined its pending transactions")
            if not found:
                break
            if time.monotonic() > deadline:
                raise Mismatch("\n".join(found))
            backoff = wait(backoff)
        self.answers += len(requests) + len(earlier)
        self.head, self.pool = head, pool
        self.gas_price = int(anvil[3]["result"], 16) if has_fee_history else 0

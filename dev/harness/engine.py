"""Plays the consensus client of a node, from Cancun to Amsterdam. Its blocks have no blobs."""

import base64
import hmac
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .net import Port, Rpc

SECRET = bytes(range(32))
ZERO = f"0x{0:064x}"


class Client(Rpc):
    """A connection to a free port. Each request has the JWT of the Engine API."""

    def __init__(self, keep_alive: bool = True) -> None:
        self.port = Port()
        super().__init__(f"http://127.0.0.1:{self.port.number}", keep_alive)

    def post(self, body: bytes) -> tuple[int, bytes]:
        def text(data: bytes) -> bytes:
            return base64.urlsafe_b64encode(data).rstrip(b"=")

        claims = text(b'{"alg":"HS256"}') + b"." + text(b'{"iat":%d}' % time.time())
        token = claims + b"." + text(hmac.digest(SECRET, claims, "sha256"))
        self.headers["authorization"] = f"Bearer {token.decode()}"
        return super().post(body)


@dataclass
class Payload:
    """An answer of `engine_getPayload`."""

    envelope: dict[str, Any]

    def __post_init__(self) -> None:
        self.block = self.envelope["executionPayload"]
        self.hash: str = self.block["blockHash"]
        self.time = int(self.block["timestamp"], 16)


class Engine(Client):
    """`forks` has the times of the forks after Cancun, as in a genesis file."""

    def __init__(self, forks: Mapping[str, int] | None = None, keep_alive: bool = False) -> None:
        super().__init__(keep_alive)
        self.forks = forks or {}

    def options(self, folder: Path) -> list[str]:
        """The node's options. The secret goes into `folder`."""
        (secret := folder / f"secret-{self.port.number}").write_text(SECRET.hex())
        return ["--authrpc.port", str(self.port.number), "--authrpc.jwtsecret", str(secret)]

    def version(self, timestamp: int, *forks: str) -> int:
        return 3 + sum(timestamp >= self.forks.get(f"{it}Time", 2**64) for it in forks)

    def choose(self, head: str, final: str = ZERO) -> str:
        state = {"headBlockHash": head, "safeBlockHash": final, "finalizedBlockHash": final}
        return str(self.call("engine_forkchoiceUpdatedV3", state, None)["payloadStatus"]["status"])

    def build(self, parent: str, timestamp: int, paid: Sequence[str] = ()) -> Payload:
        """Makes `parent` the head. The new block has a withdrawal for each address in `paid`."""
        withdrawals = [{"index": hex(at), "validatorIndex": "0x1", "address": it, "amount": "0x1"} for at, it in enumerate(paid)]
        attributes = {"timestamp": hex(timestamp), "prevRandao": ZERO, "parentBeaconBlockRoot": ZERO, "withdrawals": withdrawals}
        version = self.version(timestamp, "amsterdam")
        attributes |= {"suggestedFeeRecipient": ZERO[:42]} | ({"slotNumber": hex(timestamp)} if version > 3 else {})
        state = {"headBlockHash": parent, "safeBlockHash": ZERO, "finalizedBlockHash": ZERO}
        job = self.call(f"engine_forkchoiceUpdatedV{version}", state, attributes)["payloadId"]
        return Payload(self.call(f"engine_getPayloadV{self.version(timestamp, 'prague', 'osaka', 'amsterdam')}", job))

    def send(self, payload: Payload) -> str:
        version = self.version(payload.time, "prague", "amsterdam")
        requests = [payload.envelope["executionRequests"]] if version > 3 else []
        return str(self.call(f"engine_newPayloadV{version}", payload.block, [], ZERO, *requests)["status"])

    def extend(self) -> Payload:
        """Makes a final block on the head."""
        head = self.call("eth_getBlockByNumber", "latest", False)
        payload = self.build(head["hash"], int(head["timestamp"], 16) + 1)
        assert (self.send(payload), self.choose(payload.hash, payload.hash)) == ("VALID", "VALID")
        return payload

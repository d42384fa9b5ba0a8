#!/usr/bin/env python3
"""Stands in for the consensus clients of a chain at Cancun, Prague or Osaka: the nodes propose in turns, once a second.

    round_robin.py JWT_FILE ENGINE_URL…

A block is final once more than two thirds of the nodes call it valid. This one process decides alone, so it suits trials only.
"""

import base64
import hashlib
import hmac
import itertools
import json
import sys
import time
import urllib.request
from http.client import HTTPException
from pathlib import Path
from typing import Any

ZERO = "0x" + "00" * 32
UNSUPPORTED_FORK = -38005


class Node:
    def __init__(self, url: str, secret: bytes) -> None:
        self.url, self.secret, self.problem = url, secret, ""

    def call(self, method: str, *params: object) -> Any:
        """Returns the result, or prints the error and returns an empty one."""
        claims = b".".join(map(encode, [b'{"alg":"HS256"}', b'{"iat":%d}' % time.time()]))
        token = claims + b"." + encode(hmac.digest(self.secret, claims, "sha256"))
        headers = {"content-type": "application/json", "authorization": f"Bearer {token.decode()}"}
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode()
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(urllib.request.Request(self.url, body, headers), timeout=8) as it:
                answer = json.load(it)
        except (OSError, HTTPException, ValueError) as error:
            answer = {"error": {"code": 0, "message": str(error)}}
        if (failure := answer.get("error")) and failure["code"] != UNSUPPORTED_FORK and failure["message"] != self.problem:
            print(f"{self.url}: {failure['message']}", flush=True)
        self.problem = failure["message"] if failure else ""
        return answer.get("result") or {}

    def choose(self, head: str, attributes: object = None) -> Any:
        state = {"headBlockHash": head, "safeBlockHash": head, "finalizedBlockHash": head}
        return self.call("engine_forkchoiceUpdatedV3", state, attributes)

    def propose(self, head: str, timestamp: int) -> Any:
        attributes = {"timestamp": hex(timestamp), "prevRandao": head, "suggestedFeeRecipient": ZERO[:42]}
        job = self.choose(head, {**attributes, "withdrawals": [], "parentBeaconBlockRoot": ZERO}).get("payloadId")
        time.sleep(1)
        return job and next(filter(None, (self.call(f"engine_getPayloadV{version}", job) for version in (5, 4, 3))), None)

    def accepts(self, built: Any) -> bool:
        blobs = ["0x01" + hashlib.sha256(bytes.fromhex(it[2:])).hexdigest()[2:] for it in built["blobsBundle"]["commitments"]]
        requests = [built["executionRequests"]] if "executionRequests" in built else []
        answer = self.call(f"engine_newPayloadV{3 + len(requests)}", built["executionPayload"], blobs, ZERO, *requests)
        return bool(answer.get("status") == "VALID")


def encode(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")


def main(secret_file: str, *urls: str) -> None:
    nodes = [Node(url, bytes.fromhex(Path(secret_file).read_text().removeprefix("0x"))) for url in urls]
    while not all(heads := [it.call("eth_getBlockByNumber", "latest", False) for it in nodes]):
        time.sleep(1)
    timestamp, head = max((int(it["timestamp"], 16), it["hash"]) for it in heads)
    for proposer in itertools.cycle(nodes):
        timestamp = max(timestamp + 1, int(time.time()))
        built = proposer.propose(head, timestamp)
        is_final = built and 3 * sum(it.accepts(built) for it in nodes) > 2 * len(nodes)
        head = built["executionPayload"]["blockHash"] if is_final else head
        for node in nodes:
            node.choose(head)
        if is_final:
            print(f"block {int(built['executionPayload']['blockNumber'], 16)} from {proposer.url} is final", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])

#!/usr/bin/env python3
"""Repeats and breaks paid requests, at x402's Express server and at `till gate`, and compares actions and charges."""

import argparse
import base64
import http.client
import json
import os
import threading
from pathlib import Path

import requests
from harness.net import REQUEST_TIMEOUT_S, free_port
from harness.processes import Machine
from stablecoin_world import PRICE, SELLER, Service, World

TOOLS = Path(__file__).resolve().parents[3] / "dev/tools"


class CountingService(Service):
    """Records each action in the purchase that the path names. No two answers are equal, so a replay shows."""

    def do_GET(self):
        if not (purchase := self.server.purchases.get(self.path.split("/")[1])):
            return super().do_GET()
        self.read_body()
        fault, purchase.fault = purchase.fault, None
        purchase.actions.append(body := os.urandom(purchase.size))
        purchase.may_answer.wait(REQUEST_TIMEOUT_S)
        if fault != "no status line":
            self.send_response(500 if fault == "status 500" else 200)
            self.send_header("content-length", len(body))
            self.end_headers()
            self.wfile.write(body[: len(body) // 2] if fault == "half a body" else body)

    do_POST = do_GET


class Purchase:
    """One authorisation of a new payer, at the seller on `port`."""

    def __init__(self, world, port, method):
        self.world, self.port, self.method, self.payer = world, port, method, world.payer(10)
        terms = offer(world, port)
        self.payment = world.payment(self.payer, to=terms["payTo"]) | {"accepted": terms}
        self.fault, self.size, self.may_answer = None, 100, threading.Event()
        self.actions, self.statuses, self.goods = [], [], set()
        self.may_answer.set()
        world.service.purchases[self.payer.address] = self

    def send(self, path="tea", body=b"green", indent=None):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=REQUEST_TIMEOUT_S)
        headers = {"payment-signature": base64.b64encode(json.dumps(self.payment, indent=indent).encode())}
        connection.request(self.method, f"/{self.payer.address}/{path}", body if self.method == "POST" else None, headers)
        return connection

    def begin(self, **changes):
        """Sends a request while the payment is not on the chain, and lets the seller take it up."""
        # Express passes each such request on. The gate gives no sign of a waiting repeat, but must pass in any order.
        count = 1 if self.port == self.world.gate else len(self.actions) + 1
        connection = self.send(**changes)
        self.world.machine.until("the service acts", lambda: len(self.actions) >= count)
        offer(self.world, self.port)
        return connection

    def finish(self, *connections):
        self.may_answer.set()
        for connection in connections:
            try:
                answer = connection.getresponse()
                body = answer.read()
                self.statuses.append(answer.status)
                if answer.status == 200:
                    self.goods.add((body, answer.headers["payment-response"]))
            except (http.client.IncompleteRead, ConnectionError):
                self.statuses.append("cut")
            connection.close()

    def figures(self):
        return len(self.actions), 10 - self.world.balance(self.payer.address) // PRICE, self.statuses

    def has_one_answer(self):
        """Each success has the service's last answer, and the same receipt."""
        return len(self.goods) <= 1 and all(body == self.actions[-1] and receipt for body, receipt in self.goods)


def offer(world, port):
    header = requests.get(f"http://127.0.0.1:{port}/forecast", timeout=REQUEST_TIMEOUT_S).headers["payment-required"]
    offers = json.loads(base64.b64decode(header))["accepts"]
    return next(it for it in offers if (it["scheme"], it["asset"]) == ("exact", world.token.lower()))


def sale(purchase):
    purchase.finish(purchase.send())


def repeat(purchase, fault=None, **changes):
    purchase.fault = fault
    sale(purchase)
    purchase.finish(purchase.send(**changes))


def concurrent(purchase, repeats=1, **changes):
    purchase.may_answer.clear()
    purchase.finish(purchase.begin(), *(purchase.begin(**changes) for _ in range(repeats)))


def hang_ups(purchase):
    purchase.may_answer.clear()
    for _ in range(3):
        purchase.begin().close()
    purchase.finish(purchase.begin())


def before_block(purchase):
    world, nonce = purchase.world, purchase.payment["payload"]["authorization"]["nonce"][2:]
    world.rpc("evm_setAutomine", False)
    first = purchase.send()
    world.machine.until("the payment is in the mempool", lambda: nonce in str(world.rpc("txpool_content")))
    second = purchase.begin()
    world.rpc("evm_setAutomine", True)
    world.rpc("evm_mine")
    purchase.finish(first, second)


def broken_download(purchase):
    purchase.size = 5_000_000
    connection = purchase.send()
    with connection.getresponse() as answer:
        assert answer.status == 200 and answer.read(1_000)
    connection.close()
    sale(purchase)


def cases(method):
    """Yields a name, a scenario, its options, and the gate's actions, charges and statuses."""
    yield "plain sale", sale, {}, (1, 1, [200])
    yield "repeat after the answer", repeat, {}, (1, 1, [200] * 2)
    yield "three concurrent repeats", concurrent, {"repeats": 3}, (1, 1, [200] * 4)
    yield "three hang-ups, repeat", hang_ups, {}, (1, 1, [200])
    yield "repeat before the block", before_block, {}, (1, 1, [200] * 2)
    yield "status 500, repeat", repeat, {"fault": "status 500"}, (2, 1, [500, 200])
    for fault in "no status line", "half a body":
        yield f"{fault}, repeat", repeat, {"fault": fault}, (2, 1, [502, 200]) if method == "GET" else (1, 0, [502, 409])
    yield "broken download, repeat", broken_download, {}, (1, 1, [200])
    others = {"encoding": {"indent": 1}, "path": {"path": "coffee"}}
    if method == "POST":
        others["body"] = {"body": b"black"}
    for name, changes in others.items():
        yield f"other {name}, afterwards", repeat, changes, (1, 1, [200, 402])
        yield f"other {name}, meanwhile", concurrent, changes, (1, 1, [200, 402])


def compare(world, express_port):
    rows, failures = [], 0
    for method in "GET", "POST":
        for name, scenario, options, expected in cases(method):
            purchases = [Purchase(world, port, method) for port in (express_port, world.gate)]
            for purchase in purchases:
                scenario(purchase, **options)
            assert purchases[0].actions, f"Express refuses the payment: {purchases[0].statuses}"
            rows.append((f"{method} {name}", expected, *purchases))
    # Counting at the end includes late actions and charges.
    print(f"{'actions, charges, statuses':34}{'Express':30}till gate")
    for name, expected, express, gate in rows:
        theirs, ours = express.figures(), gate.figures()
        checks = {
            "acts more often": ours[0] <= theirs[0],
            "charges more often": ours[1] <= min(theirs[1], 1),
            f"expected {expected}": ours == expected,
            "wrong answer or receipt": gate.has_one_answer(),
        }
        faults = [fault for fault, holds in checks.items() if not holds]
        failures += bool(faults)
        print(f"{name:34}{theirs!s:30}{ours!s:30}{'; '.join(faults) or 'passed'}", flush=True)
    assert not failures, f"{failures} of {len(rows)} rows fail"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("warpline", type=Path, help="a build with the feature `payments`")
    program = parser.parse_args().warpline.resolve()
    os.environ["no_proxy"] = "127.0.0.1"
    with Machine("express") as machine:
        world, port = World(machine, program), free_port()
        world.service.purchases, world.service.RequestHandlerClass = {}, CountingService
        world.transact(to=world.sponsor, value=hex(10**18))
        service = f"http://127.0.0.1:{world.service.server_port}"
        terms = json.dumps(offer(world, world.gate) | {"payTo": SELLER})
        machine.spawn("express", ["node", TOOLS / "express.test.mjs", port, service, world.chain, terms])
        machine.until("Express runs", lambda: offer(world, port))
        compare(world, port)


if __name__ == "__main__":
    main()

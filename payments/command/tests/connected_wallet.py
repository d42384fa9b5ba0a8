#!/usr/bin/env python3
"""Runs shops against Alby's wallet service, a Nostr relay and aiosmtpd, which `dev/install-tools` installs."""

import argparse
import email
import email.policy
import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from electrum_world import WalletShop
from harness.net import fetch, fetch_json, free_port
from harness.processes import Machine
from harness.till import configure, use_loopback

TOOLS = Path(__file__).resolve().parents[3] / "dev/tools"
NAME = "Thé <b>&\r\nBcc: thief@example.org"


class Merchant(WalletShop):
    """A shop with a wallet and a mailbox of its own."""

    def __init__(self, machine, program, name):
        super().__init__(machine, program, name)
        self.control, smtp, self.mailbox = free_port(), free_port(), machine.folder / f"{name}-mail"
        machine.spawn(f"{name}-wallet", ["node", TOOLS / "wallet.test.mjs", self.control, free_port()])
        server = [TOOLS / "python/bin/python", "-m", "aiosmtpd", "-n", "-l", f"127.0.0.1:{smtp}"]
        machine.spawn(f"{name}-smtp", [*server, "-c", "aiosmtpd.handlers.Mailbox", self.mailbox])
        connection = machine.until("the wallet runs", self.tell_wallet)["connection"]
        self.secret = connection.split("secret=")[1]
        (pasted := machine.folder / f"{name}.txt").write_text(f"\ufeff{connection}\r\n")
        self.till("init", self.folder, "--network", "regtest", "--name", "NAME", "--lightning-wallet", pasted)
        use_loopback(self.folder, self.pages, self.api_port, f"http://127.0.0.1:{self.pages}")
        mail = f'[mail]\nserver = "smtp://127.0.0.1:{smtp}"\nfrom = "till@example.org"\nto = "owner@example.org"\n'
        configure(self.folder, mail, name=NAME)

    def tell_wallet(self, **changes):
        return fetch_json(f"http://127.0.0.1:{self.control}", changes)

    def stop(self):
        shown = json.dumps(self.api("/concerns"))
        super().stop()
        assert self.secret not in shown + self.printed("init") + self.printed("serve")

    def mails(self, subject, words):
        found = []
        for file in self.mailbox.glob("new/*"):
            mail = email.message_from_bytes(file.read_bytes(), policy=email.policy.default)
            assert (mail["X-RcptTo"], mail["Bcc"], mail.get_content_type()) == ("owner@example.org", None, "text/plain")
            assert mail["Subject"].startswith("Thé <b>&") and self.secret not in mail.get_content(), mail
            if mail["Subject"].endswith(subject) and words in mail.get_content():
                found.append(mail)
        return found


def sales(shop):
    """A connection that only receives sells: with a notification, without one, and across a stop."""
    for notify in (True, False):
        path, request = shop.invoice(5_000, "BTC-LN")
        shop.tell_wallet(settle=request, notify=notify)
        shop.await_settled(path)
    unpaid, _ = shop.invoice(5_000, "BTC-LN")
    path, request = shop.invoice(5_000, "BTC-LN")
    shop.stop()
    shop.tell_wallet(settle=request, notify=True)
    shop.start()
    shop.await_settled(path)
    assert shop.api(unpaid)["status"] in ("New", "Expired")
    link = shop.api(f"{path}/refund", {})["viewLink"].split("/", 3)[3]
    page = fetch(f"http://127.0.0.1:{shop.pages}/{link}")
    assert "Lightning" not in page, page


def stateless(shop):
    """Each lookup looks paid, so a new shop refuses the wallet. In an existing shop, only the list counts."""
    shop.stop()
    connection = shop.tell_wallet(isLikeMinibits=True)["connection"]
    for network, cause in ("regtest", "unpaid test invoice as paid"), ("signet", "Check --network"):
        assert shop.begin("init", shop.folder / "new", "--network", network, "--lightning-wallet", connection).wait() != 0
        assert cause in shop.printed("init") and not (shop.folder / "new").exists()
    shop.start()
    unpaid, _ = shop.invoice(5_000, "BTC-LN")
    for _ in range(2):
        path, request = shop.invoice(5_000, "BTC-LN")
        shop.tell_wallet(settle=request)
        shop.await_settled(path)
    assert shop.api(unpaid)["status"] in ("New", "Expired")


def payments(shop):
    """The wallet gets each payment once, even if it reports a failure for one that has arrived."""
    shop.tell_wallet(canPay=True)
    shop.machine.until("a balance", lambda: int(shop.api("/lightning/BTC/balance")["offchain"]["local"]))
    bills = []
    for loses in (False, True):
        bills.append(shop.tell_wallet(bill=2_000_000, losesAnswers=loses)["bill"])
        shop.till("send", bills[-1], "--yes", "--directory", shop.folder)
    assert [it["state"] for it in shop.api("/payouts")] == ["Completed"] * 2
    assert shop.tell_wallet()["paid"] == bills


def relays(shop):
    """A payment reaches the wallet once, behind a dead relay and one on which the wallet does not listen."""
    shop.stop()
    wallet = shop.tell_wallet(canPay=True, bill=2_000_000)
    others = f"?relay=ws://127.0.0.1:{free_port()}&relay={wallet['unusedRelay']}&"
    (shop.folder / "wallet-connect").write_text(wallet["connection"].replace("?", others))
    shop.start()
    shop.machine.until("a balance", lambda: int(shop.api("/lightning/BTC/balance")["offchain"]["local"]))
    shop.till("send", wallet["bill"], "--yes", "--directory", shop.folder)
    assert shop.tell_wallet()["paid"] == [wallet["bill"]]


def damage(shop):
    """The owner gets one mail, however often a service manager starts the damaged shop."""
    shop.invoice(5_000, "BTC-LN")
    shop.stop()
    whole = (database := shop.folder / "till.redb").read_bytes()
    database.write_bytes(whole.replace(b"5000 sat", b"4000 sat"))
    for _ in range(2):
        assert shop.begin("serve", shop.folder).wait() != 0
        assert len(shop.mails("needs attention", "is damaged")) == 1
    database.write_bytes(whole)
    shop.start()


def outage(shop, fault):
    """The owner hears of a fault once, and of its end. A payment during the fault is not lost."""
    words = "cannot use your Lightning wallet"
    path, request = shop.invoice(5_000, "BTC-LN")
    shop.tell_wallet(settle=request, **{fault: True})
    shop.machine.until(f"a mail about {fault}", lambda: shop.mails("needs attention", words))
    assert shop.api(path)["status"] == "New"
    assert shop.begin("invoice", "5000sat", "--directory", shop.folder).wait() != 0, "an invoice that nobody can pay"
    assert "cannot see its network" in shop.printed("invoice")
    shop.tell_wallet(**{fault: False})
    shop.await_settled(path)
    shop.machine.until(f"a mail about the end of {fault}", lambda: shop.mails("resolved", words))
    assert len(shop.mails("needs attention", words)) == 1


def run(shop, scenario):
    shop.start()
    scenario(shop)
    shop.stop()
    print(f"{shop.name}: passed", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("warpline", type=Path, help="a build with the feature `payments`")
    program = parser.parse_args().warpline.resolve()
    scenarios = {
        "sales": sales,
        "stateless": stateless,
        "payments": payments,
        "relays": relays,
        "damage": damage,
        "absent-relay": lambda shop: outage(shop, "relayIsAbsent"),
        "refusing-wallet": lambda shop: outage(shop, "refuses"),
        "silent-wallet": lambda shop: outage(shop, "isSilent"),
    }
    with ThreadPoolExecutor(len(scenarios)) as pool, Machine("wallet") as machine:
        list(pool.map(run, [Merchant(machine, program, name) for name in scenarios], scenarios.values()))


if __name__ == "__main__":
    main()

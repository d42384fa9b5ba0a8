"""Reads and weakens the token of `warpline till gate` with pymacaroons: python macaroons.py URL

The Lightning node of the test writes the preimage into its invoices.
"""

import hashlib
import re
import sys
import urllib.error
import urllib.request
from email.message import Message

from pymacaroons import Macaroon  # type: ignore[import-untyped]


def ask(headers: dict[str, str]) -> tuple[int, Message]:
    """Returns the status and the headers of the gate's answer."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(urllib.request.Request(sys.argv[1], headers=headers), timeout=60) as answer:
            return answer.status, answer.headers
    except urllib.error.HTTPError as refusal:
        return refusal.code, refusal.headers


def status_of(macaroon: Macaroon) -> int:
    return ask({"Authorization": f"L402 {macaroon.serialize()}:{preimage}"})[0]


challenge = dict(re.findall(r'(\w+)="(.*?)"', ask({})[1]["WWW-Authenticate"]))
preimage = challenge["invoice"].removeprefix("lnbcrt")
token = Macaroon.deserialize(challenge["token"])
assert token.identifier_bytes[:34] == b"\0\0" + hashlib.sha256(bytes.fromhex(preimage)).digest()
assert len(token.identifier_bytes) == 66
assert status_of(token) == 200

for caveat, expected in [(f"preimage={preimage}", 200), ("till_valid_until=1", 402), ("ip=::1", 401)]:
    weaker = token.copy()
    weaker.add_first_party_caveat(caveat)
    assert status_of(weaker) == expected, caveat

token.add_third_party_caveat("elsewhere", "secret", "who")
assert status_of(token) == 401

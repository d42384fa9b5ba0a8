"""The settings and the API of the shop in a folder."""

import json
import re
from pathlib import Path

from .net import fetch

# The public key of a wallet on a test network.
TPUB = "tpubDC5FSnBiZDMmhiuCmWAYsLwgLYrrT9rAqvTySfuCCrgsWz8wxMXUS9Tb9iVMvcRbvFcAHGkMD5Kx8koh4GquNGNTfohfk7pgjhaPCdXpoba"
STORE = "/api/v1/stores/till"


def configure(folder: Path, tables: str = "", **values: object) -> None:
    """Replaces values in `till.toml`, and appends tables."""
    text = (folder / "till.toml").read_text()
    for name, value in values.items():
        text = re.sub(f"(?m)^{name} = .*", f"{name} = {json.dumps(value)}".replace("\\", r"\\"), text)
    (folder / "till.toml").write_text(f"{text}\n{tables}")


def use_loopback(folder: Path, pages_port: int, api_port: int, *rate_urls: str, trusted: bool = True) -> None:
    """Sets the ports, and replaces the public sources of rates. A source answers with `{"price": NUMBER}`."""
    assert rate_urls, "the shop would ask public servers"
    rates = "".join(f'[[rates]]\nurl = "{it}"\npath = "price"\ntrusted = {json.dumps(trusted)}\n' for it in rate_urls)
    configure(folder, rates, pages=f"127.0.0.1:{pages_port}", api=f"127.0.0.1:{api_port}")


def api_key(folder: Path) -> str:
    return str(json.loads((folder / "api.json").read_text())["key"])


def call_store(folder: Path, port: int, path: str, body: object = None, method: str | None = None) -> str:
    return fetch(f"http://127.0.0.1:{port}{STORE}{path}", body, {"authorization": f"token {api_key(folder)}"}, method)

"""Ports, clients for HTTP and JSON-RPC, and mock servers. The clients ignore the user's proxy."""

import base64
import http.client
import http.server
import json
import select
import socket
import sys
import threading
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from .waiting import CallError

# These lie below the ephemeral ports, which any connection could take while a server is down.
PORTS = range(20_000, 27_000)
REQUEST_TIMEOUT_S = 600
WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))
Headers = Mapping[str, str] | None
# A method of JSON-RPC, and its parameters.
Call = tuple[str, Sequence[Any]]


class Port:
    """Reserves a TCP port while this object lives. As in `warpline_harness::free_port`, the same UDP port is the lock."""

    def __init__(self) -> None:
        for number in PORTS:
            self.number, self.lock = number, socket.socket(type=socket.SOCK_DGRAM)
            try:
                self.lock.bind(("127.0.0.1", number))
                socket.create_server(("127.0.0.1", number)).close()
                return
            except OSError:
                self.lock.close()
        raise AssertionError("no port is free")


def free_port() -> int:
    """Reserves a TCP port until the script ends."""
    port = Port()
    port.lock.detach()
    return port.number


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def request(url: str, body: object = None, headers: Headers = None, method: str | None = None,
            timeout_s: float = REQUEST_TIMEOUT_S) -> tuple[int, bytes]:
    """Returns the status and the content. `body` is bytes or a JSON value, and makes POST the default method."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    sent = urllib.request.Request(url, data, {"content-type": "application/json", **(headers or {})}, method=method)
    try:
        response = WITHOUT_PROXY.open(sent, timeout=timeout_s)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read()


def fetch(url: str, body: object = None, headers: Headers = None, method: str | None = None) -> str:
    """Like `request`, but raises `CallError` unless the status is 200."""
    status, content = request(url, body, headers, method)
    if status != 200:
        raise CallError(f"{url}: status {status}: {content.decode(errors='replace')}")
    return content.decode()


def fetch_json(url: str, body: object = None, headers: Headers = None) -> Any:
    return json.loads(fetch(url, body, headers))


def encode_call(method: str, params: object, number: int = 1) -> bytes:
    return json.dumps({"jsonrpc": "2.0", "id": number, "method": method, "params": params}, separators=(",", ":")).encode()


def result_of(what: str, response: Any) -> Any:
    if response.get("error") or "result" not in response:
        raise CallError(f"{what}: {response.get('error', response)}")
    return response["result"]


def is_readable(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(0))


class Rpc:
    """A JSON-RPC client. `url` may contain a login. With `keep_alive`, it has one connection, and serves one thread."""

    def __init__(self, url: str, keep_alive: bool = False, timeout_s: float = REQUEST_TIMEOUT_S) -> None:
        login, _, self.address = urllib.parse.urlsplit(url).netloc.rpartition("@")
        self.url, self.timeout_s, self.headers = url, timeout_s, {"content-type": "application/json"}
        if login:
            self.headers["authorization"] = "Basic " + base64.b64encode(login.encode()).decode()
        self.connection = http.client.HTTPConnection(self.address, timeout=timeout_s) if keep_alive else None

    def post(self, body: bytes) -> tuple[int, bytes]:
        connection = self.connection or http.client.HTTPConnection(self.address, timeout=self.timeout_s)
        if connection.sock and is_readable(connection.sock):
            # The server has closed the idle connection. The request opens a new one.
            connection.close()
        is_reusable = False
        try:
            connection.request("POST", "/", body, self.headers)
            response = connection.getresponse()
            content = response.read()
            is_reusable = connection is self.connection
            return response.status, content
        finally:
            if not is_reusable:
                connection.close()

    def exchange(self, body: bytes) -> Any:
        status, content = self.post(body)
        if status != 200:
            raise CallError(f"{self.address}: status {status}: {content.decode(errors='replace')}")
        return json.loads(content)

    def call(self, method: str, /, *params: object, **named: object) -> Any:
        """Returns the result, or raises `CallError`."""
        return result_of(method, self.exchange(encode_call(method, named or params)))

    __call__ = call

    def batch(self, calls: Sequence[Call]) -> list[Any]:
        """Returns the responses in the order of the calls. Each has `result` or `error`."""
        body = b",".join(encode_call(*call, number) for number, call in enumerate(calls))
        return sorted(self.exchange(b"[%s]" % body), key=lambda response: response["id"])

    def call_all(self, calls: Sequence[Call]) -> list[Any]:
        """Returns the results of a batch, or raises `CallError`."""
        return [result_of(method, it) for (method, _), it in zip(calls, self.batch(calls), strict=True)]


def rpc(url: str, method: str, *params: object) -> Any:
    return Rpc(url, timeout_s=60).call(method, *params)


class Handler(http.server.BaseHTTPRequestHandler):
    def read_body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("content-length", 0)))

    def reply(self, status: int, content: bytes, headers: Headers = None) -> None:
        self.send_response(status)
        for header in {"content-length": str(len(content)), **(headers or {})}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, format: str, *args: object) -> None:
        pass


class MockServer(http.server.ThreadingHTTPServer):
    """Serves until the script ends."""

    request_queue_size = 256

    def __init__(self, handler: type[Handler]) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: Any, client_address: Any) -> None:
        # A killed client breaks its connections.
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)


def serve(respond: Callable[[str, bytes], tuple[int, bytes]]) -> int:
    """Starts a server, and returns its port. `respond` maps a path and a body to a status and a content."""

    class Responder(Handler):
        def do_GET(self) -> None:
            self.reply(*respond(self.path, self.read_body()), {"connection": "close"})

        do_POST = do_GET

    return MockServer(Responder).server_port

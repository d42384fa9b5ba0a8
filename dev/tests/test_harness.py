"""The harness reports each failure, and leaves no process behind."""

import contextlib
import io
import json
import pathlib
import shutil
import socket
import sys
import unittest
from unittest import mock

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))
from harness.net import Rpc, free_port, serve
from harness.node import Node
from harness.processes import Machine
from harness.waiting import CallError, until, wait_for


def server_of(response, status=200):
    return Rpc(f"http://127.0.0.1:{serve(lambda *_: (status, json.dumps(response).encode()))}")


class Harness(unittest.TestCase):
    def test_only_until_retries_and_never_a_failed_assertion(self):
        self.assertEqual(until("it", mock.Mock(side_effect=[CallError, None, 7]), 0), 7)
        self.assertRaises(CallError, wait_for, "it", mock.Mock(side_effect=[CallError, 7]))
        self.assertRaises(AssertionError, until, "it", mock.Mock(side_effect=[AssertionError, 7]))
        self.assertRaisesRegex(AssertionError, "a block", until, "a block", lambda: None, 0, 0.01)

    def test_a_port_is_given_once(self):
        self.assertNotEqual(free_port(), free_port())

    def test_an_error_is_no_result(self):
        self.assertIsNone(server_of({"result": None, "error": None}).call("a"))
        for server in server_of({"result": None, "error": {"code": 1}}), server_of({}), server_of({"result": 1}, 503):
            self.assertRaises(CallError, server.call, "a")

    def test_a_client_replaces_a_connection_that_the_server_has_closed(self):
        client = Rpc(server_of({"result": 7}).url, keep_alive=True)
        client.connection.sock, other_end = socket.socketpair()
        other_end.close()
        self.assertEqual(client.call("a"), 7)

    def test_a_batch_keeps_the_order_of_its_calls(self):
        server = server_of([{"id": 1, "result": "B"}, {"id": 0, "result": "A"}])
        self.assertEqual(server.call_all([("a", []), ("b", [])]), ["A", "B"])

    def test_a_node_that_ends_has_no_address(self):
        with Node("sh", "-c", "echo damaged >&2", may_fail=True) as node, node.errors:
            self.assertEqual((node.address, node.log()), ("", "damaged\n"))

    def test_a_failure_ends_the_processes_and_keeps_the_logs(self):
        with contextlib.redirect_stderr(io.StringIO()), self.assertRaises(CallError), Machine("harness") as machine:
            child = machine.spawn("child", ["sleep", 600])
            machine.run("false")
        self.assertEqual((child.poll(), machine.log("child")), (-9, ""))
        shutil.rmtree(machine.folder)

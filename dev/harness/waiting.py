"""Polls a condition. A timeout raises `AssertionError`, which an enclosing wait does not retry."""

import http.client
import json
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
TIMEOUT_S = 180


class CallError(Exception):
    """A server has answered with an error, or a command has failed."""


# The errors of a server that is down, starting or busy, or that has written only half of a file.
TRANSIENT = (OSError, http.client.HTTPException, json.JSONDecodeError, CallError)


def wait_for(what: str, poll: Callable[[], T | None], interval_s: float = 0.1, timeout_s: float = TIMEOUT_S,
             retry_on: tuple[type[Exception], ...] = ()) -> T:
    """Returns the first true result of `poll`. By default, each exception ends the wait."""
    deadline, last_error = time.monotonic() + timeout_s, None
    while time.monotonic() < deadline:
        try:
            if result := poll():
                return result
        except retry_on as error:
            last_error = error
        time.sleep(interval_s)
    raise AssertionError(f"{what}: not within {timeout_s} s; last error: {last_error}")


def until(what: str, poll: Callable[[], T | None], interval_s: float = 0.1, timeout_s: float = TIMEOUT_S) -> T:
    """Like `wait_for`, but servers may be down meanwhile."""
    return wait_for(what, poll, interval_s, timeout_s, TRANSIENT)

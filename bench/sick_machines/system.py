"""Commands, network namespaces, threads and waiting."""

import contextlib
import ctypes
import http.client
import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

CLONE_NEWNET = 0x40000000
COMMAND_SECONDS = 300
LIBC = ctypes.CDLL(None, use_errno=True)
# What a request to a sick cluster may raise.
FAILURES = (OSError, http.client.HTTPException)


def run(*command: str | Path, stdin: str = "") -> None:
    done = subprocess.run(command, input=stdin, text=True, capture_output=True, timeout=COMMAND_SECONDS, check=False)
    if done.returncode != 0:
        raise OSError(f"`{' '.join(map(str, command))}` failed: {done.stderr.strip()}")


def close_network() -> None:
    """Moves this thread, and all that it starts later, to a new network namespace without a way out."""
    if LIBC.unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a network namespace: run this as root")
    run("ip", "link", "set", "lo", "up")
    for name in ("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"):
        os.environ.pop(name, None)


def enter(namespace: str) -> None:
    """Moves only this thread to a network namespace."""
    with Path("/run/netns", namespace).open("rb") as file:
        if LIBC.setns(file.fileno(), CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), f"cannot enter the network namespace {namespace}")


def within(seconds: float, condition: Callable[[], bool]) -> bool:
    """Whether the condition comes true in time. A failed request counts as false."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with contextlib.suppress(*FAILURES):
            if condition():
                return True
        time.sleep(1)
    return False


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    # The last try raises the error of a request that keeps failing.
    if not within(120, condition) and not condition():
        raise TimeoutError(f"waited two minutes for {what}")


@contextlib.contextmanager
def every(seconds: float, work: Callable[[], object]) -> Iterator[None]:
    """Repeats the work in a thread while the block runs. An error of the work is raised at the block's end."""
    stop = threading.Event()

    def repeat() -> None:
        due = time.monotonic()
        while not stop.wait(due - time.monotonic()):
            work()
            due = max(due + seconds, time.monotonic())

    with ThreadPoolExecutor(1) as pool:
        thread = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
        thread.result()

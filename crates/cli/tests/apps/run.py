#!/usr/bin/env python3
"""Runs applications from npm and PyPI on `warpline dev`, on sequencers and through followers. Needs Node.js 26.

Each script in `project` gets a new chain, and knows only its URL.
"""

import argparse
import fcntl
import os
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from threading import Event

from harness.net import free_port
from harness.node import FUNDED, Node
from harness.processes import Process, run, spawn
from harness.waiting import CallError, wait_for

HERE = Path(__file__).resolve().parent
TIMEOUT_S = 900
# The published key of `FUNDED`.
KEY = "0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"
# The user's other variables could name a proxy or switch on telemetry.
ENVIRONMENT = {"PATH": os.environ["PATH"], "NO_COLOR": "1", "HARDHAT_DISABLE_TELEMETRY": "true", "PRIVATE_KEY": KEY}
HAS_ENDED = Event()


@dataclass(frozen=True)
class Target:
    name: str
    # The sequencer's `--mine`. Without it, the target is `warpline dev`.
    mine: str | None = None
    has_follower: bool = False


GUIDE = (Target("dev"), Target("sequencer", "1s"), Target("follower", "1s", has_follower=True))
# On these chains, the last block grows old between transactions.
AUTO = (Target("auto-sequencer", "auto"), Target("auto-follower", "auto", has_follower=True))


@dataclass(frozen=True)
class Script:
    file: str
    targets: tuple[Target, ...] = GUIDE
    node_options: tuple[str, ...] = ()
    is_parallel: bool = True


APPS = {
    "uniswap": [Script("uniswap.mjs", GUIDE + AUTO)],
    "openzeppelin": [Script("timelock.mjs", GUIDE + AUTO), Script("upgrades.mjs")],
    # Each deployment writes to the project's build cache.
    "ignition": [Script("ignition.mjs", is_parallel=False)],
    "profile": [Script("profile.mjs", GUIDE[:1])],
    "safe": [Script("safe.mjs")],
    "bundler": [Script("bundler.mjs")],
    "subsquid": [Script("subsquid.mjs", node_options=("--http.api", "eth,net,web3,debug,trace"))],
    "titanoboa": [Script("titanoboa.py")],
}


def install(folder: Path, apps: set[str]) -> None:
    for name in "package.json", "package-lock.json":
        shutil.copy(HERE / name, folder)
    # `--omit` would delete the packages of an earlier, larger run.
    needs_all = apps - {"uniswap", "openzeppelin", "profile", "titanoboa"} or (folder / "node_modules/@pimlico/alto").exists()
    run("npm", "install", "--include=dev" if needs_all else "--omit=dev", "--no-save", "--ignore-scripts", "--no-audit", "--no-fund",
        "--prefer-offline", cwd=folder, timeout_s=TIMEOUT_S)
    if "titanoboa" in apps:
        run(sys.executable, "-m", "venv", folder / "python")
        run(folder / "python/bin/pip", "install", "--no-compile", "--requirement", HERE / "requirements.txt", timeout_s=TIMEOUT_S)
    shutil.copytree(HERE / "project", folder, dirs_exist_ok=True)
    run("node_modules/.bin/hardhat", "build", cwd=folder, env=ENVIRONMENT | {"HOME": str(folder)}, timeout_s=TIMEOUT_S)


def start_chain(stack: ExitStack, program: Path, work: Path, target: Target, options: tuple[str, ...]) -> str:
    """Returns the URL for the application. The end of `stack` saves the logs, and kills the nodes."""

    def keep(name: str, node: Node) -> str:
        stack.enter_context(node)
        stack.callback(lambda: (work / f"{name}.log").write_text(node.log()))
        return node.url

    def start(name: str, *role: str) -> str:
        return keep(name, Node.on([str(program)], work / name, "--chain", work / "genesis.json", *role, *options))

    if target.mine is None:
        return keep("dev", Node(program, "dev", "--port", "0"))
    (work / "genesis.json").write_text(run(program, "genesis", "--chain-id", 1337, "--fund", f"{FUNDED}=10000"))
    url = start("sequencer", "--mine", target.mine)
    return start("follower", "--follow", url) if target.has_follower else url


def kill_group(process: Process) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def run_script(program: Path, folder: Path, work: Path, file: str, url: str) -> None:
    interpreter = ["python/bin/python"] if file.endswith(".py") else ["node", "--import", "./loopback.mjs"]
    # The tools remember deployments and blocks by the chain id, which several chains share.
    state = dict.fromkeys(["HOME", "TMPDIR", "MANIFEST_DEFAULT_DIR"], str(work))
    variables = ENVIRONMENT | state | {"RPC_URL": url, "FREE_PORT": str(free_port()), "WARPLINE": str(program)}
    process = spawn([*interpreter, file], work / "script.log", cwd=folder, env=variables, process_group=0)
    try:
        wait_for(f"the end of {file}", lambda: process.poll() is not None or HAS_ENDED.is_set(), timeout_s=TIMEOUT_S)
    finally:
        kill_group(process)
    if process.returncode:
        raise CallError(f"{file} has ended with status {process.returncode}")


def passes(program: Path, folder: Path, script: Script, target: Target) -> bool:
    """Prints the result. After a failure, the chain and the logs stay until the next run."""
    name = Path(script.file).stem
    work = folder / "runs" / f"{name}-{target.name}"
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    start = time.monotonic()
    details = []
    try:
        with ExitStack() as stack:
            run_script(program, folder, work, script.file, start_chain(stack, program, work, target, script.node_options))
        shutil.rmtree(work)
    except (AssertionError, CallError, subprocess.TimeoutExpired) as error:
        details.append(str(error))
        for log in sorted(work.glob("*.log")):
            lines = log.read_text(errors="replace").splitlines()[-50 if log.stem == "script" else -5:]
            details += [f"--- {log}", *(it[:400] for it in lines)]
    result = f"{name:10} {target.name:15} {'FAILED' if details else 'passed'} in {time.monotonic() - start:3.0f} s"
    print("\n".join([result, *details, ""]), end="", flush=True)
    return not details


def failures(program: Path, folder: Path, script: Script) -> list[str]:
    with ThreadPoolExecutor(len(script.targets) if script.is_parallel else 1) as pool:
        try:
            results = list(pool.map(partial(passes, program, folder, script), script.targets))
        except BaseException:
            HAS_ENDED.set()
            raise
    return [f"{script.file} on {it.name}" for it, has_passed in zip(script.targets, results, strict=True) if not has_passed]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", metavar="PROGRAM", type=Path, help="the path of warpline")
    parser.add_argument("folder", metavar="FOLDER", type=Path, help="a folder only for the suite's packages and chains")
    parser.add_argument("apps", metavar="APP", nargs="*", default=list(APPS), help=f"{', '.join(APPS)} (default: all)")
    options = parser.parse_args()
    program = options.program.absolute()
    folder = options.folder.resolve()
    if unknown := set(options.apps) - APPS.keys():
        parser.error(f"there is no application {min(unknown)}: choose from {', '.join(APPS)}")
    if not shutil.which(program):
        parser.error(f"{program} is no program")
    if not shutil.which("node") or int(run("node", "--print", "parseInt(process.versions.node)", env=ENVIRONMENT)) < 26:
        parser.error("install Node.js 26 or later")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        # The checks of all clones share one folder.
        fcntl.flock(lock, fcntl.LOCK_EX)
        install(folder, set(options.apps))
        if failed := [it for app in options.apps for script in APPS[app] for it in failures(program, folder, script)]:
            sys.exit(f"these did not pass: {', '.join(failed)}")


if __name__ == "__main__":
    main()

"""  run              the short form, which is a part of ./test
  run soak         the tests that need a quiet machine or a lot of time
  run NAME …       these tests. A name also selects its variants NAME-…
  --skip NAME      leaves a test and its variants out. Unknown names are ignored.

SKUA_BIN      the binary (default: target/debug/skua)
JOBS          the number of tests that run at the same time (default: 3)
LIMIT_S       the seconds after which a test fails
SKUA_TIMES    a file that gets a line `SECONDS NAME` for each test
SKUA_FAILED   a file that gets the name of each failed test
KEEP=1        keeps the folders with the servers' logs
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor, as_completed
from queue import Queue

from .process import CANNOT_RUN, PROJECT

# `script` is a file in the suite's folder, without `.py`. The test passes if it exits with 0.
Test = namedtuple("Test", "name script variables")


def select(suite, short, soak):
    """Returns the tests that the command line asks for."""
    parser = argparse.ArgumentParser(usage="\n" + __doc__)
    parser.add_argument("names", nargs="*")
    parser.add_argument("--skip", action="append", default=[])
    asked = parser.parse_intermixed_args()

    def named(test, names):
        return any(f"{test.name}-".startswith(name.removeprefix(f"{suite}::") + "-") for name in names)

    if not asked.names:
        tests = short
    elif asked.names == ["soak"]:
        tests = soak
    else:
        known = {test.name: test for test in short + soak}.values()
        tests = [test for test in known if named(test, asked.names)]
        for name in asked.names:
            if not any(named(test, [name]) for test in tests):
                parser.error(f"{suite} has no test {name}")
    return [test for test in tests if not named(test, asked.skip)]


def execute(suite, test, job, limit_s):
    """Runs a test once. Returns its output if it failed, or else None."""
    with tempfile.TemporaryFile("a+", errors="replace") as output:
        child = subprocess.Popen([sys.executable, "-u", PROJECT / "interop" / suite / f"{test.script}.py"],
                                 env={**os.environ, **test.variables, "JOB": str(job)},
                                 stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        try:
            if child.wait(limit_s) == 0:
                return None
            cannot_run = child.returncode == CANNOT_RUN
            note = f"To leave it out: ./test --without {test.name}\n" if cannot_run else ""
        except subprocess.TimeoutExpired:
            note = f"The test did not end within {limit_s} s.\n"
            child.terminate()
            try:
                child.wait(30)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()
        output.seek(0)
        return output.read() + note


def append(variable, line):
    if path := os.environ.get(variable):
        with open(path, "a") as file:
            print(line, file=file)


def main(suite, short, soak, limit_s):
    """Starts the selected tests in the order of their list, and exits with 1 if one fails. Tests
    that run at the same time get different numbers in the variable JOB, to choose their ports."""
    tests, failed = select(suite, short, soak), 0
    jobs, free = int(os.environ.get("JOBS") or 3), Queue()
    for job in range(jobs):
        free.put(job)

    def timed(test):
        job, begun = free.get(), time.monotonic()
        try:
            failure = execute(suite, test, job, int(os.environ.get("LIMIT_S") or limit_s))
            return f"{suite}::{test.name}", failure, time.monotonic() - begun
        finally:
            free.put(job)

    pool = ThreadPoolExecutor(jobs)
    try:
        for done in as_completed([pool.submit(timed, test) for test in tests]):
            name, failure, seconds = done.result()
            append("SKUA_TIMES", f"{seconds:.0f} {name}")
            if failure is None:
                print(f"test {name} ... ok", flush=True)
            else:
                failed += 1
                append("SKUA_FAILED", name)
                print(f"test {name} ... FAILED\n{failure}", flush=True)
    finally:
        # After Ctrl-C, no further test starts.
        pool.shutdown(cancel_futures=True)
    print(f"{suite}: {len(tests) - failed} passed, {failed} failed")
    sys.exit(1 if failed else 0)

#!/usr/bin/env -S python3 -Bu
"""Does the work of `make bench`: runs the parts, records each in target/bench, and rewrites the pages and plots.

A failed part does not stop the later ones. A part that has passed on the same commit, build and machine is skipped.
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from dataclasses import dataclass, replace
from pathlib import Path

import pages
from output import Output, Refusal
from parts import PARTS
from records import Record, Setup, check_up_to_date
from tables import PUBLISHED, Results

ROOT = Path(__file__).resolve().parents[2]
AS_ROOT = "tools/as-root"


class Incomplete(Refusal):
    """Some parts that the pages need have not passed on one setup."""


@dataclass(frozen=True)
class Bench:
    build: Path
    kontiki: Path
    is_smoke: bool

    @property
    def directory(self) -> Path:
        return ROOT / ("target/bench/smoke" if self.is_smoke else "target/bench")

    def file(self, part: str) -> Path:
        return self.directory / f"{part}.json"

    def why_due(self, part: str, setup: Setup) -> str | None:
        record = Record.load(self.file(part))
        return record.objection(setup, PARTS[part].words(self.is_smoke)) if record else "it has not passed"

    def run(self, part: str) -> bool:
        """Runs a part unless it has passed, and returns whether it has now."""
        setup = Setup.find(ROOT, self.kontiki)
        reason = self.why_due(part, setup)
        if reason is None:
            print(f"== {part} is skipped, because it has passed")
            return True
        print(f"== {part} runs, because {reason}")

        words = PARTS[part].words(self.is_smoke)
        command = [word.format(root=ROOT, build=self.build, kontiki=self.kontiki) for word in words]
        self.file(part).unlink(missing_ok=True)
        start = time.monotonic()
        log = self.file(part).with_suffix(".log")
        if not self.execute(command, log):
            return False

        if Setup.find(ROOT, self.kontiki) != setup:
            setup = replace(setup, is_dirty=True)
        seconds = round(time.monotonic() - start)
        Record(setup, words, time.strftime("%F %R"), seconds, Output.parse(log.read_text())).save(self.file(part))
        return True

    def execute(self, command: list[str], log: Path) -> bool:
        """Runs a benchmark as root, and copies its output to the log. Its temporary directories stay in target."""
        as_root = [str(ROOT / AS_ROOT), *command]
        process = subprocess.Popen(as_root, cwd=self.directory, stdout=subprocess.PIPE, text=True)
        with process, log.open("w", buffering=1) as copy:
            try:
                for line in process.stdout or []:
                    print(line, end="")
                    copy.write(line)
            except KeyboardInterrupt:
                # The benchmark has got the signal too, and may need time to remove its clusters.
                process.communicate()
                raise
        return process.returncode == 0

    def list_parts(self, failed: list[str]) -> None:
        print(f"\n{'PART':17} {'PASSED ON':17} {'AT':17} SECONDS")
        for part in PARTS:
            if record := Record.load(self.file(part)):
                commit = record.setup.commit + ("+changes" if record.setup.is_dirty else "")
                print(f"{part:17} {commit:17} {record.ended:17} {record.seconds:7}")
            else:
                print(f"{part:17} {'FAILED' if part in failed else '-'}")

    def results(self) -> Results:
        records = {part: record for part in PUBLISHED if (record := Record.load(self.file(part)))}
        if missing := [part for part in PUBLISHED if part not in records]:
            raise Incomplete(f"these parts have not passed: {' '.join(missing)}")

        setup = max(records.values(), key=lambda record: (not record.setup.is_dirty, record.ended)).setup
        objections = [f"\n  {part}: {reason}" for part in records if (reason := self.why_due(part, setup))]
        if objections and not self.is_smoke:
            raise Incomplete(f"these parts must run again:{''.join(objections)}")
        return Results(setup, {part: record.output for part, record in records.items()})

    def write(self, may_be_incomplete: bool) -> bool:
        """Rewrites the pages, and returns false if that fails. A smoke run writes copies of them."""
        destination = self.directory if self.is_smoke else ROOT
        try:
            pages.write(ROOT, self.results(), destination)
        except Refusal as refusal:
            print(f"\nThe pages are not written: {refusal}", file=sys.stderr)
            return may_be_incomplete and isinstance(refusal, Incomplete)
        print(f"\nThe pages and plots are written to {destination}/docs.")
        return True


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"what to run (default: {' '.join(PARTS)})")
    parser.add_argument("--build", type=Path, default=ROOT / "target/release", help="the directory of the programs")
    parser.add_argument("--again", action="store_true", help="also run the parts that have passed")
    parser.add_argument("--smoke", action="store_true", help="use the smallest sizes, and write to target/bench/smoke")
    parser.add_argument("--kontiki", type=Path, metavar="FILE", help="the program of a smoke run, if it is elsewhere")
    parser.add_argument("--write", action="store_true", help="run nothing: list the records, and write the pages")
    arguments = parser.parse_args()
    if unknown := set(arguments.parts) - set(PARTS):
        parser.error(f"there is no part {min(unknown)}: choose from {', '.join(PARTS)}")
    if arguments.kontiki and not arguments.smoke:
        parser.error("--kontiki needs --smoke, because the commit of that program is not known")
    if arguments.write and (arguments.parts or arguments.again):
        parser.error("--write runs nothing: leave out the parts and --again")
    return arguments


def run_parts(bench: Bench, parts: list[str], again: bool) -> list[str]:
    """Returns those that have failed."""
    # What would prevent the pages is better known now than hours later.
    pages.blocks_of(ROOT)
    if Setup.find(ROOT, bench.kontiki).is_dirty and not bench.is_smoke:
        print("The product has uncommitted changes, so this run will not be written to the pages.", file=sys.stderr)
    if bench.kontiki.parent.name == "dist":
        check_up_to_date(bench.kontiki)

    bench.directory.mkdir(parents=True, exist_ok=True)
    if again:
        for part in parts:
            bench.file(part).unlink(missing_ok=True)
    return [part for part in parts if not bench.run(part)]


def main() -> bool:
    arguments = parse_arguments()
    build = arguments.build.resolve()
    bench = Bench(build, (arguments.kontiki or build / "kontiki").resolve(), arguments.smoke)
    os.environ["PATH"] = f"{ROOT}/target/tools/bin:{os.environ['PATH']}:/usr/sbin:/sbin"
    if etcd := os.environ.get("KONTIKI_BENCH_ETCD"):
        os.environ["KONTIKI_BENCH_ETCD"] = os.path.abspath(etcd)

    failed = [] if arguments.write else run_parts(bench, arguments.parts or list(PARTS), arguments.again)
    bench.list_parts(failed)
    is_fine = bench.write(may_be_incomplete=bool(arguments.parts))
    if failed:
        print(f"To repeat what failed, run the same command with PARTS='{' '.join(failed)}'.", file=sys.stderr)
    return is_fine and not failed


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else 1)
    except Refusal as refusal:
        sys.exit(str(refusal))
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)

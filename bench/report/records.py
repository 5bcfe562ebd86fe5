"""The record of a part: its figures, and the commit, build and machine that they come from."""

import hashlib
import json
import os
import platform
import re
import subprocess
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Self

from output import Output, Refusal, Row

# A change to the docs or to these scripts outdates no figure, so a page can be corrected without another run.
PRODUCT = [".", ":!docs", ":!*.md", ":!bench/report"]


@dataclass(frozen=True)
class Setup:
    """What all figures of the pages must have in common."""

    # The last commit that changed the product.
    commit: str
    is_dirty: bool
    version: str
    # The target of make that has built the program.
    build: str
    sha256: str
    machine: str
    etcd: str

    @classmethod
    def find(cls, root: Path, kontiki: Path) -> Self:
        return cls(
            commit=printed("git", "-C", root, "log", "-1", "--format=%H", "--", *PRODUCT)[:8],
            is_dirty=bool(printed("git", "-C", root, "status", "--porcelain", "--", *PRODUCT)),
            version=printed(kontiki, "--version").split()[1],
            build=build_target(kontiki),
            sha256=hashlib.sha256(kontiki.read_bytes()).hexdigest(),
            machine=machine(),
            etcd=printed(os.environ.get("KONTIKI_BENCH_ETCD", "etcd"), "--version").splitlines()[0].split()[-1],
        )

    def differences(self, other: Self) -> list[str]:
        theirs = asdict(other)
        return [f"{name} {own} instead of {theirs[name]}" for name, own in asdict(self).items() if own != theirs[name]]


@dataclass(frozen=True)
class Record:
    setup: Setup
    command: list[str]
    ended: str
    seconds: int
    output: Output

    def save(self, file: Path) -> None:
        partial = file.with_suffix(".partial")
        partial.write_text(json.dumps(asdict(self), indent=1, ensure_ascii=False) + "\n")
        partial.replace(file)

    @classmethod
    def load(cls, file: Path) -> Self | None:
        if not file.exists():
            return None
        try:
            fields = json.loads(file.read_text())
            rows = [Row(**row) for row in fields["output"]["table_rows"]]
            output = Output(rows, fields["output"]["other_lines"])
            return cls(**{**fields, "setup": Setup(**fields["setup"]), "output": output})
        except (ValueError, KeyError, TypeError) as error:
            raise Refusal(f"cannot read {file} ({error!r}): remove it, and its part will run again") from error

    def objection(self, setup: Setup, command: list[str]) -> str | None:
        """Why it cannot stand for a run of this command on this setup."""
        if self.setup.is_dirty:
            return "it ran with uncommitted changes"
        if setup.is_dirty:
            return "the product has uncommitted changes"
        if self.command != command:
            return "its command has changed"
        differences = self.setup.differences(setup)
        return f"it ran with {', '.join(differences)}" if differences else None


def printed(*command: str | Path) -> str:
    try:
        return subprocess.check_output(command, text=True).strip()
    except (OSError, subprocess.CalledProcessError) as error:
        raise Refusal(f"cannot run {command[0]}: {error}") from error


def machine() -> str:
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    name = re.sub(r"\((R|TM)\)", "", model[1]) if model else platform.machine()
    gibibytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{len(os.sched_getaffinity(0))} cores ({' '.join(name.split())}) and {gibibytes:.0f} GiB"


def sources(kontiki: Path) -> list[Path]:
    """The files that Cargo has built the program from, by the dep-info file beside it."""
    dep_info = kontiki.with_suffix(".d")
    rule = dep_info.read_text().strip() if dep_info.exists() else ""
    return [Path(word.replace("\\ ", " ")) for word in re.split(r"(?<!\\) ", rule)[1:]]


def build_target(kontiki: Path) -> str:
    if kontiki.parent.name != "dist":
        return "build"
    return "profile" if any(source.suffix == ".profdata" for source in sources(kontiki)) else "dist"


def check_up_to_date(kontiki: Path) -> None:
    """`make bench` does not rebuild target/dist, whose program must not pass for one of a later commit."""
    fix = "run `make dist` or `make profile`"
    files = sources(kontiki)
    if not files:
        raise Refusal(f"{kontiki}.d does not list the program's sources: {fix}")
    for file in files:
        if file.is_file() and file.stat().st_mtime > kontiki.stat().st_mtime:
            raise Refusal(f"{file} is newer than {kontiki}: {fix}")

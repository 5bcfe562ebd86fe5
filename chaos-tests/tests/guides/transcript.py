#!/usr/bin/env python3
"""Reads a `console` block of the manual, and compares what it shows with what its commands have printed.

`run_page` in ../volumes/steps.sh runs the commands and calls this. README.md in this directory has the rules.
"""

import argparse
import difflib
import re
import sys
import textwrap
from dataclasses import dataclass, field
from pathlib import Path

BLOCK = re.compile(r"^(?P<indent> *)```(?P<language>\w*)\n(?P<text>.*?)^ *```$", re.MULTILINE | re.DOTALL)
PROMPT = re.compile(r"(?P<machine>[a-z0-9]*)\$ (?P<command>.*)")
HERE_DOCUMENT = re.compile(r"(?<!<)<<-? ?'?(\w+)'?")
OMITTED = "..."
# Only the tests' build prints this.
IGNORED_LINE = re.compile(r"this is a quick build")
# What differs between two runs. Small numbers are compared, since they count replicas and masters.
VARYING = [
    r"kontiki1\.\S+",
    # In `kontiki status`, these are the masters' terms and indexes, and the nodes' pods.
    r"(?:(?<=leader)|(?<=follower)|(?<=learner))(?: +\d+){3}|(?<=Ready) +\d+/\d+(?= +\d+\.)",
    r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b[0-9a-f]{8,}\b",
    r"\b\d{4}-?\d\d-?\d\d(?:[T -]\d\d[:-]?\d\d(?:[:-]?\d\d)?(?:\.\d+)?Z?)?\b|\d\d:\d\d:\d\d",
    r"\b\d+\.\d+\.\d+\.\d+\b",
    r"(?:-[bcdfghj-np-tv-xz24-9]{8,10})?-[bcdfghj-np-tv-xz24-9]{5}\b|-[bcdf4-9]{8,10}\b",
    r"\b(?:\d+(?:\.\d+)? ?(?:ms|µs|s|min|m|h|d))+\b",
    r"\b\d+(?:\.\d+)? ?(?:[KMGT]iB?\b|B\b|bytes\b|%)",
    r"(?<=revision )\d+|(?<=term )\d+|\b\d{4,}\b|\b\d+(?:,\d{3})+\b",
    r"\b[mw]\d\b",
]


@dataclass
class Step:
    machine: str
    command: list[str]
    shown: list[str] = field(default_factory=list)

    def continues(self) -> bool:
        """Whether the next line of the block belongs to the command."""
        document = HERE_DOCUMENT.search("\n".join(self.command))
        if document:
            return document[1] not in self.command
        return self.command[-1].endswith(("\\", "|"))

    def text(self) -> str:
        return f"{self.machine}$ " + "\n".join(self.command + self.shown) + "\n"


def find_block(page: str, words: str) -> re.Match[str]:
    blocks = [block for block in BLOCK.finditer(page) if words in block["text"]]
    if len(blocks) != 1:
        sys.exit(f"the page needs exactly one block with '{words}', and has {len(blocks)}")
    return blocks[0]


def parse(block: re.Match[str]) -> list[Step]:
    steps: list[Step] = []
    for line in block["text"].splitlines():
        line = line.removeprefix(block["indent"])
        prompt = PROMPT.fullmatch(line)
        if steps and steps[-1].continues():
            steps[-1].command.append(line)
        elif prompt:
            steps.append(Step(prompt["machine"], [prompt["command"]]))
        elif steps:
            steps[-1].shown.append(line)
        else:
            sys.exit(f"a console block begins with a prompt, such as `$ ` or `m1$ `, not with: {line}")
    return steps


def read_output(file: Path, examples: list[str]) -> list[str]:
    """Returns the lines as a page shows them: with the page's examples in place of the test's values."""
    text = file.read_text(errors="replace")
    for example, actual in zip(examples[::2], examples[1::2], strict=True):
        text = text.replace(actual, example) if actual else text

    lines = [line.rstrip() for line in text.strip("\n").splitlines() if not IGNORED_LINE.search(line)]
    # Such a line would be read back as a command, so it is indented.
    return [f" {line}" if PROMPT.fullmatch(line) else line for line in lines]


def masked(line: str, varying: list[str]) -> str:
    for pattern in varying:
        line = re.sub(pattern, "#", line)
    # The width of a table's columns and rules depends on what varies.
    line = re.sub(r"([-─=])\1+", r"\1", line)
    return " ".join(line.split())


def agrees(shown: list[str], printed: list[str], varying: list[str]) -> bool:
    """The order of the lines does not count, because lists are sorted by generated names."""
    wanted = [masked(line, varying) for line in shown if line.strip() not in ("", OMITTED)]
    unmatched = [masked(line, varying) for line in printed if line]

    # Whole lines go first, so that a shortened one cannot take their match.
    for line in sorted(wanted, key=lambda line: line.endswith(OMITTED)):
        start = line.removesuffix(OMITTED).rstrip()
        matches = [other for other in unmatched if other == line or start != line and other.startswith(start)]
        if not matches:
            return False
        unmatched.remove(matches[0])
    return not unmatched or OMITTED in map(str.strip, shown)


def refreshed(shown: list[str], printed: list[str], varying: list[str]) -> list[str]:
    """Returns what the page should show. An excerpt stays one: each outdated line gives way to the most similar."""
    if OMITTED not in map(str.strip, shown):
        return printed

    lines = []
    for line in shown:
        is_current = agrees([line, OMITTED], printed, varying)
        lines += [line] if is_current else difflib.get_close_matches(line, printed, n=1, cutoff=0)
    return lines


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("page", type=Path)
    parser.add_argument("--words", required=True, help="text that occurs in one block only")
    parser.add_argument("--step", type=int, help="the command's index; without it, the commands are listed")
    parser.add_argument("--output", type=Path, help="the file with what that command has printed")
    parser.add_argument("--varies", default="", help="a regular expression for more text that differs between runs")
    parser.add_argument("--update", action="store_true", help="write the output into the page if it differs")
    parser.add_argument("--examples", nargs=argparse.REMAINDER, default=[], help="pairs of example and actual value")
    return parser.parse_args()


def main() -> None:
    given = arguments()
    page = given.page.read_text()
    block = find_block(page, given.words)
    steps = parse(block)
    if given.step is None:
        for step in steps:
            print(step.machine, "\n".join(step.command), sep="\0", end="\0")
        return

    step = steps[given.step]
    printed = read_output(given.output, given.examples)
    varying = [given.varies, *VARYING] if given.varies else VARYING
    if agrees(step.shown, printed, varying):
        return
    if not given.update:
        difference = difflib.unified_diff(step.shown, printed, "shown", "printed", lineterm="")
        sys.exit("\n".join([f"{given.page.name} is outdated; UPDATE_EXPECT=1 rewrites it", *step.command, *difference]))

    step.shown = refreshed(step.shown, printed, varying)
    text = textwrap.indent("".join(step.text() for step in steps), block["indent"])
    given.page.write_text(page[: block.start("text")] + text + page[block.end("text") :])


if __name__ == "__main__":
    main()

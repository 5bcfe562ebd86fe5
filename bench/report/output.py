"""Reads Markdown tables, and finds figures in them.

A pattern is plain text in which `#` stands for a number, and `*` for any text.
"""

import re
from dataclasses import dataclass
from typing import Self

NUMBER = r"(-?\d+(?:,\d{3})*(?:\.\d+)?)"


class Refusal(Exception):
    """The reason why `make bench` does not go on."""


class NotFound(Refusal):
    """A row, a column or a figure is missing or ambiguous."""


def regex(pattern: str) -> re.Pattern[str]:
    return re.compile(re.escape(pattern).replace(r"\#", NUMBER).replace(r"\*", ".*?"))


def numbers(text: str, pattern: str) -> list[str]:
    """The numbers of all matches of the pattern, rounded for a reader. There is at least one."""
    found = [rounded(number) for match in regex(pattern).finditer(text) for number in match.groups()]
    if not found:
        raise NotFound(f"`{pattern}` is not in `{text}`")
    return found


def value(number: str) -> float:
    return float(number.replace(",", ""))


def rounded(number: str) -> str:
    """Separates the thousands, and drops the decimals beyond the third digit. A number below 1 keeps its decimals."""
    whole, _, fraction = number.lstrip("-").partition(".")
    decimals = len(fraction) if whole == "0" else min(len(fraction), max(0, 3 - len(whole)))
    return f"{value(number):,.{decimals}f}"


@dataclass(frozen=True)
class Row:
    head: list[str]
    cells: list[str]

    def cell(self, column: str) -> str:
        found = [cell for title, cell in zip(self.head, self.cells) if regex(column).fullmatch(title)]
        if len(found) != 1:
            raise NotFound(f"the row `{self.cells[0]}` has {len(found)} columns `{column}`")
        return found[0]

    def number(self, column: str, pattern: str = "#") -> str:
        """The first number of the pattern in a cell."""
        return numbers(self.cell(column), pattern)[0]

    def figure(self, column: str, pattern: str, form: str = "") -> str:
        """The pattern, or else the form, with the numbers that the pattern finds in a cell in place of its `#`."""
        return (form or pattern).replace("#", "{}").format(*numbers(self.cell(column), pattern))


@dataclass(frozen=True)
class Output:
    """What a benchmark has printed."""

    table_rows: list[Row]
    other_lines: list[str]

    @classmethod
    def parse(cls, text: str) -> Self:
        output = cls([], [])
        lines = text.splitlines()
        head: list[str] = []
        for line, following in zip(lines, [*lines[1:], ""]):
            cells = [cell.strip() for cell in line.split("|")[1:-1]]
            if following.startswith("|---"):
                head = cells
            elif line.startswith("| "):
                output.table_rows.append(Row(head, cells))
            elif line and not line.startswith("|---"):
                output.other_lines.append(line)
        return output

    def rows(self, pattern: str, count: int) -> list[Row]:
        """The rows whose first cells match. In the pattern, ` | ` separates cells."""
        width = len(pattern.split(" | "))
        found = [row for row in self.table_rows if regex(pattern).fullmatch(" | ".join(row.cells[:width]))]
        if len(found) != count:
            raise NotFound(f"{len(found)} rows match `{pattern}`, instead of {count}")
        return found

    def row(self, pattern: str) -> Row:
        return self.rows(pattern, 1)[0]

    def line(self, pattern: str) -> str:
        """The line outside the tables that begins with the pattern."""
        found = [line for line in self.other_lines if regex(pattern).match(line)]
        if len(found) != 1:
            raise NotFound(f"{len(found)} lines begin with `{pattern}`, instead of 1")
        return found[0]

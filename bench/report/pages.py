"""Rewrites the marked blocks of the pages, and the plots. A block reaches from its mark to the next empty line."""

import re
from pathlib import Path

from output import NotFound, Refusal
from plots import PLOTS, draw
from tables import BLOCKS, Results

PAGES = ["docs/explanation/performance.md", "docs/reference/benchmarks.md"]
BLOCK = re.compile(r"^(?P<mark><!-- make bench: (?P<name>\S+) -->\n)(?P<text>(?:.+\n)*)", re.MULTILINE)


def blocks_of(root: Path) -> dict[str, str]:
    """The present text of each block. The pages must mark each exactly once."""
    found = [match for page in PAGES for match in BLOCK.finditer((root / page).read_text())]
    marks = [match["name"] for match in found]
    for name in sorted({*marks, *BLOCKS}):
        if name not in BLOCKS:
            raise Refusal(f"the pages mark the block `{name}`: add it to bench/report/tables.py")
        if marks.count(name) != 1:
            raise Refusal(f"the pages have the mark `<!-- make bench: {name} -->` {marks.count(name)} times: keep one")
    return {match["name"]: match["text"] for match in found}


def plots_of(blocks: dict[str, str]) -> dict[str, str]:
    return {f"docs/plots/{name}.svg": draw(plot, blocks[plot.table]) for name, plot in PLOTS.items()}


def write(root: Path, results: Results, destination: Path) -> None:
    """Writes either all pages and plots below `destination`, or none."""
    blocks = blocks_of(root)
    missing = []
    for name in blocks:
        try:
            blocks[name] = "".join(f"{line}\n" for line in BLOCKS[name](results))
        except NotFound as error:
            missing.append(f"\n  {name}: {error}")
    if missing:
        raise NotFound(f"correct bench/report/tables.py, or repeat the part with AGAIN=1:{''.join(missing)}")

    files = plots_of(blocks)
    for page in PAGES:
        files[page] = BLOCK.sub(lambda match: match["mark"] + blocks[match["name"]], (root / page).read_text())
    for name, text in files.items():
        (destination / name).parent.mkdir(parents=True, exist_ok=True)
        (destination / name).write_text(text)

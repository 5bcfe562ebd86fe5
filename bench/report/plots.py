"""Draws rows of the pages' tables as bar charts, so that a plot cannot disagree with its table."""

from dataclasses import dataclass
from html import escape

from output import Output, numbers, value

WIDTH = 400
HEIGHT = 170
MARGIN = 16
# It leaves room for the figure behind the longest bar.
BAR_WIDTH_MAX = 290


@dataclass(frozen=True)
class Plot:
    title: str
    unit: str
    table: str
    row: str
    # The first number of so many cells is drawn. The last of them is the peer's.
    bars: int


PLOTS = {
    "leader-loss": Plot("Pause in writes when the leader is killed", " s", "store", "write gap, leader killed*", 2),
    "writes": Plot("ConfigMaps created a second", "", "api", "create a ConfigMap", 3),
    "pod-start": Plot("From a pod's creation to Running", " ms", "node", "create to Running, median*", 2),
    "memory": Plot("Memory at rest", " MiB", "memory", "PSS*", 3),
}


def draw(plot: Plot, table: str) -> str:
    """An SVG file. It has its own background, like the diagrams, so that it is legible in dark themes too."""
    row = Output.parse(table).row(plot.row)
    labels = row.head[1 : 1 + plot.bars]
    figures = [numbers(cell, "#")[0] for cell in row.cells[1 : 1 + plot.bars]]
    largest = max(map(value, figures)) or 1
    step = (HEIGHT - 44) // plot.bars

    shapes = []
    for index, (label, figure) in enumerate(zip(labels, figures)):
        top = 40 + index * step
        height = step - 26
        width = max(1, round(BAR_WIDTH_MAX * value(figure) / largest))
        kind = "peer" if index == plot.bars - 1 else "kontiki"
        shapes += [
            f'<text x="{MARGIN}" y="{top + 13}">{escape(label)}</text>',
            f'<rect x="{MARGIN}" y="{top + 18}" width="{width}" height="{height}" class="{kind}"/>',
            f'<text x="{MARGIN + width + 6}" y="{top + 23 + height // 2}" class="name">{figure}{plot.unit}</text>',
        ]

    body = "\n  ".join(shapes)
    return f"""\
<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}" role="img">
  <title>{plot.title}</title>
  <style>
    text {{ font: 13px Helvetica, Arial, sans-serif; fill: #1c2530 }}
    .name {{ font-size: 14px; font-weight: bold }}
    .kontiki {{ fill: #3b6fb6 }}
    .peer {{ fill: #9aa5b1 }}
  </style>
  <rect x="0.5" y="0.5" width="{WIDTH - 1}" height="{HEIGHT - 1}" rx="8" fill="#fff" stroke="#d5dbe1"/>
  <text x="{MARGIN}" y="27" class="name">{plot.title}</text>
  {body}
</svg>
"""

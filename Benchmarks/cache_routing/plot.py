"""Draws the tokens read and the mean wait behind each router as bars, in SVG."""

from __future__ import annotations

from .cases import BASE
from .results import Result

TITLES = {"chats": "A recorded chat service", "agents": "96 agents of one user", "papers": "Six questions a text"}
LABELS = {"limit": "The limit: one large server", "nginx": "nginx, least_conn", "smg": "smg, cache_aware",
          "pool": "MeshNode, one pool", "sites": "MeshNode, four sites", "sites-no-slots": "The same without slots"}
PEER_COLORS = {"limit": "#d0d7de", "nginx": "#8c959f", "smg": "#bf8700"}
MESHNODE_COLOR = "#0969da"
# In pixels.
WIDTH = 800
TOKENS_LEFT = 200
WAIT_LEFT = 470
LONGEST_BAR = 190
ROW = 20


def bar(*, x: int, y: int, share: float, color: str, label: str) -> str:
    width = max(share * LONGEST_BAR, 1)
    return (f'<rect x="{x}" y="{y - 12}" width="{width:.0f}" height="14" fill="{color}"/>'
            f'<text x="{x + width + 6:.0f}" y="{y}">{label}</text>')


def row(result: Result, group: list[Result], y: int) -> list[str]:
    most_tokens = max(other.read_tokens for other in group) or 1
    longest_wait = max(other.mean_wait_seconds or 0 for other in group) or 1
    color = PEER_COLORS.get(result.router, MESHNODE_COLOR)
    wait = result.mean_wait_seconds or 0
    failed = f", {sum(result.failures.values())} failed" if result.failures else ""
    return [f'<text x="{TOKENS_LEFT - 8}" y="{y}" text-anchor="end">{LABELS[result.router]}</text>',
            bar(x=TOKENS_LEFT, y=y, share=result.read_tokens / most_tokens, color=color,
                label=f"{result.read_tokens / 1e6:.2f} M"),
            bar(x=WAIT_LEFT, y=y, share=wait / longest_wait, color=color, label=f"{wait:.2f} s{failed}")]


def plot(results: list[Result]) -> str:
    shown = [result for result in results if result.case == BASE and result.work in TITLES]
    if not shown:
        raise SystemExit(f"caches: the plot needs one of the works {', '.join(TITLES)} in the case {BASE}")
    y = ROW * 5 // 2
    parts = [f'<text x="12" y="{ROW}" font-weight="bold">Eight stand-in servers behind each router. '
             'Shorter is better. Each work has its own scale.</text>',
             f'<text x="{TOKENS_LEFT}" y="{y}">Prompt tokens read</text>',
             f'<text x="{WAIT_LEFT}" y="{y}">Mean wait for the first token</text>']
    for work, title in TITLES.items():
        group = [result for result in shown if result.work == work]
        if not group:
            continue
        y += ROW * 3 // 2
        parts.append(f'<text x="12" y="{y}" font-weight="bold">{title}</text>')
        for result in group:
            y += ROW
            parts += row(result, group, y)
    size = f'width="{WIDTH}" height="{y + ROW}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">'
    return "\n".join([head, f'<rect {size} fill="white"/>', *parts, "</svg>", ""])

"""Draws the CPU time of a request at nginx, MeshNode and smg as bars, in SVG."""

from typing import Any

TITLES = {
    "proxy": "A request of 1 KB",
    "chat": "An agent's turn of 200 KB",
    "messages": "The same, translated from Messages",
    "responses": "The same, translated from Responses",
}
SERVERS = {"nginx": ("nginx", "#8c959f"), "meshnode": ("MeshNode", "#0969da"), "smg": ("smg", "#bf8700")}
# In pixels.
WIDTH, LEFT, LONGEST_BAR, ROW = 640, 96, 460, 20


def plot(summary: dict[str, dict[str, Any]]) -> str:
    """:param summary: by way and server, as `proxy.summarize` returns it"""
    groups = {
        title: {name: summary[way][name]["cpuMicrosecondsPerRequest"] for name in SERVERS if name in summary[way]}
        for way, title in TITLES.items()
        if way in summary
    }
    if not groups:
        raise SystemExit(f"proxy: the plot needs one of the ways {', '.join(TITLES)}")
    longest = max(max(times.values()) for times in groups.values())
    parts = [f'<text x="12" y="{ROW}" font-weight="bold">CPU time for one request. Shorter is better.</text>']
    y = ROW
    for title, times in groups.items():
        y += ROW * 3 // 2
        parts.append(f'<text x="12" y="{y}">{title}</text>')
        for name, microseconds in times.items():
            y += ROW
            label, color = SERVERS[name]
            width = microseconds / longest * LONGEST_BAR
            parts += [
                f'<text x="{LEFT - 8}" y="{y}" text-anchor="end">{label}</text>',
                f'<rect x="{LEFT}" y="{y - 12}" width="{width:.0f}" height="14" fill="{color}"/>',
                f'<text x="{LEFT + width + 6:.0f}" y="{y}">{microseconds:,.0f} µs</text>',
            ]
    size = f'width="{WIDTH}" height="{y + ROW}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">'
    return "\n".join([head, f'<rect {size} fill="white"/>', *parts, "</svg>", ""])

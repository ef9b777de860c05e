"""Formats measurements as Markdown tables and as a chart."""

from __future__ import annotations

import math
import random
import statistics

from processes import Result


def table(header: list[str], rows: list[list[str]]) -> str:
    first, *rest = (f"| {' | '.join(cells)} |" for cells in [header, *rows])
    return "\n".join([first, "|---" * len(header) + "|", *rest])


def ratio(ours: list[float], theirs: list[float]) -> str:
    """The median and the range of the rounds' ratios."""
    ratios = [one / other for one, other in zip(ours, theirs, strict=True)]
    if len(ratios) == 1:
        return f"{ratios[0]:.2f} (one round)"
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f}\N{EN DASH}{max(ratios):.2f})"


def ratio_with_interval(ours: list[float], theirs: list[float]) -> str:
    """The ratio of the means, with a 95% interval from resampled turns. Unlike medians, means count flushes."""
    pairs, draw = list(zip(ours, theirs, strict=True)), random.Random(0)
    samples = (draw.choices(pairs, k=len(pairs)) for _ in range(2_000))
    cuts = statistics.quantiles((sum(one for one, _ in it) / sum(other for _, other in it) for it in samples), n=40)
    return f"{sum(ours) / sum(theirs):.2f} (95%: {cuts[0]:.2f}\N{EN DASH}{cuts[-1]:.2f})"


def duration(ms: float) -> str:
    return f"{ms:.0f} ms" if ms < 1_000 else f"{ms / 1_000:.1f} s"


def axis(largest: float) -> list[float]:
    """Up to seven round values, from zero to at least `largest`."""
    power = 10.0 ** math.floor(math.log10(largest / 6))
    step = next(factor * power for factor in (1, 2, 5, 10) if 6 * factor * power >= largest)
    return [number * step for number in range(math.ceil(largest / step) + 1)]


def chart(bursts: list[Result]) -> str:
    """An SVG of lateness against burst size. `bursts` is in ascending order of size."""
    series = [
        ("Burst, p95", "#0b57d0", [burst["burst_lateness_ms"]["p95"] / 1_000 for burst in bursts]),
        ("Burst, p50", "#b45309", [burst["burst_lateness_ms"]["p50"] / 1_000 for burst in bursts]),
        ("Other tenants, p95", "#15803d", [burst["steady_lateness_ms"]["p95"] / 1_000 for burst in bursts]),
    ]
    sizes, seconds = axis(bursts[-1]["items"]), axis(max(0.001, *(max(values) for _, _, values in series)))

    def x(size: float) -> int:
        return round(70 + 530 * size / sizes[-1])

    def y(second: float) -> int:
        return round(300 - 255 * second / seconds[-1])

    parts = [
        '<svg xmlns="http://www.w3.org/2000/svg" width="640" height="360" viewBox="0 0 640 360"'
        ' font-family="sans-serif" font-size="13" text-anchor="middle">',
        '<rect width="640" height="360" fill="white"/>',
        '<text x="335" y="346">Schedules due at once</text>',
        '<text transform="translate(20 172) rotate(-90)">Lateness (seconds)</text>',
        *(f'<text x="{x(size)}" y="321">{size:,.0f}</text>' for size in sizes),
    ]
    for second in seconds:
        parts.append(f'<path d="M70 {y(second)}H600" stroke="#ddd"/>')
        parts.append(f'<text x="62" y="{y(second) + 4}" text-anchor="end">{second:g}</text>')
    for number, (name, colour, values) in enumerate(series):
        points = [(x(burst["items"]), y(value)) for burst, value in zip(bursts, values, strict=True)]
        line = " ".join(f"{left},{top}" for left, top in points)
        parts.append(f'<polyline points="{line}" fill="none" stroke="{colour}" stroke-width="2"/>')
        parts += [f'<circle cx="{left}" cy="{top}" r="4" fill="{colour}"/>' for left, top in points]
        parts.append(f'<text x="{185 + 150 * number}" y="25" fill="{colour}">● {name}</text>')
    return "\n".join([*parts, "</svg>\n"])

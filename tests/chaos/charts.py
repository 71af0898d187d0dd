"""The picture of a soak, as SVG: a row for each need, a column for each kind of process, since a sentinel's disk would be a
flat line on the scale of a data server's whatever it did. Judges nothing."""

import math

from usage import CHARTS

COLUMNS = (("d", "data servers"), ("s", "sentinels"))
COLOURS = ("#56b4e9", "#e69f00", "#000000")
WIDTH, HEIGHT, LEFT, ABOVE, BELOW = 440, 130, 50, 30, 22


def ticks(highest):
    """Round numbers from 0 to `highest` or just above it."""
    power = 10 ** math.floor(math.log10(highest / 5))
    step = next(power * factor for factor in (1, 2, 5, 10) if highest <= 7 * power * factor)
    return [step * count for count in range(math.ceil(highest / step) + 1)]


def text(across, down, words, anchor="start", colour="#333"):
    return '<text x="%.0f" y="%.0f" text-anchor="%s" fill="%s">%s</text>' % (across, down, anchor, colour, words)


def chart(title, lines, minutes, filling_minutes):
    """`lines`: {name: [(minute, value)]}. The time of filling is shaded."""
    levels = ticks(max(value for points in lines.values() for _, value in points) or 1)
    yield text(0, -8, title)
    yield '<rect width="%.0f" height="%d" fill="#f1f1f1"/>' % (WIDTH * filling_minutes / minutes, HEIGHT)
    for level in levels:
        down = HEIGHT * (1 - level / levels[-1])
        yield '<path d="M0 %.0fh%d" stroke="#ddd"/>' % (down, WIDTH) + text(-5, down + 4, "%g" % level, "end")
    for minute in ticks(minutes):
        if minute <= minutes:
            yield text(WIDTH * minute / minutes, HEIGHT + 14, "%g" % minute if minute else "0 min", "middle")
    for index, (name, points) in enumerate(sorted(lines.items())):
        drawn = " ".join("%.1f,%.1f" % (WIDTH * minute / minutes, HEIGHT * (1 - value / levels[-1])) for minute, value in points)
        yield '<polyline fill="none" stroke="%s" points="%s"/>' % (COLOURS[index], drawn)
        yield text(WIDTH - 70 + 25 * index, -8, name, colour=COLOURS[index])


def plot(path, samples, filling_s):
    """`samples`: those of a usage.Sampler."""
    minutes, cell = samples[-1][0] / 60, (LEFT + WIDTH, ABOVE + HEIGHT + BELOW)
    parts = ['<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">' % (
        len(COLUMNS) * cell[0] + 20, len(CHARTS) * cell[1]), '<rect width="100%" height="100%" fill="white"/>']
    for row, (need, scale) in enumerate(CHARTS):
        for column, (prefix, kind) in enumerate(COLUMNS):
            lines = {}
            for when, name, values in samples:
                if name.startswith(prefix):
                    lines.setdefault(name, []).append((when / 60, values[row] / scale))
            parts.append('<g transform="translate(%d %d)">' % (column * cell[0] + LEFT, row * cell[1] + ABOVE))
            parts += [*chart("%s: %s" % (kind, need), lines, minutes, filling_s / 60), "</g>"]
    with open(path, "w") as file:
        file.write("\n".join(parts + ["</svg>\n"]))

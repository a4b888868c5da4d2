// Draws the rows of the timeline as SVG.

const CHAR_PX = 6.6; // approximate width of one character
const NARROW_BAR_PX = 5; // narrower bars may be merged

/**
 * Maps the times `from` and `to` to the pixels `left` and `right`.
 * @typedef {object} Scale
 * @property {number} from
 * @property {number} to
 * @property {number} left
 * @property {number} right
 */
/** @typedef {{top: number, high: number}} Band */
/**
 * The visible part of a period, or of several short ones. `duration` is that of the visible part.
 * @typedef {object} Bar
 * @property {number} x
 * @property {number} width
 * @property {number} duration
 * @property {string} kind
 * @property {string[]} labels
 * @property {boolean} small
 */

/**
 * Creates an SVG element.
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 * @param {...(Node | string)} inside
 */
function svgElement(tag, attributes, ...inside) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, String(value));
  made.append(...inside);
  return made;
}

/**
 * Returns the x position of a time, clamped to the visible range.
 * @param {Scale} scale
 * @param {number} time
 */
function pixelOf({ from, to, left, right }, time) {
  return left + (right - left) * Math.max(0, Math.min(1, (time - from) / (to - from)));
}

/**
 * Returns the smallest number of the form 1, 2 or 5 times a power of ten that is at least `least`.
 * @param {number} least
 */
function roundStep(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  return ([1, 2, 5].find((times) => times * power >= least * 0.999) ?? 10) * power;
}

/**
 * Returns the vertical grid lines and the labels of the time axis.
 * @param {Scale} scale
 * @param {number} bottom
 */
function drawnTimes(scale, bottom) {
  const { from, to, left, right } = scale;
  const step = roundStep(((to - from) / (right - left)) * 90);
  const found = [];
  for (let time = Math.ceil(from / step) * step; time <= to; time += step) {
    const x = pixelOf(scale, time);
    const text = moment(time, step);
    const half = (text.length * CHAR_PX) / 2;
    const anchor = x + half > right + 8 ? "end" : "middle";
    found.push(svgElement("line", { class: "axis-grid", x1: x, x2: x, y1: 18, y2: bottom }));
    found.push(
      svgElement(
        "text",
        { x: anchor === "end" ? right + 8 : x, y: 12, "text-anchor": anchor },
        text,
      ),
    );
  }
  return found;
}

/**
 * Returns a horizontal grid line at `y`, with `text` as its label.
 * @param {Scale} scale
 * @param {number} y
 * @param {string} text
 */
function drawnLevel({ left, right }, y, text) {
  return [
    svgElement("line", { class: "axis-grid", x1: left, x2: right, y1: y, y2: y }),
    svgElement("text", { x: left - 6, y: y + 4, "text-anchor": "end" }, text),
  ];
}

/**
 * Returns labelled grid lines at round latencies. `levels` is the plotted range, as log10 of µs.
 * @param {Scale} scale
 * @param {Band} band
 * @param {{low: number, high: number}} levels
 */
function drawnLatencies(scale, { top, high }, levels) {
  const steps = levels.high - levels.low > 1.5 ? [1] : [1, 2, 5];
  const found = [];
  for (let power = Math.floor(levels.low); power <= levels.high; power++)
    for (const times of steps) {
      const share = (levels.high - power - Math.log10(times)) / (levels.high - levels.low);
      if (share > 0.04 && share <= 1)
        found.push(...drawnLevel(scale, top + share * high, formatDuration(times * 10 ** power)));
    }
  return found;
}

/**
 * Returns an SVG path through [time, y] points, with a gap wherever y is negative.
 * @param {Scale} scale
 * @param {[number, number][]} points
 * @param {string} name
 */
function drawnLine(scale, points, name) {
  let path = "";
  let pen = "M";
  for (const [time, y] of points) {
    const x = pixelOf(scale, time).toFixed(1);
    if (y >= 0) path += `${pen}${x} ${y.toFixed(1)}${pen === "M" ? "h.5" : ""}`;
    pen = y >= 0 ? "L" : "M";
  }
  return svgElement("path", { class: `axis-line axis-${name}`, d: path });
}

/**
 * Draws completions per second: successes above a baseline, failures and unknown outcomes below it.
 * Each side has its own scale, since operations can fail far faster than they succeed.
 * @param {Scale} scale
 * @param {Band} band
 * @param {Histograms & {bin: number}} found
 * @param {boolean[]} shown
 */
function drawnRates(scale, { top, high }, { begin, bin, bins }, shown) {
  const [answered, failed, unknown] = bins.map((counts, i) =>
    shown[i] ? counts : counts.map(() => 0),
  );
  const most = answered.reduce((a, b) => Math.max(a, b), 1);
  const worst = failed.reduce((most, count, at) => Math.max(most, count + unknown[at]), 0);
  const line = top + high * (worst ? 0.6 : 1);
  const up = (line - top) / most;
  const down = (top + high - line) / (worst || 1);
  const paths = ["", "", ""];
  /** @type {(series: number, at: number, y: number, tall: number) => void} */
  const bar = (series, at, y, tall) => {
    const x = pixelOf(scale, begin + at * bin);
    const wide = (pixelOf(scale, begin + (at + 1) * bin) - x).toFixed(1);
    if (tall)
      paths[series] += `M${x.toFixed(1)} ${y.toFixed(1)}h${wide}v${tall.toFixed(1)}h-${wide}z`;
  };
  for (let at = 0; at < answered.length; at++) {
    bar(0, at, line - answered[at] * up, answered[at] * up);
    bar(1, at, line, failed[at] * down);
    bar(2, at, line + failed[at] * down, unknown[at] * down);
  }
  /** @type {(count: number) => string} */
  const rate = (count) => `${Number(((count * 1e6) / bin).toPrecision(2)).toLocaleString("en")}/s`;
  return [
    ...drawnLevel(scale, top, rate(most)),
    ...drawnLevel(scale, line, "0"),
    ...(worst ? drawnLevel(scale, top + high, rate(worst)) : []),
    ...paths.map((d, i) => svgElement("path", { class: `axis-rate axis-rate-${i}`, d })),
  ];
}

/**
 * Returns bars, at least two pixels wide, for the visible periods. There may be thousands, so
 * adjacent narrow bars are merged.
 * @param {Scale} scale
 * @param {data.Period[]} periods
 */
function barsOf(scale, periods) {
  /** @type {Bar[]} */
  const bars = [];
  /** @type {Record<string, Bar>} */
  const last = {}; // by kind
  for (const { begin, end, kind, labels } of periods) {
    if (end < scale.from || begin > scale.to) continue;
    const x = pixelOf(scale, begin);
    const width = Math.max(2, pixelOf(scale, end) - x);
    const small = width < NARROW_BAR_PX;
    const before = last[kind];
    if (before?.small && small && x - before.x - before.width < 2) {
      before.width = Math.max(before.width, x + width - before.x);
      before.labels = [];
    } else {
      const duration = Math.min(end, scale.to) - Math.max(begin, scale.from);
      last[kind] = { x, width, duration, kind, labels, small };
      bars.push(last[kind]);
    }
  }
  return bars;
}

/**
 * Shades the periods with a fault. They form one path, so overlapping faults are no darker.
 * @param {Scale} scale
 * @param {Band} band
 * @param {data.Lane[]} lanes
 */
function drawnFaults(scale, { top, high }, lanes) {
  const boxes = lanes
    .flatMap((lane) => barsOf(scale, lane.periods))
    .filter(({ kind }) => kind === "fault")
    .map(({ x, width }) => `M${x} ${top}h${width}v${high}H${x}z`);
  return svgElement("path", { class: "axis-shade", d: boxes.join("") });
}

/**
 * Reserves space for a label that starts at `x`. Returns false if it would overlap another label.
 * @param {[number, number][]} taken the left and right edge of each label in the lane, in px
 * @param {number} x
 * @param {string} label
 */
function reserveLabel(taken, x, label) {
  const end = x + label.length * CHAR_PX + 8;
  if (taken.some(([from, to]) => from < end && to > x)) return false;
  taken.push([x, end]);
  return true;
}

/**
 * Chooses the labels of a lane's bars, for the longest period first. A bar gets its longest label
 * that fits inside it, or else after it. The longest period is labelled even if no label fits.
 * @param {Scale} scale
 * @param {Bar[]} bars in time order
 * @param {[number, number][]} taken see `reserveLabel`
 */
function placedLabels({ left, right }, bars, taken) {
  /** @param {string} label */
  const widthOf = (label) => label.length * CHAR_PX + 8;
  const placed = [];
  const longestFirst = [...bars.entries()].sort(([, a], [, b]) => b.duration - a.duration);
  for (const [rank, [i, { x, width, labels }]] of longestFirst.entries()) {
    let next = i + 1;
    while (bars[next]?.x < x + width) next++;
    const free = (bars[next]?.x ?? right) - x - width;
    const inside = labels.find((label) => widthOf(label) < width);
    const beside = labels.find((label) => widthOf(label) < free);
    const shortest = rank === 0 ? labels.at(-1) : undefined;
    const label = inside ?? beside ?? shortest;
    if (!label) continue;
    const overlaid = !inside && !beside;
    const centred = Math.min(right - widthOf(label), x + (width - widthOf(label)) / 2);
    const begin = inside ? x + 1 : beside ? x + width : Math.max(left, centred);
    if (reserveLabel(taken, begin, label)) placed.push({ x: begin + 4, label, overlaid });
  }
  return placed;
}

/**
 * Draws a lane's periods as labelled bars.
 * @param {Scale} scale
 * @param {Band} band
 * @param {data.Lane} lane
 * @param {[number, number][]} taken see `reserveLabel`
 */
function drawnLane(scale, { top, high }, lane, taken) {
  const { left, right } = scale;
  const middle = top + high / 2;
  const found = [
    svgElement("line", { class: "axis-lane", x1: left, x2: right, y1: middle, y2: middle }),
  ];
  const bars = barsOf(scale, lane.periods);
  for (const { x, width, kind } of bars)
    found.push(
      svgElement("rect", { class: `axis-${kind}`, x, y: top + 1, width, height: high - 2 }),
    );
  // Labels are added after all bars, so that no bar covers a label.
  const texts = placedLabels(scale, bars, taken).map(({ x, label, overlaid }) => {
    const name = overlaid ? "axis-label axis-overlaid" : "axis-label";
    return svgElement("text", { class: name, x, y: middle + 4 }, label);
  });
  if (!lane.periods.length && lane.nothing)
    found.push(
      svgElement(
        "text",
        { class: "axis-nothing", x: left + 5, y: top + high / 2 + 4 },
        lane.nothing,
      ),
    );
  return [...found, ...texts];
}

/**
 * Draws a replica's lag as an area, with a label for its peak. `most` is the maximum lag of all
 * replicas in the run.
 * @param {Scale} scale
 * @param {Band} band
 * @param {data.Lag} lag
 * @param {data.Period[]} periods of the same lane
 * @param {number} most
 * @param {[number, number][]} taken see `reserveLabel`
 */
function drawnLag(scale, { top, high }, { unit, times, behind }, periods, most, taken) {
  let path = "";
  let [worst, begin, stop] = [0, 0, 0];
  times.forEach((time, i) => {
    const count = behind[i] ?? 0;
    const until = times[i + 1] ?? scale.to;
    if (!count || until < scale.from || time > scale.to) return;
    const [x, end] = [pixelOf(scale, time), pixelOf(scale, until)];
    const y = Math.max(1, ((high - 2) * count) / most);
    path += `M${x.toFixed(1)} ${top + high - 1}v${(-y).toFixed(1)}H${end.toFixed(1)}v${y.toFixed(1)}z`;
    if (count > worst) [worst, begin, stop] = [count, x, end];
  });
  const text = `${amount(worst, unit)} behind`;
  const long = text.length * CHAR_PX + 8;
  /** @type {(from: number, to: number) => boolean} */
  const free = (from, to) =>
    from >= scale.left &&
    to <= scale.right &&
    !periods.some((its) => pixelOf(scale, its.begin) < to && pixelOf(scale, its.end) > from) &&
    reserveLabel(taken, from, text);
  // Lag grows up to its peak, so the label is placed after the peak if it fits there.
  const x = free(stop, stop + long) ? stop + 4 : free(begin - long, begin) ? begin - long + 4 : 0;
  const place = { class: "axis-name", x, y: top + high / 2 + 4 };
  return [
    svgElement("path", { class: "axis-lag", d: path }),
    ...(x && worst > most / 20 ? [svgElement("text", place, text)] : []),
  ];
}

/**
 * Draws a tick at each pixel that contains any of the sorted times.
 * @param {Scale} scale
 * @param {Band} band
 * @param {Float64Array} times
 */
function drawnMoments(scale, { top, high }, times) {
  let path = "";
  let last = -1;
  for (let at = lowerBound(times, scale.from); at < times.length && times[at] <= scale.to; at++) {
    const x = Math.round(pixelOf(scale, times[at]));
    if (x > last) path += `M${x} ${top + 2}v${high - 4}`;
    last = x;
  }
  return svgElement("path", { class: "axis-moments", d: path });
}

// The zoomable timeline of a run: latency, throughput, lost writes, faults and roles, in rows that
// share one time axis. Times are in µs.

const MIN_RANGE_US = 20; // the smallest range that can be shown
const BIN_PX = 8; // width of a histogram bin
const ROW_HEIGHT_PX = { points: 150, rates: 72, lane: 20 };
const MARGIN_PX = 10; // margin to the right of the axis
const HIT_RADIUS_PX = 10; // maximum distance from the pointer to a selected point
const MAX_CLICK_PX = 5; // a longer movement is a drag
const TITLE_PX = 16; // space for a chart's title
const TICKS_PX = 20; // space for the time labels
const SERIES = [...OUTCOME_NAMES, "median", "99th percentile"];
const HELP =
  "Drag or Ctrl+scroll to zoom. Keys: + − zoom, ← → pan, Home resets, ↑ ↓ select an operation.";

/** @typedef {{kind: keyof typeof ROW_HEIGHT_PX, name: string, top: number, lane?: data.Lane}} AxisRow */

views.set("axis", async (place, shown) => {
  const all = await shown.operations();
  /** @type {TimeAxis | undefined} */
  let axis;
  const draw = async () => {
    if (!all.count || !all.timed) return;
    const points = await pointsOf({ ...all }); // copied, since a live update may change it
    if (all.count > BATCH_SIZE) await yieldToBrowser();
    if (axis) return axis.take(shown.document.axis, points);
    axis = new TimeAxis(shown.document.axis, points);
    place.append(axis.view);
    place.dataset.drawn = "";
    await axis.draw();
    const { plot } = axis;
    addSubject(["from", "to", "hide"], () => jumpTo(place.parentElement ?? place, plot));
  };
  window.addEventListener("grown", draw);
  await draw();
});

/** The interactive timeline: draws the visible time range, and handles zooming and selection. */
class TimeAxis {
  /**
   * @param {data.Axis} axis
   * @param {Points} points
   */
  constructor(axis, points) {
    this.points = points;
    this.lanes = axis.lanes;
    this.end = Math.max(axis.end, points.end, MIN_RANGE_US);
    this.from = 0;
    this.to = this.end;
    this.lost = this.lostWrites(axis.lost);
    this.rows = this.rowsOf();
    /** @type {Set<string>} */
    this.off = new Set();
    this.row = -1; // the row of the selected operation, or -1
    this.at = Number.NaN; // the selected time
    this.emitting = false;
    this.frame = 0;
    this.drawing = false;
    this.outdated = false; // whether anything changed since drawing began
    this.wholeWidth = 0; // the width at which the overview was last drawn
    /** @type {Element[]} */
    this.still = [];
    this.range = element("span", { class: "axis-range" });
    this.said = element("p", { class: "axis-said", "aria-live": "polite" }, HELP);
    this.canvas = element("canvas");
    this.picture = svgElement("svg", { "aria-hidden": "true" });
    this.plot = element(
      "div",
      { class: "axis-plot", tabindex: 0, role: "application", "aria-label": `Timeline. ${HELP}` },
      this.canvas,
      this.picture,
    );
    this.whole = svgElement("svg", { class: "axis-whole", "aria-hidden": "true" });
    this.legend = SERIES.map((name) => this.switchOf(name));
    const bar = element("div", { class: "axis-bar" }, this.zooms(), this.range, ...this.legend);
    this.view = element("div", { class: "axis-view" }, bar, this.whole, this.said, this.plot);
    this.listen();
    followFragment((state) => this.restore(state));
  }

  /**
   * Restores the time range, the hidden series and the selection from the URL, where times are in seconds.
   * @param {URLSearchParams} state
   */
  restore(state) {
    const hidden = (state.get("hide") ?? "").split(",");
    this.off = new Set(SERIES.filter((name) => hidden.includes(name)));
    for (const [i, name] of SERIES.entries())
      this.legend[i].setAttribute("aria-pressed", String(!this.off.has(name)));
    const [from, to] = ["from", "to"].map((name) => Number(state.get(name) ?? Number.NaN) * 1e6);
    if (from >= 0 && from < this.end && from < to && Number.isFinite(to)) this.setRange(from, to);
    else if (this.to - this.from < this.end) this.setRange(0, this.end);
    this.select(rowNamed(this.points.all, state.get("op")));
  }

  /** Stores the time range and the hidden series in the URL. */
  store() {
    /** @param {number} time */
    const seconds = (time) => (this.to - this.from < this.end ? `${Math.round(time) / 1e6}` : "");
    const hide = [...this.off].join(",");
    remember({ from: seconds(this.from), to: seconds(this.to), hide }, { continuous: true });
  }

  /**
   * Applies a live update. If the whole run was visible, it stays visible.
   * @param {data.Axis} axis
   * @param {Points} points
   */
  take(axis, points) {
    const whole = this.to - this.from >= this.end;
    this.points = points;
    this.lanes = axis.lanes;
    this.end = Math.max(axis.end, points.end, MIN_RANGE_US);
    this.lost = this.lostWrites(axis.lost);
    this.rows = this.rowsOf();
    this.wholeWidth = 0;
    this.setRange(whole ? 0 : this.from, whole ? this.end : this.to);
  }

  /**
   * Returns the rows of the lost writes and their acknowledgement times, in time order.
   * @param {number[]} differences the history indices of the lost writes, delta-encoded
   */
  lostWrites(differences) {
    const { all } = this.points;
    let index = 0;
    const rows = differences.map((more) => {
      index += more;
      return rowOf(all, index);
    });
    const found = rows.filter((row) => row >= 0).sort((a, b) => all.end[a] - all.end[b]);
    return { rows: found, times: Float64Array.from(found, (row) => all.end[row]) };
  }

  /**
   * Lays out the two charts and the lanes from top to bottom.
   * @returns {AxisRow[]}
   */
  rowsOf() {
    /** @type {Omit<AxisRow, "top">[]} */
    const rows = [
      { kind: "points", name: "latency" },
      { kind: "rates", name: "operations per second" },
    ];
    for (const lane of this.lanes) rows.push({ kind: "lane", name: lane.name, lane });
    let top = TICKS_PX;
    return rows.map((row) => {
      if (row.kind !== "lane") top += TITLE_PX;
      const placed = { ...row, top };
      top += ROW_HEIGHT_PX[row.kind] + (row.kind === "lane" ? 4 : 12);
      return placed;
    });
  }

  /** Returns the group of zoom buttons. */
  zooms() {
    /** @type {[string, string, () => void][]} */
    const steps = [
      ["Zoom in", "zoom in", () => this.zoom(0.5)],
      ["Zoom out", "zoom out", () => this.zoom(2)],
      ["Show all", "show all", () => this.show(0, this.end)],
    ];
    const buttons = steps.map(([text, name, step]) => {
      const button = element("button", { type: "button", "aria-label": name }, text);
      button.addEventListener("click", step);
      return button;
    });
    return element(
      "span",
      { class: "axis-zooms", role: "group", "aria-label": "zoom" },
      ...buttons,
    );
  }

  /**
   * Returns the legend button that toggles a series.
   * @param {string} name
   */
  switchOf(name) {
    const sign = element("i", { "aria-hidden": "true" });
    const place = SERIES.indexOf(name);
    const state = {
      type: "button",
      class: `axis-series axis-series-${place}`,
      "aria-pressed": "true",
    };
    const button = element("button", state, sign, name);
    button.addEventListener("click", () => {
      if (!this.off.delete(name)) this.off.add(name);
      button.setAttribute("aria-pressed", String(!this.off.has(name)));
      this.store();
      this.refresh();
    });
    return button;
  }

  // --- the visible range

  /**
   * Sets the visible time range, clamped to the run, and notifies the other views.
   * @param {number} from
   * @param {number} to
   */
  setRange(from, to) {
    const span = Math.min(this.end, Math.max(MIN_RANGE_US, to - from));
    this.from = Math.max(0, Math.min(this.end - span, from));
    this.to = this.from + span;
    this.refresh();
    emit("range", { from: this.from, to: this.to });
  }

  /**
   * Shows a time range at the reader's request, and stores it in the URL.
   * @param {number} from
   * @param {number} to
   */
  show(from, to) {
    this.setRange(from, to);
    this.store();
  }

  /**
   * Multiplies the length of the visible range by `factor`.
   * @param {number} factor
   * @param {number} [around] the time that keeps its position on the screen
   */
  zoom(factor, around) {
    const still = around ?? this.marked();
    this.show(still - (still - this.from) * factor, still + (this.to - still) * factor);
  }

  /**
   * Centres the view on a time, within the bounds of the run.
   * @param {number} time
   */
  centre(time) {
    const whole = this.to - this.from >= this.end;
    const half = (this.to - this.from) / (whole ? 20 : 2);
    this.show(time - half, time + half);
  }

  /** Schedules a redraw, at most one per animation frame. */
  refresh() {
    this.frame ||= requestAnimationFrame(() => this.draw());
  }
  // --- drawing

  /** @returns {Scale} */
  scale() {
    // Chart titles are above their charts, so only lane names need a left margin.
    const names = this.rows.map((row) => (row.lane ? row.name.length * CHAR_PX + 8 : 0));
    const width = this.plot.clientWidth;
    const left = Math.min(width * 0.4, Math.max(74, ...names));
    return { from: this.from, to: this.to, left, right: width - MARGIN_PX };
  }

  /** Draws the visible range. The old drawing stays until the new histograms are computed. */
  async draw() {
    this.frame = 0;
    this.outdated = this.drawing;
    if (this.drawing) return;
    const slices = new TimeSlicer();
    if (!this.plot.clientWidth) return; // the section is collapsed; expanding it triggers a redraw
    this.drawing = true;
    try {
      const [scale, first] = [this.scale(), !this.found];
      await this.countWhole(scale, slices);
      const found = await this.count(scale, slices);
      this.drawPoints(found, scale.left, this.rows[0].top);
      // Yield during the first draw, which is slow because the JIT has not compiled the code yet.
      if (first && this.points.all.count > BATCH_SIZE) await yieldToBrowser();
      this.drawRows(scale, found);
      this.drawWhole(scale);
    } finally {
      this.drawing = false;
      if (this.outdated) this.refresh();
    }
  }

  /**
   * Computes the histograms of the visible range, at the resolution of the screen.
   * @param {Scale} scale
   * @param {TimeSlicer} slices
   */
  async count({ from, to, left, right }, slices) {
    const ratio = window.devicePixelRatio || 1;
    const wide = Math.max(1, Math.round((right - left) * ratio));
    const high = Math.round(ROW_HEIGHT_PX.points * ratio);
    const bin = ((to - from) / (right - left)) * BIN_PX;
    const sight = { from, to, wide, high, bin, ratio };
    return { ...(await countsOf(this.points, sight, slices)), ...sight };
  }

  /**
   * Draws the SVG layer: axes, percentile lines, throughput, lanes and the selection.
   * @param {Scale} scale
   * @param {Histograms & Viewport & {ratio: number}} found
   */
  drawRows(scale, found) {
    const [points, rates] = this.rows;
    const bottom = this.rows.reduce(
      (most, row) => Math.max(most, row.top + ROW_HEIGHT_PX[row.kind]),
      0,
    );
    this.found = found;
    const shown = SERIES.map((name) => !this.off.has(name));
    const { top } = points;
    const lines = [0.5, 0.01].map((share, i) => {
      /** @type {[number, number][]} */
      const line = quantile(found, found, share).map(([time, y]) => [
        time,
        y < 0 ? y : top + y / found.ratio,
      ]);
      return shown[3 + i] ? [drawnLine(scale, line, i ? "slow" : "median")] : [];
    });
    const most = Math.max(1, ...this.lanes.flatMap(({ lag }) => lag?.behind ?? []).map(Number));
    const rows = this.rows.flatMap((row) => {
      const band = { top: row.top, high: ROW_HEIGHT_PX[row.kind] };
      if (!row.lane) return [];
      const lost = row.lane.periods[0]?.kind === "lost";
      const moments = lost ? [drawnMoments(scale, band, this.lost.times)] : [];
      /** @type {[number, number][]} */
      const taken = [];
      const bars = drawnLane(scale, band, row.lane, taken);
      const { lag, periods } = row.lane;
      return [
        ...moments,
        ...bars,
        ...(lag ? drawnLag(scale, band, lag, periods, most, taken) : []),
      ];
    });
    this.picture.setAttribute("height", String(bottom + 4));
    this.picture.replaceChildren(
      drawnFaults(scale, { top, high: rates.top + ROW_HEIGHT_PX.rates - top }, this.lanes),
      ...drawnTimes(scale, bottom),
      ...drawnLatencies(scale, { top: points.top, high: ROW_HEIGHT_PX.points }, this.points),
      ...drawnRates(scale, { top: rates.top, high: ROW_HEIGHT_PX.rates }, found, shown),
      ...rows,
      ...lines.flat(),
      ...this.names(scale),
      ...this.mark(scale, bottom),
    );
    const step = (scale.to - scale.from) / 100;
    this.range.textContent = `${moment(scale.from, step)} to ${moment(scale.to, step)}`;
  }

  /**
   * Paints the latency scatter plot on the canvas.
   * @param {Histograms & Viewport & {ratio: number}} found
   * @param {number} left
   * @param {number} top
   */
  drawPoints(found, left, top) {
    const { wide, high, ratio } = found;
    Object.assign(this.canvas, { width: wide, height: high });
    const { style } = this.canvas;
    [style.left, style.top] = [`${left}px`, `${top}px`];
    [style.width, style.height] = [`${wide / ratio}px`, `${ROW_HEIGHT_PX.points}px`];
    const context = this.canvas.getContext("2d");
    const colours = OUTCOME_NAMES.map((name, i) =>
      this.off.has(name) ? "" : getComputedStyle(this.legend[i].children[0]).color,
    );
    if (context) paint(context, found, found, colours, ratio);
  }

  /**
   * Returns the titles of the charts and the names of the lanes, as SVG text.
   * @param {Scale} scale
   */
  names({ left }) {
    return this.rows.map(({ kind, name, top }) => {
      const above = kind !== "lane";
      const most = Math.floor((left - 6) / CHAR_PX);
      const text = name.length > most ? `${name.slice(0, most - 1)}…` : name;
      const [x, anchor] = above ? [left, "start"] : [left - 6, "end"];
      const place = { x, y: top + (above ? -5 : 14), "text-anchor": anchor, class: "axis-name" };
      return svgElement("text", place, above ? name : text);
    });
  }

  /**
   * Returns the line at the selected time and the circle around the selected operation.
   * @param {Scale} scale
   * @param {number} bottom
   */
  mark(scale, bottom) {
    if (!(this.at >= scale.from && this.at <= scale.to)) return [];
    const x = pixelOf(scale, this.at);
    const line = svgElement("line", { class: "axis-mark", x1: x, x2: x, y1: 16, y2: bottom });
    const y = this.row < 0 ? Number.NaN : this.heightOf(this.row);
    return y >= 0
      ? [line, svgElement("circle", { class: "axis-mark", cx: x, cy: y, r: 6 })]
      : [line];
  }

  /**
   * Returns the y coordinate of an operation's point in the latency plot.
   * @param {number} row
   */
  heightOf(row) {
    const { levels, low, high } = this.points;
    return this.rows[0].top + ((high - levels[row]) / (high - low)) * ROW_HEIGHT_PX.points;
  }

  /**
   * Builds the overview strip of the whole run, unless it was already built at this width.
   * @param {Scale} shown
   * @param {TimeSlicer} slices
   */
  async countWhole({ left, right }, slices) {
    if (this.wholeWidth === right) return;
    this.wholeWidth = right;
    const scale = { from: 0, to: this.end, left, right };
    const bin = (this.end / (right - left)) * 3;
    const sight = { from: 0, to: this.end, wide: 1, high: 1, bin };
    const all = { ...(await countsOf(this.points, sight, slices)), bin };
    const rates = drawnRates(scale, { top: 2, high: 26 }, all, [true, true, true]);
    this.still = [
      ...rates.filter((each) => each.tagName === "path"),
      ...this.lanes
        .flatMap((lane) => barsOf(scale, lane.periods))
        .filter(({ kind }) => kind === "fault")
        .map(({ x, width }) =>
          svgElement("rect", { class: "axis-fault", x, y: 0, height: 30, width }),
        ),
      drawnMoments(scale, { top: 22, high: 10 }, this.lost.times),
    ];
  }

  /**
   * Draws the overview strip, with a frame around the visible range.
   * @param {Scale} shown
   */
  drawWhole(shown) {
    const scale = { ...shown, from: 0, to: this.end };
    const x = pixelOf(scale, shown.from);
    const width = Math.max(3, pixelOf(scale, shown.to) - x);
    this.whole.replaceChildren(
      ...this.still,
      svgElement("rect", { class: "axis-window", x, y: 0.5, width, height: 29 }),
    );
  }

  // --- user input

  listen() {
    new ResizeObserver(() => this.refresh()).observe(this.plot);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.refresh());
    window.addEventListener("theme", () => this.refresh());
    for (const name of ["jump", "pick"])
      window.addEventListener(name, (event) => {
        if (this.emitting) return;
        const { index, time, centre = name === "jump" } = /** @type {CustomEvent} */ (event).detail;
        this.select(index === undefined ? -1 : rowOf(this.points.all, index), time);
        if (centre && !Number.isNaN(this.at)) this.centre(this.at);
      });
    this.plot.addEventListener("keydown", (event) => this.press(event));
    this.plot.addEventListener("wheel", (event) => this.turn(event), { passive: false });
    this.plot.addEventListener("pointerdown", (event) => this.drag(event));
    this.plot.addEventListener("pointermove", (event) => {
      if (!event.buttons)
        this.said.textContent = this.describeAt(event.offsetX, event.offsetY).text;
    });
    this.whole.addEventListener("pointerdown", (event) => {
      /** @param {PointerEvent} event */
      const move = (event) => this.centreWhole(event.offsetX);
      this.whole.setPointerCapture(event.pointerId);
      this.whole.addEventListener("pointermove", move);
      this.whole.addEventListener(
        "pointerup",
        () => this.whole.removeEventListener("pointermove", move),
        { once: true },
      );
      move(event);
    });
  }

  /**
   * Centres the view on the time at position `x` of the overview strip.
   * @param {number} x
   */
  centreWhole(x) {
    const { left, right } = this.scale();
    this.centre(((x - left) / (right - left)) * this.end);
  }

  /** @param {number} x */
  timeAt(x) {
    const { left, right } = this.scale();
    const share = Math.max(0, Math.min(1, (x - left) / (right - left)));
    return this.from + share * (this.to - this.from);
  }

  /**
   * Marks and describes an operation or a time. With neither, removes the mark.
   * @param {number} row
   * @param {number} [time]
   */
  select(row, time = Number.NaN) {
    const { all } = this.points;
    this.row = row;
    if (row >= 0) {
      this.at = Number.isFinite(all.end[row]) ? all.end[row] : all.call[row];
      this.said.textContent = describeOperation(all, row);
    } else {
      this.at = time;
      this.said.textContent = Number.isNaN(time) ? HELP : this.stood(time);
    }
    this.refresh();
  }

  /**
   * Selects the previous or the next operation, and centres the view on it.
   * @param {1 | -1} direction
   */
  selectNeighbour(direction) {
    const row = neighbour(this.points, this.marked(), this.row, direction);
    if (row < 0) return;
    this.choose(row, Number.NaN, pick);
    this.centre(this.at);
  }

  /**
   * Handles the mouse wheel: Ctrl+scroll zooms, and horizontal scrolling pans.
   * @param {WheelEvent} event
   */
  turn(event) {
    const aside = Math.abs(event.deltaX) > Math.abs(event.deltaY);
    if (!event.ctrlKey && !aside) return;
    event.preventDefault();
    const span = this.to - this.from;
    if (event.ctrlKey) this.zoom(Math.exp(event.deltaY / 200), this.timeAt(event.offsetX));
    else
      this.show(this.from + (event.deltaX / 1000) * span, this.to + (event.deltaX / 1000) * span);
  }
  /** @param {KeyboardEvent} event */
  press(event) {
    /** @type {Record<string, () => void>} */
    const keys = {
      "+": () => this.zoom(0.5),
      "=": () => this.zoom(0.5),
      "-": () => this.zoom(2),
      ArrowLeft: () => this.walk(-1),
      ArrowRight: () => this.walk(1),
      ArrowUp: () => this.selectNeighbour(-1),
      ArrowDown: () => this.selectNeighbour(1),
      Home: () => this.show(0, this.end),
      Escape: () => this.choose(-1, Number.NaN, pick),
      Enter: () => this.choose(this.row, this.marked(), jumpToOperation),
    };
    const step = event.ctrlKey || event.metaKey || event.altKey ? undefined : keys[event.key];
    if (!step) return;
    event.preventDefault();
    step();
  }

  /** Returns the selected time, or the middle of the view if the selection is not visible. */
  marked() {
    const seen = this.at >= this.from && this.at <= this.to;
    return seen ? this.at : (this.from + this.to) / 2;
  }

  /**
   * Moves the selection and the view by a tenth of the visible range per step.
   * @param {number} steps
   */
  walk(steps) {
    const span = this.to - this.from;
    this.at = Math.max(0, Math.min(this.end, this.marked() + (steps * span) / 10));
    this.row = -1;
    this.said.textContent = this.stood(this.at);
    this.show(this.at - span / 2, this.at + span / 2);
  }

  /**
   * Tracks a pointer press: a drag zooms to the dragged range, and a click selects.
   * @param {PointerEvent} down
   */
  drag(down) {
    if (down.button) return;
    const begin = down.offsetX;
    const area = element("div", { class: "axis-area" });
    /** @param {PointerEvent} event */
    const move = (event) => {
      if (Math.abs(event.offsetX - begin) >= MAX_CLICK_PX) this.plot.append(area);
      area.style.left = `${Math.min(begin, event.offsetX)}px`;
      area.style.width = `${Math.abs(event.offsetX - begin)}px`;
    };
    /** @param {PointerEvent} event */
    const end = (event) => {
      for (const name of ["pointerup", "pointercancel"])
        this.plot.removeEventListener(name, finish);
      this.plot.removeEventListener("pointermove", move);
      area.remove();
      if (event.type === "pointercancel") return;
      const times = [this.timeAt(begin), this.timeAt(event.offsetX)].sort((a, b) => a - b);
      if (Math.abs(event.offsetX - begin) >= MAX_CLICK_PX) this.show(times[0], times[1]);
      else {
        const { row, time } = this.describeAt(event.offsetX, event.offsetY);
        // On a touch screen, a tap is the only way to read about a period, so the page stays.
        this.choose(row, time, row < 0 ? pick : jumpToOperation);
      }
    };
    const finish = /** @type {EventListener} */ (end);
    this.plot.setPointerCapture(down.pointerId);
    this.plot.addEventListener("pointermove", move);
    for (const name of ["pointerup", "pointercancel"]) this.plot.addEventListener(name, finish);
  }

  /**
   * Selects an operation or a time, and notifies the other views.
   * @param {number} row
   * @param {number} time
   * @param {(selection: {index?: number, time?: number}) => void} notify
   */
  choose(row, time, notify) {
    this.select(row, time);
    this.emitting = true;
    notify(row < 0 ? { time } : { index: this.points.all.index[row] });
    this.emitting = false;
  }

  // --- hit testing

  /**
   * Returns the status text, the operation's row (or -1) and the time at a point of the plot.
   * @param {number} x
   * @param {number} y
   * @returns {{text: string, row: number, time: number}}
   */
  describeAt(x, y) {
    const time = this.timeAt(x);
    const near = (6 * (this.to - this.from)) / this.plot.clientWidth;
    const place = this.rows.find(({ top, kind }) => y >= top && y < top + ROW_HEIGHT_PX[kind] + 4);
    const row = place?.kind === "points" ? this.nearest(x, y) : -1;
    if (row >= 0) return { text: describeOperation(this.points.all, row), row, time };
    if (place?.kind === "rates" && this.found)
      return { text: describeRates(this.found, time), row, time };
    const period = place?.lane?.periods.findLast(
      (its) => its.begin - near <= time && time <= its.end + near,
    );
    const behind = place?.lane && !period ? describeLag(place.lane, time) : "";
    if (!period) return { text: behind || this.stood(time), row: -1, time };
    const { rows, times } = this.lost;
    const first = period.kind === "lost" ? lowerBound(times, time - near) : times.length;
    return {
      text: describePeriod(period),
      row: times[first] <= time + near ? rows[first] : -1,
      time,
    };
  }

  /**
   * Returns the status text for a time at which no operation is selected.
   * @param {number} time
   */
  stood(time) {
    return describeTime(this.lanes, time, (this.to - this.from) / 1000);
  }

  /**
   * Returns the row of the operation whose point is nearest to (x, y), or -1.
   * @param {number} x
   * @param {number} y
   */
  nearest(x, y) {
    const { all, latest } = this.points;
    const scale = this.scale();
    const last = lowerBound(all.call, this.timeAt(x + HIT_RADIUS_PX));
    let found = -1;
    let least = HIT_RADIUS_PX;
    for (let row = lowerBound(latest, this.timeAt(x - HIT_RADIUS_PX)); row < last; row++) {
      if (this.off.has(OUTCOME_NAMES[all.outcome[row]]) || !Number.isFinite(all.end[row])) continue;
      const far = Math.hypot(pixelOf(scale, all.end[row]) - x, this.heightOf(row) - y);
      if (far < least) [found, least] = [row, far];
    }
    return found;
  }
}

/** @param {{index?: number, time?: number}} selection */
function pick(selection) {
  emit("pick", selection);
}

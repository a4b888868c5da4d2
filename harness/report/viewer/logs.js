// Shows the log lines of the nodes around a point in time.

const LINES_BEFORE = 8;
const LINES_AFTER = 16;

/** @typedef {{time: number, file: data.LogFile, text: string}} LogLine */

/** @type {Promise<LogLine[]> | undefined} */
let logLines;

/**
 * Returns all log lines embedded in the page, in time order.
 * @param {data.Logs} logs
 */
async function unpackedLogs(logs) {
  const text = decoder.decode(await unpacked(logs.packed));
  return text.split("\n", text ? undefined : 0).map((line) => {
    const [time, file, ...rest] = line.split("\t");
    return { time: Number(time), file: logs.files[Number(file)], text: rest.join("\t") };
  });
}

/**
 * Returns a table of the log lines around a point in time, with links to the log files.
 * @param {data.Logs} logs
 * @param {number} from the time, in µs since the clients started
 */
async function logsAround(logs, from) {
  logLines ??= unpackedLogs(logs);
  const lines = await logLines;
  const at = lines.findIndex((line) => line.time >= from);
  const first = at < 0 ? lines.length : at;
  const shown = lines.slice(Math.max(0, first - LINES_BEFORE), first + LINES_AFTER);
  const rows = shown.map((line) => {
    const late = (line.time - from) / 1000;
    const name = line.file.name.replace(/^.*\//, "").replace(/\.log$/, "");
    const start = encodeURIComponent(line.text.slice(0, 80));
    const where = `${runFileUrl(`logs/${line.file.name}`)}#:~:text=${start}`;
    return element(
      "tr",
      { class: line.time < from ? "before" : "after" },
      element("td", { class: "num" }, `${late < 0 ? "−" : "+"}${Math.abs(late).toFixed(1)} ms`),
      element("td", {}, element("a", { href: where }, asShown(name))),
      element("td", {}, element("code", {}, asShown(line.text))),
    );
  });
  const others = logs.files.filter((file) => file.told < file.lines);
  const links = others.map((file) => {
    const link = element("a", { href: runFileUrl(`logs/${file.name}`) }, asShown(file.name));
    const note = file.told
      ? `has ${file.lines - file.told} more lines`
      : "has no timestamps within this run";
    return element("li", {}, link, ` ${note}`);
  });
  return [
    shown.length
      ? element("table", { class: "table-logs" }, ...rows)
      : element("p", { class: "soft" }, "The logs have no lines with a timestamp within this run."),
    element("ul", { class: "soft" }, ...links),
    element("p", { class: "soft" }, "The links to whole logs need the run's folder."),
  ];
}

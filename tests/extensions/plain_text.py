"""Renders a run's report as plain text, using only the JSON document of `harness.report.data`."""

from typing import Any


def plain_text(document: dict[str, Any]) -> str:
    spec = document["record"]["spec"]
    lines = [f"{document['verdict'].upper()}: {spec['target']} {spec['workload']}", ""]
    for claim in document["claims"]:
        word = claim["verdict"] if claim["judged"] else "measured"
        lines.append(f"{word:9} {claim['name']}: {claim['why']}")
    lines += ["", f"{document['operations']} operations"]
    lines += [f"  {f}: {by}" for f, by in document["counts"].items()]
    lines += ["", "faults"]
    for fault in document["faults"]:
        span = f"{fault['start_s']:8.3f} to {fault['end_s']:8.3f} s"
        lines.append(f"  {span}  {fault['fault']}: {fault['did']}; effect: {fault['effect']}")
    for violation in (each for group in document["explained"] for each in group["explained"]):
        steps = (f"  {step['who']}: {step['what']}" for step in violation["steps"])
        lines += ["", violation["sentence"], *steps]
    lines += ["", "events"]
    lines += [f"  {event['time_s']:8.3f} s  {event['what']}" for event in document["events"]]
    slowest = {f: max(b[1] for b in by.values()) for f, by in document["series"]["latency"].items()}
    lines += ["", *(f"p95 of {f} at its worst: {ms:.1f} ms" for f, ms in slowest.items())]
    return "\n".join(lines)

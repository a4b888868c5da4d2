"""Generates TypeScript types for a report's data, to type-check the report's JavaScript.

python -m tests.support.viewer_types
"""

import inspect
from pathlib import Path

import msgspec
from msgspec import inspect as types

from harness.report.data import Document

# Not among the sources, because the tests fail if a file appears there while they run.
OUTPUT_FILE = Path(__file__).resolve().parents[2] / "build/document.d.ts"
HEAD = """\
// The document that a page shows, as harness/report/data.py computes it.
// Written by `python -m tests.support.viewer_types`.

declare namespace data {"""


def typescript_declarations() -> str:
    """Return TypeScript declarations for a report's data (`Document`) and its nested structs."""
    found: dict[str, str] = {}
    _typescript_type(types.type_info(Document), found)
    return "\n\n".join([HEAD, *found.values()]).replace("{\n\n", "{\n", 1) + "\n}\n"


def _typescript_type(type: types.Type, found: dict[str, str]) -> str:
    """Return the TypeScript form of a type, and add the interfaces that it needs to `found`."""
    match type:
        case types.StrType() | types.DateTimeType():
            return "string"
        case types.IntType() | types.FloatType():
            return "number"
        case types.BoolType():
            return "boolean"
        case types.NoneType():
            return "null"
        case types.LiteralType(values=values):
            return " | ".join(msgspec.json.encode(each).decode() for each in values)
        case types.EnumType(cls=members):
            return " | ".join(msgspec.json.encode(each).decode() for each in members)
        case types.ListType(item_type=item) | types.VarTupleType(item_type=item):
            return f"Array<{_typescript_type(item, found)}>"
        case types.TupleType(item_types=items):
            return f"[{', '.join(_typescript_type(each, found) for each in items)}]"
        case types.DictType(value_type=value):
            return f"Record<string, {_typescript_type(value, found)}>"
        case types.UnionType(types=several):
            return " | ".join(dict.fromkeys(_typescript_type(each, found) for each in several))
        case types.StructType(cls=cls, fields=fields):
            if cls.__name__ not in found:
                # reserve the name first, because the struct may be recursive
                found[cls.__name__] = ""
                lines = [f"    {f.encode_name}: {_typescript_type(f.type, found)};" for f in fields]
                doc_lines = (inspect.getdoc(cls) or "").split("\n")
                doc = "\n".join(f"   * {line}".rstrip() for line in doc_lines)
                found[cls.__name__] = "\n".join(
                    ["  /**", doc, "   */", f"  interface {cls.__name__} {{", *lines, "  }"]
                )
            return cls.__name__
        case _:
            return "any"


if __name__ == "__main__":
    OUTPUT_FILE.parent.mkdir(exist_ok=True)
    OUTPUT_FILE.write_text(typescript_declarations(), encoding="utf-8")

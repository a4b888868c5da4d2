"""Declares the option of the `racks` environment, for the entry point group `harness.options`."""

from harness.inputs.env_options import Option

OPTIONS = [
    Option(
        name="racks",
        help="Racks: their names, one a node.",
        kind="names",
        node="rack",
        environments=("racks",),
        means={"": "racks"},
        example="a,b,c,d,e",
    ),
]

"""The side products of the harness. They may import the core, and nothing imports them."""

"""SVG drawings of a counterexample (`picture`, `cycle`) and of a whole run (`charts`)."""

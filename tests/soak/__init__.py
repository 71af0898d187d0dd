"""One fleet that ages. `run` describes it."""

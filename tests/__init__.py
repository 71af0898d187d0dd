"""Makes the Python tests importable from the root of the project."""

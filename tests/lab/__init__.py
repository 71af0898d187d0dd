"""Tests on whole fleets of real processes. `python3 -m tests.lab` lists the suites."""

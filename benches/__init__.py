"""The benchmarks. Run one from the root of the project, as in `python3 -m benches.failover.outage`."""

"""Draws faults for the shops of tests/traffic, and compares what `pactum check` says with what happens to sales.

faults.py causes the faults, and rule.py judges without knowing them. `tests/checks/health --help` says how to run this.
"""

"""What the Python tests and benchmarks share. It needs only the standard library.

A folder of scripts has a symbolic link `harness` to this package, so that Python and mypy find it without a search path.
A failed command, request or wait raises an AssertionError. Each test states its own deadlines.
"""

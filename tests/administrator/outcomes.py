"""Lets administrator.py count, over all of its scripts, how often each command has succeeded."""

import os


def report(command: str, status: int) -> None:
    """A script that is repeated by hand reports to no file."""
    with open(os.environ.get("ADMINISTRATOR_OUTCOMES", os.devnull), "a") as file:
        print(status, command, file=file)

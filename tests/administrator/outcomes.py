"""Lets administrator.py count, over all of its scripts, how often each command has succeeded."""

import os

VARIABLE = "ADMINISTRATOR_OUTCOMES"


def file_name() -> str:
    return os.environ.get(VARIABLE, os.devnull)


def report(command: str, status: int) -> None:
    with open(file_name(), "a") as file:
        print(status, command, file=file)

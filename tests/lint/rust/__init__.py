"""Reads enough of Rust to list items and resolve paths, without compiling. It relies on the code being valid."""

"""Reads enough of Rust to list a crate's modules and imports, without compiling. It relies on the code being valid."""

"""The subjects of `make bench-counts`. Each has a function `measure` that yields its counts."""

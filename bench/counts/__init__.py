"""The subjects of `make bench ARGS=counts`. Each has a function `measure` that yields its counts."""

"""An example application: a small shop that stores its data in Redis through redis-py.

The package does not depend on the harness. Run it with `harness run --application 'pytest
tests/shop'`.
"""

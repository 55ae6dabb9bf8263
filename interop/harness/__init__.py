"""The code that the Python suites `attacks`, `power`, `object_store` and `browser` share. It needs
only Linux and Python's standard library.

- `client` speaks RocketMQ's remoting protocol.
- `process` starts, waits for and stops servers.
- `runner` runs the scripts of a suite as tests.
"""

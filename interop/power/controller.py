"""Three brokers in controller mode, under load. group.py has the faults and the variables."""

import os

os.environ["KIND"] = "controller"

import group  # noqa: E402, F401

"""With this folder on PYTHONPATH, a node has a bug; or, with the variable DISHONEST, it triggers that of its peers."""

import os

from tests.support.chain.planted_bug import forge_bodies, plant

if os.environ.get("DISHONEST"):
    forge_bodies(setattr)
else:
    plant(setattr)

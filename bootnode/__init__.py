"""The bootnode, where nodes look up each other's endpoints. `psephos bootnode` runs it.

A node signs a record that says where it can be reached (`records`), and posts it to `/records`. Other nodes get all
records from the same route (`server`). The `table` keeps the newest record of each address, and reserves seats for the
network's members, so that non-members cannot push them out.

The bootnode vouches for nobody: nodes verify each record, and authenticate each peer themselves. They also remember
their peers, so a running network does not need the bootnode. The nodes' side is `node.p2p.discovery`.

`config` reads its settings, and `endpoint` parses what peers announce.

Begin with `records`, then read `table`.
"""

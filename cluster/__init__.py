"""Runs all processes of a network on one machine: `psephos up`, `down`, `status`, `kill` and their kin are built on it.

A network is a data directory with a folder for each process. Validators, gateways and the bootnode run as ordinary
`psephos` commands, exactly as they do on hosts of their own. They import nothing of this package, but production
needs it too: `psephos init`, `genesis` and `trustee` write their folders with it.

    network = create(data_dir, local_network(3, Ports(), chain_id=7770, dev=True, block_interval_ms=100))
    table = ProcessTable(data_dir)
    for process in network.processes:
        table.start(process)
    ...
    stop_all(table, network)

Begin with `network.py`, which says which processes a network has, and on which ports. `creation.py` and `configs.py`
write their keys, genesis and configuration files. `processes.py` starts, finds and signals them, `probe.py` asks how
they are, and `supervisor.py` watches them for `psephos up`. `fault_injection.py` cuts and delays links.
`ownership.py` tells a network's own folder from a copy.
`compose.py` acts on containers instead of processes, behind the same interface: `control.py`.
`neighbours.py` does the part of that which is possible from inside a container.

For a network on other hosts, `production.py` renders the files of nginx and Prometheus. `survey.py` finds its processes
by asking them, and `findings.py` compares what they say.

`view.py`, `welcome.py` and `terminal.py` draw what `up` and `status` show, and `console.py` makes every command's
console. `ports.py` finds free ports and the holders of others, and `lan.py` this machine's
address in the local network. `program.py` names our program in hints.
"""

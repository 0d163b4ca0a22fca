"""Runs real clients through Sentinel or HAProxy while nodes fail, and reports each client's pause and lost writes.

1. `clusters` starts three nodes of InsiDB or of Valkey, and `haproxy` puts the shipped configuration in front of them.
2. `libraries` starts the programs `outlast`, and reads their lines.
3. `faults` fails nodes, and waits until every client has completed a round that began after the fault.
4. At the end, every acknowledged write must be there. No check depends on how long a step has taken.
"""

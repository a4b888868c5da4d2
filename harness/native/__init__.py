"""The native core in C++, compiled into one module, `_core`; `_core.pyi` lists its interface.

linearizability/   the search and the fast paths for registers and containers
isolation/         transactional isolation levels
formats/           parsers of history files
proxy/             the data path of the fault proxy
simulation/        the simulator's event queue, clocks and links
resp/              RESP parsing: the reference's fast path, the recorder, the load generator
preload/           a separate C library that injects disk and clock faults into real processes
"""

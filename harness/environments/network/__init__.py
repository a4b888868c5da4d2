"""Link faults in the kernel, for environments whose nodes have real IP addresses.

kernel       tracks the faults of all links, and applies them in each namespace or host
firewall     nftables rules that drop packets
shaping      netem scripts that delay packets
delay_line   the user-space fallback for kernels without netem
tcp          kernel settings with which connections survive long partitions
"""

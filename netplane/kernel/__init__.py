"""Wraps the kernel's interfaces: netlink, links, namespaces, sysctls, nftables and eBPF."""

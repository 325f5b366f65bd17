"""Load-balances connections to virtual IPs and published ports."""

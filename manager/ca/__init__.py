"""The cluster's CA: it admits nodes, issues and renews certificates, and applies roles."""

"""A container's confinement: capabilities, seccomp, AppArmor and SELinux."""

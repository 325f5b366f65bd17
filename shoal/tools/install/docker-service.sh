#!/bin/sh
# Written by `shoal install` and by Shoal's Ansible role, which replace it.
#
# This systemd.generator(7) makes docker.service another name of shoald.service while Docker is absent.
# systemd runs it at boot and at every reload. It reads the third directory after all others, so the unit of a
# Docker that is installed later wins, and so does a mask.
PATH="${PATH:-/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin}"
command -v dockerd >/dev/null && exit 0
exec ln -s /etc/systemd/system/shoald.service "${3:-$1}/docker.service"

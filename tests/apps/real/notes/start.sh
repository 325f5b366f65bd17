#!/bin/sh
set -e
python migrate.py
exec gunicorn --bind 0.0.0.0:8000 --workers 2 notes:app

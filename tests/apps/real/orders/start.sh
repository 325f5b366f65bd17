#!/bin/sh
set -e
python broker.py
exec gunicorn --bind 0.0.0.0:8000 --workers 2 producer:app

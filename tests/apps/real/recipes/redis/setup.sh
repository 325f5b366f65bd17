add_user redis 999 /data
rm -f /opt/conda/bin/redis-benchmark /opt/conda/bin/redis-check-* /opt/conda/bin/redis-sentinel

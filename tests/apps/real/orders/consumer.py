"""Books each order in a file, and only then acknowledges it."""

import os
import signal
import sys
import time

import pika
from broker import open_channel


def book(channel, delivery, properties, body):
    with open("/books/orders", "ab", buffering=0) as books:
        books.write(body + b"\n")
        os.fsync(books)
    channel.basic_ack(delivery.delivery_tag)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
while True:
    try:
        channel = open_channel()
        channel.basic_consume("booking", book)
        channel.start_consuming()
    except (pika.exceptions.AMQPError, OSError) as error:
        print(f"connecting again after {error!r}")
        time.sleep(1)

"""Takes orders by HTTP, and answers once RabbitMQ has confirmed them. Each process keeps one connection."""

from functools import cache

import pika
from broker import open_channel
from flask import Flask

VERSION = 1
PERSISTENT = pika.BasicProperties(delivery_mode=pika.DeliveryMode.Persistent)

app = Flask(__name__)
kept_channel = cache(open_channel)


@app.get("/")
def home():
    return f"Orders, version {VERSION}\n"


@app.post("/orders/<number>")
def order(number):
    channel = kept_channel()
    try:
        channel.basic_publish("orders", "", number, PERSISTENT, mandatory=True)
    except pika.exceptions.AMQPConnectionError:
        kept_channel.cache_clear()
        return "The database connection was lost.\n", 503
    return "ordered\n", 201

"""The connection to RabbitMQ. Run as a program, this declares the queues: the application's migration."""

import os

import pika


def open_channel():
    channel = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
    channel.confirm_delivery()
    return channel


def declare_queues():
    channel = open_channel()
    channel.exchange_declare("orders", "fanout", durable=True)
    for queue in ("booking", "audit"):
        channel.queue_declare(queue, durable=True)
        channel.queue_bind(queue, "orders")
    channel.connection.close()


if __name__ == "__main__":
    declare_queues()

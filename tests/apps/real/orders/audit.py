"""Prints the orders in the audit queue, and leaves them there. A broker that starts empty has lost them."""

from broker import open_channel

channel = open_channel()
while body := channel.basic_get("audit")[2]:
    print(body.decode())
channel.connection.close()

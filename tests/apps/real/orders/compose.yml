# A producer takes orders by HTTP and publishes them to RabbitMQ. A consumer books them.
name: orders

x-app: &app
  build: .
  restart: unless-stopped
  environment:
    # By default, pika waits only 10 s for a connection, and RabbitMQ may take longer to start.
    AMQP_URL: amqp://orders:${DB_PASSWORD}@rabbitmq/?socket_timeout=30&stack_timeout=30
  depends_on:
    rabbitmq: {condition: service_healthy}

services:
  producer:
    <<: *app
    x-shoal:
      http: {host: "${SITE_HOST}", port: 8000}

  consumer:
    <<: *app
    command: python consumer.py
    volumes:
      - books:/books

  rabbitmq:
    image: rabbitmq:4.1
    restart: unless-stopped
    environment:
      RABBITMQ_DEFAULT_USER: orders
      RABBITMQ_DEFAULT_PASS: ${DB_PASSWORD}
    volumes:
      - rabbitmq:/var/lib/rabbitmq
    healthcheck:
      test: rabbitmq-diagnostics -q check_port_connectivity
      interval: 30s
      timeout: 30s
      retries: 3

volumes:
  books:
  rabbitmq:

# The image without a command.
services:
  alone:
    image: localhost/skua
    volumes: ["./data:/home/rocketmq/data"]

from rocketmq import ClientConfiguration, Credentials, FilterExpression, SimpleConsumer

server = ClientConfiguration("127.0.0.1:8081", Credentials())
consumer = SimpleConsumer(server, "readers", {"Greetings": FilterExpression("*")})
consumer.startup()
for message in consumer.receive(16, 30) or []:
    print(message.body.decode())
    consumer.ack(message)
consumer.shutdown()

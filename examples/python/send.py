from rocketmq import ClientConfiguration, Credentials, Message, Producer

producer = Producer(ClientConfiguration("127.0.0.1:8081", Credentials()), ("Greetings",))
producer.startup()
message = Message()
message.topic = "Greetings"
message.body = b"hello from Python"
print("sent", producer.send(message).message_id)
producer.shutdown()

const { SimpleConsumer } = require('rocketmq-client-nodejs');

async function main() {
  const server = { endpoints: '127.0.0.1:8081', namespace: '' };
  const subscriptions = new Map().set('Greetings', '*');
  const consumer = new SimpleConsumer({ ...server, consumerGroup: 'readers', subscriptions, awaitDuration: 10000 });
  await consumer.startup();
  for (const message of await consumer.receive(16, 30000)) {
    console.log(message.body.toString());
    await consumer.ack(message);
  }
  await consumer.shutdown();
}

main();

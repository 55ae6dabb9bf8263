const { Producer } = require('rocketmq-client-nodejs');

async function main() {
  const producer = new Producer({ endpoints: '127.0.0.1:8081', namespace: '', topics: ['Greetings'] });
  await producer.startup();
  const sent = await producer.send({ topic: 'Greetings', body: Buffer.from('hello from Node') });
  console.log('sent', sent.messageId);
  await producer.shutdown();
}

main();

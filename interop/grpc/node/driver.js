// Drives the Node client `rocketmq-client-nodejs` by commands on standard input; see ../README.md.
'use strict';

const readline = require('readline');
const zlib = require('zlib');
const { Producer, SimpleConsumer } = require('rocketmq-client-nodejs');

const tell = line => process.stdout.write(`@ ${line}\n`);

const shown = body => {
  const first = body.toString().split(' ')[0];
  return `body=${first} size=${body.length} crc=${zlib.crc32(body)}`;
};

const clients = {};

async function send(name, values) {
  const tags = (values.tags || '').split(',');
  for (let i = 0; i < Number(values.count); i++) {
    let text = `${values.prefix}-${i}`;
    const size = Number(values.size || 0);
    if (text.length < size) text += ' ' + 'x'.repeat(size - text.length - 1);
    const [body, tag] = [Buffer.from(text), tags[i % tags.length]];
    const message = { topic: values.topic, body };
    if (tag) message.tag = tag;
    if (values.ordered) message.messageGroup = values.ordered;
    await clients[name].send(message);
    tell(`sent by=${name} topic=${values.topic} ${shown(body)} tag=${tag}`);
  }
}

async function receive(name, consumer, invisible) {
  for (;;) {
    try {
      for (const m of await consumer.receive(32, invisible * 1000)) {
        tell(`got by=${name} topic=${m.topic} ${shown(m.body)} tag=${m.tag || ''} times=${m.deliveryAttempt - 1} id=${m.messageId}`);
        await consumer.ack(m);
      }
    } catch (error) {
      process.stderr.write(`${error.stack}\n`);
      await new Promise(resolve => setTimeout(resolve, 50));
    }
  }
}

async function run(verb, name, values) {
  const options = { endpoints: values.namesrv, namespace: values.ns || '' };
  if (values.ak) options.sessionCredentials = { accessKey: values.ak, accessSecret: values.sk };
  if (verb === 'producer') {
    clients[name] = new Producer({ ...options, topics: [values.topic] });
    await clients[name].startup();
  } else if (verb === 'send') {
    await send(name, values);
  } else if (verb === 'consumer') {
    const subscriptions = new Map().set(values.topic, values.tags || '*');
    const consumer = new SimpleConsumer({ ...options, consumerGroup: values.group, subscriptions, awaitDuration: 5000 });
    await consumer.startup();
    receive(name, consumer, Number(values.invisible || 30));
  } else {
    throw new Error(`no such verb: ${verb}`);
  }
}

async function main() {
  tell('ready');
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [id, verb, name, ...words] = line.split(' ');
    const values = Object.fromEntries(words.map(word => [word.slice(0, word.indexOf('=')), word.slice(word.indexOf('=') + 1)]));
    try {
      await run(verb, name, values);
      tell(`end ${id}`);
    } catch (error) {
      tell(`fail ${id} ${String(error.stack).replaceAll('\n', ' ')}`);
    }
  }
  process.exit(0);
}

main();

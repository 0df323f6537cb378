// The steady programs of kafkajs and @platformatic/kafka. tests/clients/README.md describes them.
//
// Usage: steady.js kafkajs|platformatic BOOTSTRAP TOPIC PAUSE-MS
'use strict'

const { readFileSync } = require('node:fs')
const { createRequire } = require('node:module')
const { setTimeout: pause } = require('node:timers/promises')
const load = createRequire(`${process.env.CHRONIK_KAFKAJS_DIR}/package.json`)

const PARTITIONS = [0, 1, 2]
const [library, bootstrap, topic, pauseMs] = process.argv.slice(2)
const caFile = process.env.CHRONIK_TEST_CA_FILE
const tls = caFile && { ca: readFileSync(caFile) }

// Each partition has one send in flight, with one record.
async function write(send) {
  const input = { stopped: false }
  process.stdin.once('data', () => (input.stopped = true))
  const writeTo = async partition => {
    for (let number = 0; !input.stopped; number++) {
      console.log(`sent ${partition} ${number}`)
      await send(partition, Buffer.from(`${number}`)).then(
        () => console.log(`acked ${partition} ${number}`),
        error => console.error(`${partition} ${number}: ${error}`),
      )
      await pause(Number(pauseMs))
    }
  }
  await Promise.all(PARTITIONS.map(writeTo))
  console.log('flushed')
}

async function kafkajs() {
  const { Kafka } = load('kafkajs')
  const kafka = new Kafka({ brokers: [bootstrap], ssl: tls })
  const producer = kafka.producer()
  await producer.connect()
  await write((partition, value) => producer.send({ topic, messages: [{ partition, value }] }))
  const consumer = kafka.consumer({ groupId: topic })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({
    eachMessage: async ({ partition, message }) => console.log(`read ${partition} ${message.value}`),
  })
}

async function platformatic() {
  const { Consumer, Producer } = load('@platformatic/kafka')
  const settings = { clientId: 'steady', bootstrapBrokers: [bootstrap], ...(tls && { tls }) }
  const producer = new Producer(settings)
  await write((partition, value) => producer.send({ messages: [{ topic, partition, value }] }))
  const consumer = new Consumer({ ...settings, groupId: topic })
  for await (const { partition, value } of await consumer.consume({ topics: [topic], mode: 'earliest' })) {
    console.log(`read ${partition} ${value}`)
  }
}

const libraries = { kafkajs, platformatic }
libraries[library]().catch(error => {
  console.error(error)
  process.exit(1)
})

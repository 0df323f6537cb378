// The echo program of kafkajs. tests/clients/README.md describes it.
//
// Usage: echo.js BOOTSTRAP TOPIC
'use strict'

const { EventEmitter, once } = require('node:events')
const { readFileSync } = require('node:fs')
const { createRequire } = require('node:module')
const { createInterface } = require('node:readline')
const load = createRequire(`${process.env.CHRONIK_KAFKAJS_DIR}/package.json`)
const { Kafka, logLevel } = load('kafkajs')

const setting = name => process.env[`CHRONIK_TEST_${name}`]
const file = name => setting(name) && readFileSync(setting(name))

async function main(bootstrap, topic) {
  const kafka = new Kafka({
    brokers: [bootstrap],
    ssl: file('CA_FILE') && { ca: file('CA_FILE'), cert: file('CERT_FILE'), key: file('KEY_FILE') },
    sasl: setting('SASL_MECHANISM') && {
      mechanism: setting('SASL_MECHANISM'),
      username: setting('USER'),
      password: setting('PASSWORD'),
      oauthBearerProvider: async () => ({ value: setting('PASSWORD') }),
    },
    connectionTimeout: 30_000,
    // The default of 10 s is longer than a session in the tests.
    reauthenticationThreshold: 2000,
    retry: { retries: 20, maxRetryTime: 1000 },
    logLevel: logLevel.ERROR,
    logCreator: () => entry => console.error(entry.log.message),
  })
  const producer = kafka.producer()
  await producer.connect()
  const consumer = kafka.consumer({ groupId: `${topic}-${process.pid}`, maxWaitTimeInMs: 200 })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  const arrivals = new EventEmitter()
  await consumer.run({ eachMessage: async ({ message }) => arrivals.emit(message.value.toString()) })
  for await (const value of createInterface({ input: process.stdin })) {
    await Promise.all([once(arrivals, value), producer.send({ topic, messages: [{ value }] })])
    console.log(value)
  }
}

main(...process.argv.slice(2)).then(
  () => process.exit(0),
  error => {
    console.error(error)
    process.exit(1)
  },
)

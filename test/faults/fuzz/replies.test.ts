import { expect, test } from 'vitest'
import { fuzz } from './fuzz.ts'
import { target as http } from './targets/http-replies.ts'
import { target as kafka } from './targets/kafka-replies.ts'
import { target as mqtt } from './targets/mqtt-replies.ts'
import { target as postgres } from './targets/postgres-replies.ts'

// An exception in a socket handler or timer fails the run as an unhandled error.
test.each([
  ['PostgreSQL', postgres, 200],
  ['Kafka', kafka, 60],
  ['an MQTT broker', mqtt, 100],
  ['an HTTP server or proxy', http, 200],
] as const)('mutated replies of %s give a result or an error', async (_name, target, seeds) => {
  const { accepted, rejected } = await fuzz(target, { seeds })
  expect(Math.min(accepted, rejected)).toBeGreaterThan(0)
})

/** The default limits fit each other: what one of them allows, another does not refuse. */

import { expect, test } from 'vitest'
import { LIMIT_OPTIONS } from '../../../src/config/schema-limits.ts'
import { NO_LIMIT } from '../../../src/domain/queue-limits.ts'
import { memoryQueueBytesOf } from '../../../src/mqtt/outbound/memory-queue.ts'
import { CLIENT_ID_BYTES_MAX } from '../../../src/mqtt/session/negotiate.ts'
import { queueLimitsOf } from '../../../src/mqtt/subscriptions/session-routes.ts'
import { defaultSettings, SETTINGS } from '../../../src/tenant/settings.ts'

const tenant = defaultSettings()
const node = (name: keyof typeof LIMIT_OPTIONS) => LIMIT_OPTIONS[name].default!
/** The longest string or binary field of a packet, with its length. */
const FIELD_BYTES = 2 + 65_535

test.each([
  ["a session's filters fit in one SUBSCRIBE", tenant.filtersPerSessionMax, tenant.filtersPerSubscribeMax],
  ['raising filtersPerSessionMax is enough', SETTINGS.filtersPerSubscribeMax.max, tenant.filtersPerSubscribeMax],
  [
    'a session can have all its filters at 200 bytes',
    200 * tenant.filtersPerSessionMax,
    tenant.filterBytesPerSessionMax,
  ],
  [
    "a session's filters fit in a packet at 49 bytes",
    16 + (49 + 3) * tenant.filtersPerSessionMax,
    tenant.packetBytesMax,
  ],
  ['a session can have the longest filter', tenant.topicBytesMax, tenant.filterBytesPerSessionMax],
  ['a topic can be a single level', tenant.topicBytesMax, tenant.topicLevelBytesMax],
  ["the node accepts a tenant's largest packet", tenant.packetBytesMax, node('packetBytesMax')],
  ["a tenant accepts the node's largest packet", node('packetBytesMax'), tenant.packetBytesMax],
  [
    'a CONNECT with the largest id, will, user name and password fits in a packet',
    32 + CLIENT_ID_BYTES_MAX + tenant.topicBytesMax + tenant.willBytesMax + 2 * FIELD_BYTES,
    tenant.packetBytesMax,
  ],
  ['the largest publish fits in the input window', tenant.packetBytesMax, node('inFlightBytesMax')],
  [
    'the largest publish fits in half of the output buffer',
    2 * tenant.packetBytesMax,
    node('outputBytesPerConnectionMax'),
  ],
  [
    "the largest publish fits in half of a clean session's queue",
    2 * tenant.packetBytesMax,
    memoryQueueBytesOf(tenant),
  ],
  ['the largest publish can be retained', tenant.packetBytesMax, tenant.retainBytesMax],
  ['the largest publish can be delayed', tenant.packetBytesMax, tenant.delayedBytesMax],
  ["one tenant can use all of a node's connections", node('connectionsMax'), tenant.connectionsMax],
  ['a rule can remember every retained topic', tenant.retainTopicsMax, tenant.changedTopicsMax],
])('%s', (_, needed, allowed) => expect(needed).toBeLessThanOrEqual(allowed))

test('a persistent session has no limit and no expiry of its own', () => {
  expect(queueLimitsOf(tenant)).toMatchObject({ messagesMax: NO_LIMIT, bytesMax: NO_LIMIT })
  expect(tenant.sessionExpirySecondsMax).toBe(0xffff_ffff)
})

/** The default limits fit each other: what one of them allows, another does not refuse. */
import { expect, test } from 'vitest'
import { LIMIT_OPTIONS } from '../../../src/config/schema-limits.ts'
import { CLIENT_ID_BYTES_MAX } from '../../../src/mqtt/session/negotiate.ts'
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
  ["the largest publish fits in half of a session's queue", 2 * tenant.packetBytesMax, tenant.queueBytesMax],
  ['the largest publish can be retained', tenant.packetBytesMax, tenant.retainBytesMax],
  ['the largest publish can be delayed', tenant.packetBytesMax, tenant.delayedBytesMax],
  ["a session's queue can be full at 6 KiB a message", 6 * 1024 * tenant.queueMessagesMax, tenant.queueBytesMax],
  ["a session's queue holds an MQTT 5 publisher's window", tenant.receiveMaximum, tenant.queueMessagesMax],
  ["a session's queue holds an MQTT 3 publisher's window", node('inFlight3Max'), tenant.queueMessagesMax],
  ["a group's queue is as long as a session's", tenant.queueMessagesMax, tenant.groupQueueMessagesMax],
  ["a group's queue is as large as a session's", tenant.queueBytesMax, tenant.groupQueueBytesMax],
  ["one tenant can use all of a node's connections", node('connectionsMax'), tenant.connectionsMax],
  ['a rule can remember every retained topic', tenant.retainTopicsMax, tenant.changedTopicsMax],
  ['presence outlasts a session', tenant.sessionExpirySecondsMax, tenant.presenceRetentionSeconds],
])('%s', (_, needed, allowed) => expect(needed).toBeLessThanOrEqual(allowed))

import { expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import type { Clock } from '../../../src/base/time/clock.ts'
import type { Message } from '../../../src/domain/message.ts'
import { encodePresence, formerPresenceTopic, presenceTopic } from '../../../src/domain/presence.ts'
import { Presence } from '../../../src/presence/publisher.ts'
import { PresenceRepair } from '../../../src/presence/repair.ts'
import { topicKey } from '../../../src/retain/index.ts'
import { SettingsSource } from '../../../src/tenant/index.ts'
import { until } from '../../support/wait.ts'
import { LocalRanges, message, NO_LIMITS, START_MS, TENANT } from '../retain/harness.ts'

const VERSION = START_MS * 1024 - 10
/** Every timer fires in the next turn of the event loop. */
const clock = {
  now: () => START_MS,
  monotonic: () => 0,
  after: (_ms: number, callback: () => void) => {
    const timer = setTimeout(callback)
    return () => clearTimeout(timer)
  },
} as Clock

const stateOf = (clientId: string, version = VERSION) => ({ clientId, online: true, version, timeMs: 1, user: '' })

function stored(topicOf: (clientId: string) => string, clientId: string, version = VERSION): Message {
  return message(topicOf(clientId), encodePresence(stateOf(clientId, version)), { timestamp: version })
}

async function versionsIn({ client }: LocalRanges): Promise<Record<string, number>> {
  const { messages } = await client.match(TENANT, '$presence/#', { after: null, messagesMax: 100, bytesMax: 1e6 })
  return Object.fromEntries(messages.map(({ topic, timestamp }) => [topic, timestamp]))
}

test('stored states move to their encoded topics, and replace no newer state and no ordinary message', async () => {
  const ranges = new LocalRanges()
  const ordinary = message('$presence/own\n', 'not a state')
  const former = ['a\n', 'b\x7f', 'c/\uffff', 'plain', '\n'.repeat(30_000)].map((id) => stored(formerPresenceTopic, id))
  for (const each of [...former, stored(presenceTopic, 'b\x7f', VERSION + 1), ordinary])
    await ranges.client.set(TENANT, each, NO_LIMITS)
  const settings = new SettingsSource({
    configured: { default: { presence: true } },
    plugin: null,
    logger: silentLogger,
  })
  const parts = { retain: ranges.client, settings, clock, log: silentLogger }
  const repair = new PresenceRepair({ ...parts, led: () => [ranges.locate(topicKey(TENANT, '$presence/'))] })
  onTestFinished(() => repair.stop())
  const repaired = {
    '$presence/a%0A': VERSION,
    '$presence/b%7F': VERSION + 1,
    '$presence/c%2F%EF%BF%BF': VERSION,
    '$presence/plain': VERSION,
    [ordinary.topic]: ordinary.timestamp,
  }
  await until(async () => expect(await versionsIn(ranges)).toEqual(repaired))
})

test('a new state deletes the one on the former topic, also if its own topic would be too long', async () => {
  const ranges = new LocalRanges()
  const router = { publish: async () => 0 } as never
  const settings = new SettingsSource({ configured: {}, plugin: null, logger: silentLogger })
  const presence = new Presence({ router, retain: ranges.client, settings, clock, log: silentLogger })
  for (const id of ['a\n', '\n'.repeat(30_000)]) {
    await ranges.client.set(TENANT, stored(formerPresenceTopic, id), NO_LIMITS)
    const change = { tenant: TENANT, name: id, state: stateOf(id, VERSION + 1), retentionSeconds: 60 }
    await new Promise<void>((confirm) => presence.announce({ ...change, confirm }))
  }
  expect(await versionsIn(ranges)).toEqual({ '$presence/a%0A': VERSION + 1 })
})

/** Without a limit or a policy that a program has set, no subscriber misses an acknowledged message. */
import { describe, expect, test } from 'vitest'
import { Broker } from './model/broker.ts'
import type { Settings } from './model/session.ts'
import { parseCase } from './program.ts'
import { judge, using } from './search.ts'
import { idealVenue } from './targets/ideal.ts'
import { SIMULATED } from './targets/simulated.ts'
import type { Venue } from './targets/venue.ts'

/** The messages after the pause would reveal a gap. */
const pausedSubscriber = (tenant: string, session = 0): string => `
  tenant ${tenant}
  a connect session=${session} receiveMaximum=1
  a subscribe topic=t/a qos=1
  a stop-acks
  b publish topic=t/a qos=1 count=12 bytes=10000
  b sleep ms=500
  a resume
  b sleep ms=500
  b publish topic=t/a qos=1 count=2`

async function run(venue: Venue, program: string) {
  const given = parseCase(program)
  const { history, differences } = await using(venue, given.shape, 1, (target) => judge(venue, target, given))
  const { arrivals, closedMs, leftMs } = history.connections.find(({ client }) => client === 'a')!
  return { kinds: [...new Set(differences.map(({ kind }) => kind))], got: arrivals.length, isClosed: closedMs < leftMs }
}

function modelWith(changes: Settings): Venue {
  return idealVenue(
    class extends Broker {
      constructor(settings: Settings) {
        super({ ...settings, ...changes })
      }
    },
  )
}

describe.each([
  ['the model', idealVenue()],
  ['the broker', SIMULATED],
])('in %s, a subscriber that pauses', (_, venue) => {
  test.each([0, 600])('gets everything without a limit, with a session of %i s', async (session) => {
    expect(await run(venue, pausedSubscriber('', session))).toEqual({ kinds: [], got: 14, isClosed: false })
  })

  test.each(['', 'queueDropPolicy=refuse'])('is disconnected if its clean session is full %s', async (policy) => {
    const outcome = await run(venue, pausedSubscriber(`queueBytesMax=65536 ${policy}`))
    expect(outcome).toEqual({ kinds: [], got: 1, isClosed: true })
  })

  test.each(['oldest', 'newest'])('continues after a gap with the policy %s', async (policy) => {
    const outcome = await run(venue, pausedSubscriber(`queueBytesMax=65536 queueDropPolicy=${policy}`))
    expect(outcome).toEqual({ kinds: [], got: 9, isClosed: false })
  })
})

test.each<[string, Settings, string, string]>([
  ['a queue has a limit that was not set', { queueMessagesMax: 8 }, pausedSubscriber('', 600), 'missing message'],
  ['a gap needs no policy', { queueDropPolicy: 'newest' }, pausedSubscriber('queueBytesMax=65536'), 'missing message'],
  [
    'a client is disconnected too soon',
    { queueBytesMax: 65_536 },
    pausedSubscriber('queueBytesMax=500000'),
    'disconnected',
  ],
])('the checker notices if %s', async (_, changes, program, kind) => {
  expect((await run(modelWith(changes), program)).kinds).toContain(kind)
})

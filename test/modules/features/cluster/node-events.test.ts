import { expect, test } from 'vitest'
import { reportNodeEvents } from '../../../../src/features/cluster/node-events.ts'

test('a node says once that it is cut off, and tells a restart from a reconnection', () => {
  const member = (id: string, parent?: string) => {
    const metadata = new Map([['name', id], ...(parent ? [['parent', parent] as const] : [])])
    return { id, metadata, state: 'alive', incarnation: 1, generation: 1 }
  }
  const [self, b, c, worker] = [member('a'), member('b'), member('c'), member('w', 'b')]
  const reported: string[] = []
  let notify = (_notice: object) => {}
  let hasJoined = false
  const on = (listener: typeof notify) => {
    notify = listener
    return () => {}
  }
  reportNodeEvents({
    underlay: { self, members: () => [b, c, worker], on },
    events: { report: (_type, _tenant, _client, _code, { member, reason }) => reported.push(`${member} ${reason}`) },
    hasJoined: () => hasJoined,
  })
  notify({ type: 'joined', host: b })
  hasJoined = true
  notify({ type: 'joined', host: c })
  for (const host of [worker, b, c]) notify({ type: 'dead', host: Object.assign(host, { state: 'dead' }), by: 'a' })
  const previous = { state: 'dead', generation: 1 }
  notify({ type: 'alive', host: Object.assign(b, { state: 'alive' }), previous })
  Object.assign(c, { state: 'alive', generation: 2 })
  for (const type of ['restarted', 'alive']) notify({ type, host: c, previous })
  expect(reported).toEqual(['c joined', 'b unreachable', 'c unreachable', 'a cut-off', 'b reconnected', 'c restarted'])
})

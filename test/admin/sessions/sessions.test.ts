import { expect, test } from 'vitest'
import { SessionAdmin } from '../../../src/admin/sessions/sessions.ts'
import { SessionSubscriptions } from '../../../src/admin/sessions/subscriptions.ts'
import { BrokerError } from '../../../src/base/errors.ts'
import type { TenantId } from '../../../src/base/ids.ts'
import type { InboxClient } from '../../../src/inbox/index.ts'
import { World } from '../../sim/world.ts'
import { localAdminCluster, serveMqtt } from './local-cluster.ts'

const acme = 'acme' as TenantId

test('without an inbox leader, connected clients are still shown and others are not reported as unknown', async () => {
  const nodes = localAdminCluster('n1', 'n2')
  const find = (_: TenantId, client: string) =>
    client === 'here' ? { client, protocol: 5, persistent: true, connectedAtMs: 1, subscriptions: 2 } : null
  const mqtt = nodes.map((node) => serveMqtt(node, { find }))[0]!
  const head = () => Promise.reject(new BrokerError('NO_QUORUM', 'Cannot read in time: no leader'))
  const { names } = nodes[0]!
  const { clock } = new World({ seed: 1 })
  const sessions = new SessionAdmin({ mqtt, names, clock, inbox: { head } as unknown as InboxClient })
  expect(await sessions.one(acme, 'here')).toMatchObject({ state: 'online', subscriptions: 2, queuedMessages: null })
  await expect(sessions.one(acme, 'away')).rejects.toMatchObject({ code: 'NO_QUORUM' })
})

test("an operation on a client's node may be slow, and a timeout is reported as an unknown outcome", async () => {
  const nodes = localAdminCluster('n1', 'n2', 'n3')
  const mqtt = nodes.map((node, index) =>
    serveMqtt(node, {
      find: () => (index === 1 ? { client: 'a', connectedAtMs: 1 } : null),
      subscribe: async () => (index === 1 ? 1 : null),
      end: async () => index === 1,
    }),
  )[0]!
  nodes[1]!.takesMs = { subscribeLocal: 6_000, disconnectLocalClient: 6_000 }
  nodes[2]!.up = false
  const { names } = nodes[0]!
  const { clock } = new World({ seed: 1 })
  const inbox = { head: async () => ({ connection: 1 }) } as unknown as InboxClient
  const sessions = new SessionAdmin({ mqtt, names, clock, inbox })
  const subscriptions = new SessionSubscriptions({ mqtt, inbox, clock })
  const options = { noLocal: false, retainAsPublished: false, retainHandling: 0, subscriptionId: 0 } as const
  const wish = { filter: 'x', qos: 1, ...options } as const
  expect(await subscriptions.add(acme, 'a', wish)).toMatchObject({ filter: 'x', qos: 1 })
  const end = { remove: false, redirect: null }
  expect(await sessions.end(acme, 'a', end)).toEqual({ client: 'a', disconnected: true, removed: false })
  nodes[1]!.takesMs = { disconnectLocalClient: 60_000 }
  await expect(sessions.end(acme, 'a', end)).rejects.toThrow(
    'node n2, where client "a" is connected, failed and may still take effect',
  )
})

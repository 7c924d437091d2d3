import { describe, expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import type { NodeId, TenantId } from '../../../../src/domain/ids.ts'
import { SessionAdmin } from '../../../../src/features/clients/sessions.ts'
import { SessionSubscriptions } from '../../../../src/features/clients/subscriptions.ts'
import type { InboxClient } from '../../../../src/inbox/index.ts'
import { MQTT_SERVICE } from '../../../../src/mqtt/index.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { type LocalAdminNode, localAdminCluster, serveMqtt } from './local-cluster.ts'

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

describe('a client on a node that does not respond', () => {
  const kick = { remove: false, redirect: null }
  const PAGE = { after: '', limit: 9 }

  /** The client `a` is connected to n2. `head` is its stored session. */
  function cluster(head: object | null = null) {
    const world = new World({ seed: 1 })
    const { clock } = world
    const [n1, n2] = localAdminCluster('n1', 'n2') as [LocalAdminNode, LocalAdminNode]
    const mqtt = serveMqtt(n1, { find: () => null }, clock)
    const session = { client: 'a', protocol: 5, connectedAtMs: 1 }
    serveMqtt(n2, {
      find: () => session,
      end: async () => true,
      subscriptions: () => [],
      unsubscribe: async () => true,
    })
    const inbox = { head: async () => head, remove: async () => head !== null } as unknown as InboxClient
    const sessions = new SessionAdmin({ mqtt, names: n1.names, clock, inbox })
    const subscriptions = new SessionSubscriptions({ mqtt, inbox, clock })
    const grpc = n1.services.client(MQTT_SERVICE).on('id-n1' as NodeId)
    const operations: (() => Promise<unknown>)[] = [
      () => sessions.one(acme, 'a'),
      () => sessions.end(acme, 'a', kick),
      () => sessions.end(acme, 'a', { ...kick, remove: true }),
      () => subscriptions.list(acme, 'a', PAGE),
      () => subscriptions.remove(acme, 'a', 'x'),
      () => grpc.getClient({ tenant: acme, clientId: 'a' }),
      () => grpc.disconnectClient({ tenant: acme, clientId: 'a' }),
    ]
    const outcomeOf = (operation: () => Promise<unknown>) =>
      operation().then(
        () => 'OK',
        ({ code }: BrokerError) => code,
      )
    const outcomes = async () => new Set(await world.resolve(Promise.all(operations.map(outcomeOf))))
    return { world, n2, sessions, outcomes }
  }

  test('is found if the node is slow, or returns before the deadline', async () => {
    const { world, n2, outcomes } = cluster()
    n2.takesMs = { getLocalClient: 5_000 }
    expect(await outcomes()).toEqual(new Set(['OK']))
    Object.assign(n2, { up: false, takesMs: {} })
    world.clock.after(9_000, () => (n2.up = true))
    expect(await outcomes()).toEqual(new Set(['OK']))
  })

  test.each<[string, Partial<Member>]>([
    ['a stalled node', {}],
    ['a dead node', { state: 'dead' }],
    ['a dead worker', { state: 'dead', parent: 'id-n1' as NodeId }],
  ])('is unavailable after the deadline on %s', async (_, member) => {
    const { world, n2, sessions, outcomes } = cluster()
    Object.assign(n2, { up: false, member })
    expect(await outcomes()).toEqual(new Set(['UNAVAILABLE']))
    expect(world.elapsedMs).toBeGreaterThanOrEqual(9_500)
    expect(world.elapsedMs).toBeLessThanOrEqual(10_000)
    await expect(world.resolve(sessions.end(acme, 'a', kick))).rejects.toThrow('no response from n2')
  })

  test('is not found if the node was stopped cleanly', async () => {
    const { world, n2, outcomes } = cluster()
    n2.member = { state: 'dead', stopped: true }
    expect([await outcomes(), world.elapsedMs]).toEqual([new Set(['NOT_FOUND']), 0])
  })

  test('is known to be offline only if its stored session says so', async () => {
    const [online, offline] = [cluster({ connection: 'c' }), cluster({ connection: null })]
    online.n2.up = offline.n2.up = false
    await expect(online.world.resolve(online.sessions.end(acme, 'a', kick))).rejects.toMatchObject({
      code: 'UNAVAILABLE',
    })
    await expect(offline.sessions.end(acme, 'a', kick)).rejects.toMatchObject({ code: 'CONFLICT' })
    expect(await offline.sessions.end(acme, 'a', { ...kick, remove: true })).toMatchObject({ removed: true })
  })
})

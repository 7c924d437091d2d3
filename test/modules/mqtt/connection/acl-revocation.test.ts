import { expect, test, vi } from 'vitest'
import type { QoS } from '../../../../src/domain/message.ts'
import type { FeedEntry } from '../../../../src/inbox/index.ts'
import type { ExtendedAuthResult, Permissions } from '../../../../src/plugin/index.ts'
import { messageOf } from '../session/values.ts'
import { Harness } from './harness.ts'

const KEPT = { clientId: 'p', cleanStart: false, properties: { sessionExpiryInterval: 60 } }

/** A changeable ACL: the filters that each user may subscribe to. Null marks a deleted user. */
function rules(allowed: Record<string, readonly string[] | null>, atHand = true) {
  const state = { generation: 0 }
  const identityOf = (user: string) => {
    const subscribe = (filter: string) => allowed[user]?.includes(filter) === true
    const permissions: Permissions = {
      all: user === 'root',
      atHand,
      publish: subscribe,
      subscribe,
      receive: subscribe,
      get revoked() {
        return allowed[user] === null
      },
    }
    return { tenant: 'default' as never, user, attributes: {}, permissions }
  }
  const auth = {
    authenticate: ({ username }: { username: string | null }) =>
      ({ result: 'accepted', identity: identityOf(username!) }) as const,
    get generation() {
      return state.generation
    },
  }
  const change = (user: string, filters: readonly string[] | null) => {
    allowed[user] = filters
    state.generation++
  }
  return { auth, change }
}

test.each([
  ['$share/g/a', KEPT],
  ['a', { clientId: 'p' }],
])('a subscription is removed while the ACL denies it: %s', async (filter, wish) => {
  const { auth, change } = rules({ alice: [filter, 'b'] })
  const harness = await new Harness({ auth }).start()
  const client = await harness.connect({ ...wish, username: 'alice' })
  expect([await client.subscribe(filter, 1), await client.subscribe('b', 1)]).toEqual([1, 1])
  const filters = () => harness.server.sessions.subscriptions('default' as never, 'p')!.map((each) => each.filter)
  const become = async (allowed: readonly string[]) => {
    change('alice', allowed)
    await harness.world.run(1000)
    await harness.settle()
    return filters()
  }
  expect(await become(['b'])).toEqual(['b'])
  expect(harness.eventsOf('subscribe.denied')).toMatchObject([{ detail: { filter } }])
  expect(client.closed).toBe(false)
  // The ACL change is reverted. The client was never told of it, so its subscription must return.
  expect(await become([filter, 'b'])).toEqual(['b', filter])
  await become(['b'])
  client.send({ type: 'unsubscribe', packetId: 9, filters: [filter], properties: {} })
  await client.expect('unsuback')
  expect(await become([filter, 'b'])).toEqual(['b'])
})

test('a persistent session keeps a denied subscription but receives nothing through it', async () => {
  const { auth, change } = rules({ alice: ['a'], bob: ['a'] })
  const harness = await new Harness({ auth }).start()
  const alice = await harness.connect({ ...KEPT, username: 'alice' })
  expect(await alice.subscribe('a', 1)).toBe(1)
  const entry = { released: false, retain: false, standing: false, subscriptionIds: [], dup: false } as const
  const comes = async (sequence: number) => {
    const message = messageOf({ topic: 'a', qos: 1, payload: `${sequence}` })
    harness.inbox.sinks.get('p')!.entries([{ ...entry, sequence, packetId: sequence + 1, qos: 1, message }])
    await harness.settle()
  }
  change('alice', [])
  await harness.world.run(1000)
  await comes(0)
  change('alice', ['a'])
  await comes(1)
  expect(alice.payloads()).toEqual(['1'])
})

test('re-authenticating with fewer permissions removes the denied subscriptions', async () => {
  let allowed = ['a', 'b']
  const authenticateExtended = async (): Promise<ExtendedAuthResult> => {
    const filters = allowed
    const subscribe = (filter: string) => filters.includes(filter)
    const permissions = { all: false, atHand: true, publish: () => true, subscribe, receive: () => true }
    const identity = { tenant: 'default' as never, user: 'u', attributes: {}, permissions }
    return { result: 'accepted', identity, data: null }
  }
  const harness = await new Harness({ auth: { authenticateExtended } }).start()
  const client = await harness.connect({ clientId: 'p', properties: { authenticationMethod: 'token' } })
  expect([await client.subscribe('a', 1), await client.subscribe('b', 1)]).toEqual([1, 1])
  allowed = ['b']
  client.send({ type: 'auth', reasonCode: 0x19, properties: { authenticationMethod: 'token' } })
  expect((await client.expect('auth')).reasonCode).toBe(0)
  const left = harness.server.sessions.subscriptions('default' as never, 'p')!
  expect(left.map(({ filter }) => filter)).toEqual(['b'])
})

test('a resumed session loses the shared subscriptions that are now denied', async () => {
  const { auth, change } = rules({ alice: ['$share/g/a', 'b'] })
  const harness = await new Harness({ auth }).start()
  const before = await harness.connect({ ...KEPT, username: 'alice' })
  expect([await before.subscribe('$share/g/a', 1), await before.subscribe('b', 1)]).toEqual([1, 1])
  before.transport.close()
  await harness.settle()
  change('alice', ['b'])
  const client = harness.begin({ ...KEPT, username: 'alice' })
  expect((await client.expect('connack')).sessionPresent).toBe(true)
  expect([...harness.inbox.sessions.get('default/p')!.subscriptions.keys()]).toEqual(['b'])
})

test.each([true, false])(
  'with sessionOwner client-id, another user can resume a session only if it is allowed all its subscriptions (local rules: %s)',
  async (atHand) => {
    const { auth } = rules({ alice: ['a'], friend: ['a', 'c'], mallory: ['c'] }, atHand)
    const harness = await new Harness({ auth, settings: { sessionOwner: 'client-id' } }).start()
    const comes = async (username: string) => {
      const client = harness.begin({ ...KEPT, username })
      const { sessionPresent } = await client.expect('connack')
      return { client, sessionPresent }
    }
    const { client } = await comes('alice')
    expect(await client.subscribe('a', 1)).toBe(1)
    expect((await comes('friend')).sessionPresent).toBe(true)
    expect((await comes('mallory')).sessionPresent).toBe(false)
    await harness.settle()
    expect(harness.inbox.sessions.get('default/p')!.subscriptions.size).toBe(0)
    expect(harness.dist.match('default' as never, 'a').inboxes).toEqual([])
  },
)

test('a user that may inherit a session, but not all its subscriptions, is refused while it holds messages', async () => {
  const { auth, change } = rules({ '': ['a'], bob: ['c'] })
  const harness = await new Harness({ auth }).start()
  const anonymous = await harness.connect({ ...KEPT, username: '' })
  expect(await anonymous.subscribe('a', 1)).toBe(1)
  anonymous.transport.close()
  await harness.settle()
  const head = harness.inbox.head.bind(harness.inbox)
  vi.spyOn(harness.inbox, 'head').mockImplementation(async (key) => ({ ...(await head(key))!, queuedMessages: 1 }))
  const comes = async () => (await harness.begin({ ...KEPT, username: 'bob' }).expect('connack')).reasonCode
  expect(await comes()).toBe(0x87)
  change('bob', ['a'])
  expect(await comes()).toBe(0)
  expect([...harness.inbox.sessions.get('default/p')!.subscriptions.keys()]).toEqual(['a'])
})

test('an unresponsive external authorizer removes no subscription', async () => {
  const { auth, change } = rules({ alice: ['a'] }, false)
  const harness = await new Harness({ auth }).start()
  const client = await harness.connect({ ...KEPT, username: 'alice' })
  expect(await client.subscribe('a', 1)).toBe(1)
  change('alice', [])
  await harness.world.run(1000)
  client.transport.close()
  await harness.settle()
  await harness.connect({ ...KEPT, username: 'alice' })
  expect([...harness.inbox.sessions.get('default/p')!.subscriptions.keys()]).toEqual(['a'])
})

test.each([5, 4] as const)('a revoked user is disconnected (version %i)', async (version) => {
  const { auth, change } = rules({ alice: ['a'], bob: ['a'] })
  const harness = await new Harness({ auth }).start()
  const alice = await harness.connect({ version, username: 'alice' })
  const bob = await harness.connect({ version, username: 'bob' })
  change('alice', null)
  await harness.world.run(500)
  expect([alice.closed, bob.closed]).toEqual([true, false])
  if (version === 5) expect((await alice.expect('disconnect')).reasonCode).toBe(0x87)
  expect(harness.eventsOf('client.disconnected')).toMatchObject([
    { detail: { user: 'alice', reason: 'not-authorized' } },
  ])
})

test("the publishes that a revoked user's closed connection has left waiting are dropped", async () => {
  const { auth, change } = rules({ alice: ['a'], bob: ['a'] })
  const harness = await new Harness({ auth }).start()
  const bob = await harness.connect({ username: 'bob' })
  await bob.subscribe('a', 1)
  const release = harness.router.calls.hold('default' as never, 'p', () => {})
  const alice = await harness.connect({ clientId: 'p', username: 'alice' })
  alice.publish('a', 'waiting')
  alice.send({ type: 'disconnect', reasonCode: 0, properties: {} })
  await harness.world.run(500)
  change('alice', null)
  await harness.world.run(500)
  release()
  await harness.world.run(500)
  expect(bob.payloads()).toEqual([])
})

test('a subscription that was authorized before an ACL change and completes after it is removed too', async () => {
  const { auth, change } = rules({ alice: ['a'], bob: [] })
  const harness = await new Harness({ auth }).start()
  const alice = await harness.connect({ clientId: 'p', username: 'alice' })
  const { subscribe } = harness.table
  const waiting: (() => void)[] = []
  harness.table.subscribe = (...given) => void waiting.push(() => subscribe.apply(harness.table, given))
  const subscribed = alice.subscribe('a', 1)
  await harness.until(() => waiting.length > 0)
  harness.inbox.attaches.shut()
  const bob = harness.begin({ ...KEPT, clientId: 'q', username: 'bob' })
  await harness.until(() => harness.inbox.attaches.waiting > 0)
  change('alice', [])
  change('bob', null)
  await harness.world.run(500)
  waiting[0]!()
  harness.inbox.attaches.open()
  expect(await subscribed).toBe(1)
  await harness.until(() => bob.closed)
  await harness.settle()
  expect(harness.server.sessions.subscriptions('default' as never, 'p')).toEqual([])
})

test('a user who is deleted while its CONNECT is rate limited is disconnected', async () => {
  const { auth, change } = rules({ bob: [] })
  const harness = await new Harness({ auth, settings: { connectsPerSecondMax: 1 } }).start()
  harness.quotas.start()
  const clients = Array.from({ length: 4 }, () => harness.begin({ username: 'bob' }))
  await harness.run(100)
  expect(clients.at(-1)!.arrived()).toEqual([])
  change('bob', null)
  await harness.run(6_000)
  await harness.settle()
  expect(clients.map(({ closed }) => closed)).toEqual(Array(4).fill(true))
})

test.each([
  ['may publish it', 'alice', ['b'], []],
  ['may publish there no more', 'alice', [], ['p']],
  ['is gone', 'alice', null, ['p']],
  ['might do everything, and is gone', 'root', null, ['p']],
])('the will is authorized again at disconnect: its client %s', async (_name, username, left, discarded) => {
  const { auth, change } = rules({ [username]: ['b'] })
  const harness = await new Harness({ auth }).start()
  const will = { topic: 'b', payload: Buffer.from('x'), qos: 1, retain: false, properties: {} } as const
  const client = await harness.connect({
    ...KEPT,
    username,
    will: { ...will, rawProperties: Buffer.alloc(0) },
  })
  change(username, left)
  await harness.world.run(500)
  client.transport.close()
  await harness.until(() => harness.inbox.calls.includes('detach p'))
  expect(harness.inbox.discarded).toEqual(discarded)
  const denied = harness.eventsOf('publish.denied').map(({ detail }) => detail)
  expect(denied).toEqual(discarded.map(() => ({ topic: 'b', qos: 1, user: username })))
})

test('messages queued before a subscription was denied are dropped, but a started QoS 2 exchange is completed', async () => {
  const { auth, change } = rules({ alice: ['a', 'b'] })
  const harness = await new Harness({ auth }).start()
  const client = await harness.connect({ ...KEPT, username: 'alice' })
  change('alice', ['b'])
  const entry = { released: false, retain: false, standing: false, subscriptionIds: [] } as const
  const queued = (sequence: number, topic: string, qos: QoS, dup = false): FeedEntry => {
    return { ...entry, sequence, packetId: qos === 0 ? 0 : sequence + 1, qos, dup, message: messageOf({ topic, qos }) }
  }
  const begun = [queued(0, 'a', 2, true), queued(1, 'a', 1, true)]
  const others = [queued(2, 'a', 2), queued(3, 'b', 1), queued(4, 'a', 0), queued(5, 'b', 0)]
  harness.inbox.sinks.get('p')!.entries([...begun, ...others])
  await harness.settle()
  const published = client.arrived().filter((packet) => packet.type === 'publish')
  expect(published.map(({ topic, qos }) => `${topic} ${qos}`)).toEqual(['a 2', 'b 1', 'b 0'])
  expect(harness.inbox.acknowledged).toEqual(['p 1', 'p 2'])
  const dropped = harness.eventsOf('message.dropped').map(({ detail }) => detail)
  expect(dropped).toMatchObject([1, 2, 0].map((qos) => ({ reason: 'not-authorized', topic: 'a', qos })))
})

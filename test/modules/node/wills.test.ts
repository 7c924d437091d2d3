import { renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connectAsync, type IClientOptions } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { HybridClock } from '../../../src/base/time/hlc.ts'
import type { InboxId } from '../../../src/domain/ids.ts'
import { MessageRefused } from '../../../src/domain/refusals.ts'
import { ReservedTopics } from '../../../src/events/index.ts'
import { groupInbox, type WillOwner } from '../../../src/inbox/index.ts'
import { Router } from '../../../src/mqtt/index.ts'
import { CallQueues } from '../../../src/mqtt/routing/waiting/call-queues.ts'
import { Wills } from '../../../src/node/wills.ts'
import type { AwayClient } from '../../../src/plugin/index.ts'
import { startBroker } from '../../support/broker.ts'
import { realScheduler } from '../../support/scheduler.ts'
import { until } from '../../support/wait.ts'
import { temporaryFolder } from '../plugin/helpers.ts'
import { LocalRanges, message, NO_LIMITS, START_MS, TENANT } from '../retain/harness.ts'

const OWNER: WillOwner = { tenant: TENANT, inbox: 'c' as InboxId, user: null }
const DEDUP = { publisher: OWNER.inbox, number: 1 }

test('a will that is no longer authorized is reported and not published', async () => {
  const told: unknown[] = []
  const published: string[] = []
  const events = {
    report: (type: string) => told.push(type),
    drop: (reason: string, ...[, client, topic]: string[]) => told.push([reason, client, topic]),
  }
  const auth = { mayPublishWill: ({ user }: AwayClient, { topic }: { topic: string }) => topic === `${user}/state` }
  const router = new Router({
    scheduler: realScheduler(),
    auth,
    events,
    table: {},
    reservedTopics: new ReservedTopics(),
    prefixes: [],
    receivers: [],
  } as never)
  router.publish = async (_origin, _tenant, { topic }) => published.push(topic)
  const parts = { router, hlc: new HybridClock(), nodes: null } as never
  const wills = new Wills(parts, { events } as never, { now: () => START_MS } as never)

  await wills.publishWill({ ...OWNER, user: 'alice' }, message('alice/state', ''), DEDUP)
  await wills.publishWill({ ...OWNER, user: 'bob' }, message('alice/state', ''), DEDUP)
  await wills.publishWill(OWNER, message('judged/just/now', ''), DEDUP)
  expect(published).toEqual(['alice/state', 'judged/just/now'])
  expect(told).toEqual(['will.published', 'publish.denied', ['not-authorized', 'c', 'alice/state'], 'will.published'])
})

test('a retried will does not overwrite a message that its client has retained since', async () => {
  const ranges = new LocalRanges()
  const { client: retain } = ranges
  const router = {
    calls: new CallQueues(),
    authorize: () => true,
    publish: (_origin: unknown, _tenant: unknown, will: never) => retain.set(TENANT, will, NO_LIMITS),
  }
  const events = { report: () => {} }
  const parts = { router, hlc: new HybridClock(), nodes: null } as never
  const wills = new Wills(parts, { events } as never, { now: () => ranges.nowMs } as never)
  const publish = () => wills.publishWill(OWNER, message('c/state', 'offline'), DEDUP)
  const state = async () => Buffer.from((await retain.get(TENANT, 'c/state'))!.payload).toString()

  await retain.set(TENANT, message('c/state', 'online', { timestamp: START_MS * 1024 + 5 }), NO_LIMITS)
  ranges.nowMs += 1
  await publish()
  expect(await state()).toBe('offline')
  ranges.nowMs += 20_000
  await retain.set(TENANT, message('c/state', 'online', { timestamp: ranges.nowMs * 1024 }), NO_LIMITS)
  ranges.nowMs += 10_000
  await publish()
  expect(await state()).toBe('online')
})

test('drops are reported once with their reason, and a shared group by its name', () => {
  const told: unknown[] = []
  const events = { drop: (reason: string, ...[, client, , qos]: unknown[]) => told.push([reason, client, qos]) }
  const wills = new Wills({ nodes: null } as never, { events } as never, {} as never)
  const group = groupInbox({ tenant: TENANT, group: 'g', filter: 'a/+', ordered: false })
  wills.dropped(OWNER, 'offline', 1)
  wills.dropped(OWNER, 'full-newest', 1)
  wills.dropped({ tenant: TENANT, inbox: group }, 'full-oldest', 1)
  expect(told).toEqual([
    ['offline', 'c', 0],
    ['queue-full', '$share/g/a/+', 1],
  ])
})

test('a shutdown waits a bounded time for the route removals of ended sessions', async () => {
  const taken: (() => void)[] = []
  const routes = { removeEnded: () => new Promise<void>((resolve) => taken.push(resolve)) }
  let overdue = () => {}
  const clock = {
    after: (_ms: number, callback: () => void) => {
      overdue = callback
      return () => {}
    },
  }
  const events = { report: () => {} }
  const wills = new Wills({ routes, nodes: null } as never, { events } as never, clock as never)
  const end = () => wills.sessionEnded({ tenant: TENANT, inbox: 'c' as InboxId }, 1, [], [], 'expired')
  const settled = async () => {
    let isSettled = false
    void wills.settled(1_000).then(() => {
      isSettled = true
    })
    await new Promise(setImmediate)
    return () => isSettled
  }

  expect((await settled())()).toBe(true)
  end()
  const first = await settled()
  expect(first()).toBe(false)
  taken[0]!()
  await new Promise(setImmediate)
  expect(first()).toBe(true)
  expect((await settled())()).toBe(true)
  end()
  const second = await settled()
  overdue()
  await new Promise(setImmediate)
  expect(second()).toBe(true)
})

test('wills of offline clients are authorized against the current ACL', async () => {
  const path = join(temporaryFolder(), 'users.yml')
  const users = (rules: string) => `{ users: [], anonymous: allow, acl: { rules: [${rules}] } }`
  writeFileSync(path, users('{ allow: both, topics: "#" }'))
  const broker = await startBroker({ set: ['plugins.auth=file', `plugins.authFile.path=${path}`] })
  onTestFinished(() => broker.stop())
  const join5 = (clientId: string, options: IClientOptions = {}) =>
    connectAsync(`mqtt://127.0.0.1:${broker.port}`, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...options })
  const watcher = await join5('watcher')
  onTestFinished(() => watcher.endAsync(true))
  const seen: string[] = []
  watcher.on('message', (topic) => seen.push(topic))
  await watcher.subscribeAsync('+', { qos: 1 })

  // The first one is due before the second.
  for (const [clientId, willDelayInterval] of [
    ['denied', 5],
    ['allowed', 6],
  ] as const) {
    const will = { topic: clientId, payload: '', qos: 1, properties: { willDelayInterval } } as const
    const client = await join5(clientId, { will, properties: { sessionExpiryInterval: 60 } })
    client.stream.destroy()
  }
  const draft = `${path}.new`
  writeFileSync(draft, users('{ deny: publish, topics: denied }, { allow: both, topics: "#" }'))
  renameSync(draft, path)
  await until(() => expect(seen).toEqual(['allowed']))
})

test('the retry of a failed will keeps its user, and a will that a rule refuses is not retried', async () => {
  const errors = [new BrokerError('NO_QUORUM', 'no quorum'), new MessageRefused('refused')]
  const users: unknown[] = []
  const publish: Router['publish'] = async (_origin, _tenant, _message, context) => {
    users.push(context?.user)
    throw errors.shift()
  }
  const parts = {
    router: { calls: new CallQueues(), authorize: () => true, publish },
    hlc: new HybridClock(),
    nodes: null,
  } as never
  const wills = new Wills(parts, { events: { report() {} } } as never, { now: () => START_MS } as never)
  const attempt = (sender: string) => wills.publishWill({ ...OWNER, sender }, message('c/state', ''), DEDUP)
  await expect(attempt('alice')).rejects.toThrow('no quorum')
  await attempt('')
  expect(users).toEqual(['alice', 'alice'])
})

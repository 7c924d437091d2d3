/** Proposes the inbox commands that the simulated workloads never cause, to a release's own store. */
import assert from 'node:assert/strict'
import { connectorInbox } from '../../../src/domain/connector-inbox.ts'
import { BY_PUBLISHER } from '../../../src/domain/group-order.ts'
import type { InboxId } from '../../../src/domain/ids.ts'
import type { RestoreCommand } from '../../../src/inbox/backup/store/types.ts'
import type * as inbox from '../../../src/inbox/index.ts'
import type * as schema from '../../../src/inbox/store/schema.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import type * as harness from '../../modules/inbox/harness.ts'
import { importFrom } from './tap.ts'

/** The responses of a command that has changed nothing. */
const WITHOUT_EFFECT: unknown[] = ['none', 'conflict', 'fenced', 'held', 'skipped', 'outdated']
const OPTIONS = { qos: 2, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
const DELIVERY = { retain: false, standing: false, subscriptionIds: [] } as const
const JOBS = 12

/** Needs the checkout of 0.8.0 or a later release. Throws if a command has no effect. */
export async function administer(root: string): Promise<void> {
  const { World, LIMITS, TENANT, message, will } = await importFrom<typeof harness>(
    root,
    'test/modules/inbox/harness.ts',
  )
  const { encodeEntry, groupInbox, inboxStart } = await importFrom<typeof inbox>(root, 'src/inbox/index.ts')
  const { transientConnection, transientMember } = await importFrom<typeof schema>(root, 'src/inbox/store/schema.ts')
  const world = new World(undefined, []).start()
  const { clock } = world

  const keyOf = (name: string) => inboxStart(TENANT, name as InboxId)
  const run = async (command: Command): Promise<{ incarnation: number }> => {
    await world.advance(10)
    const response = await world.ranges.mutate(command.key, command)
    const { outcome, type, messages } = Object(response)
    const isIdle = WITHOUT_EFFECT.includes(outcome ?? type ?? response) || messages === 0
    assert(!isIdle, `${command.type} had no effect: ${JSON.stringify(response)}`)
    return response as { incarnation: number }
  }
  /** Every third message expires after 5 s. */
  const fill = async (key: Uint8Array, incarnation: number, qos: 1 | 2) => {
    const insert = (n: number) => {
      const fields = { qos, publisher: `p${n % 4}`, timestamp: clock.now() * 1_024 }
      const job = message(`job ${n}`, n % 3 === 2 ? { ...fields, expirySeconds: 5 } : fields)
      return run({ type: 'insert', key, incarnation, message: job, qos, dedup: null, ...DELIVERY })
    }
    await Promise.all(Array.from({ length: JOBS }, (_, n) => insert(n)))
  }
  const part = (key: Uint8Array, sequences: number[], fields: Partial<RestoreCommand> = {}): Command => {
    const entries = sequences.map((sequence) => ({
      sequence,
      packetId: sequence === 7 ? 9 : 0,
      member: '',
      value: encodeEntry(message(`restored ${sequence}`), { qos: 1, ...DELIVERY }),
    }))
    const whole = { backup: 'b1', replace: false, isFirst: true, isLast: true, session: null, subscriptions: [] }
    return { type: 'restore', key, ...whole, entries, ...fields }
  }
  const subscriptions = ['a/#', 'b'].map((filter) => ({ filter, options: OPTIONS, pending: false }))

  // Sessions with a backlog and a delayed will
  for (const name of ['removed', 'expired', 'purged', 'purged online', 'of the tenant']) {
    const key = keyOf(name)
    const owner = await world.owner(name, { will: will('gone', 600), presenceRetentionSeconds: 60 })
    const { incarnation } = owner
    await world.inbox.subscribe(owner, subscriptions)
    await fill(key, incarnation, 2)
    if (name !== 'purged online') await world.detach(owner, { sentUpTo: 2 })
    await run({ type: 'drop-expired', key })
    await world.advance(6_000)
    await run({ type: 'drop-expired', key })
    if (name === 'removed') await run({ type: 'remove', key, incarnation })
    if (name === 'expired') await run({ type: 'expire', key, incarnation, sinceMs: clock.now() })
    for (const sequence of name.startsWith('purged') ? [1, 4, null] : [])
      await run({ type: 'discard', key, incarnation, sequence })
  }

  // A session from a backup, and then from another one that replaces it
  for (const backup of ['b1', 'b2']) {
    const key = keyOf('restored')
    const client = { user: 'u', address: '::1', protocol: 5, limits: LIMITS, receivedPacketIds: [3] } as const
    const session = { ...client, expirySeconds: 3_600, disconnectedAtMs: clock.now() - 1_000 }
    const fields = { backup, replace: true, session }
    await run(part(key, [7, 8], { ...fields, isLast: false, subscriptions }))
    const { incarnation } = await run(part(key, [11], { ...fields, isFirst: false }))
    await run({ type: 'finish-restore', key, incarnation })
  }

  // A connector's queue whose subscriptions change
  const queue = keyOf(connectorInbox({ name: 'out', id: '0123456789abcdef' }, 0, 1))
  for (const version of [1, 2]) {
    const setup = { key: queue, version, limits: LIMITS, subscriptions: subscriptions.slice(version - 1) }
    const { incarnation } = await run({ type: 'configure', ...setup, routed: false })
    await run({ type: 'configure', ...setup, routed: true })
    await fill(queue, incarnation, 1)
  }
  await run(part(queue, [1, 2]))
  await run({ type: 'retire', key: queue })

  // Declared groups. Those without an extension follow the rules of 0.5.0.
  for (const [i, extension] of [{}, { extension: { requireAcks: false } }].entries()) {
    for (const ordered of [false, true]) {
      const group = { tenant: TENANT, group: `g${i}`, filter: 't', ordered }
      const key = keyOf(groupInbox(group))
      const declared = { version: 1, window: 32, ackTimeoutSeconds: 0, attemptsMax: 2 }
      const definition = { declared, limits: LIMITS, orderBy: ordered ? BY_PUBLISHER : null }
      const { incarnation } = await run({ type: 'declare', key, ...definition, ...extension })
      await world.inbox.joinGroup(group, await world.owner(`member ${i} ${ordered}`), OPTIONS, LIMITS)
      const open = async (id: string) => {
        const member = { key, member: transientMember(id), connection: transientConnection(id, id) }
        const holder = { incarnation: 0, attachment: 0, node: 'n1', nodeIncarnation: 1, credit: JOBS }
        const terms = ordered && { handover: { timeoutMs: 30_000, packetBytesMax: 0 } }
        await run({ type: 'member-open', ...member, ...holder, ...terms })
        return member
      }
      const first = await open('first')
      await fill(key, incarnation, 1)
      const failure = { earlier: 0, ageMs: 1, wasIsolated: false, hasStalled: false, isSingledOut: false }
      const deliveries = [1, 2, 3].map((sequence) => ({ sequence, ...failure }))
      await run({ type: 'member-fail', ...first, reason: 'rejected', deliveries })
      await run({ type: 'member-decline', ...first, sequence: 4 })
      await open('second')
      await run({ type: 'member-decline', ...first, sequence: 5, isTooLarge: true })
      for (const [n, action] of (['delete', 'return', 'append'] as const).entries())
        await run({ type: 'dead-letters', key, incarnation, action, from: n + 1, to: n + 1 })
      if (i > 0) await run({ type: 'begin-pause', key, extension: { ageMs: 0 } })
      await run({ type: 'member-timeout', ...first })
      if (i > 0) await run({ type: 'end-pause', key })
      await run(part(key, [20, 21], i > 0 ? { extension: { keepsPlaces: true } } : {}))
      await world.advance(6_000)
      await run({ type: 'drop-expired', key })
      for (const sequence of [7, null]) await run({ type: 'discard', key, incarnation, sequence })
      await fill(key, incarnation, 1)
      await run({ type: 'undeclare', key, version: 2, limits: LIMITS })
    }
  }

  const start = new Uint8Array()
  // Both at once, because a node without a lease is fenced.
  await Promise.all((['enter', 'exit'] as const).map((type) => run({ type, key: start, node: 'n2', incarnation: 1 })))
  // The split leaves the timers of its right half in the left one.
  await world.store.split('inbox', keyOf('of the tenant'))
  for (const key of [start, keyOf('of the tenant')]) await run({ type: 'prune-timers', key })
  for (const key of [Buffer.from(`${TENANT}\0`), keyOf('of the tenant')]) await run({ type: 'remove-tenant', key })
  await world.settle()
  await world.store.close()
}

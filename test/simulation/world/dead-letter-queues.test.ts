/** Dead-letter queues, which connectors, rules and delayed messages share, on a simulated cluster. */
import { expect, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { deadLetterInbox } from '../../../src/domain/dead-letter-inbox.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { DeadLetterAdmin } from '../../../src/features/dead-letters/admin.ts'
import type { DeadLetterClient, Redeliver } from '../../../src/inbox/index.ts'
import { ConsumerTrial } from './consumer-trial.ts'
import { checkDisk } from './disks.ts'
import { TENANT } from './scripted-client.ts'

const key = { tenant: TENANT as TenantId, inbox: deadLetterInbox({ kind: 'rule', name: 'split' }) }
const MESSAGE = { topic: 't', qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY } as const
const upTo = (length: number): number[] => Array.from({ length }, (_, i) => i)

async function setUp() {
  const trial = await ConsumerTrial.start()
  const { world } = trial.it
  const inbox = () => trial.it.up[0]!.node!.dataPlane.parts.inbox
  const admin = () => new DeadLetterAdmin(inbox().deadLetters, world.clock)
  const source = { key, label: 'rule "split"' }
  const add = (numbers: number[], more: Partial<Parameters<DeadLetterClient['add']>[2]> = {}) => {
    const letter = { reason: 'rule-failed', cause: 'It failed', detail: 'secret', context: 'c', ...more } as const
    const messages = numbers.map((n) => ({ ...MESSAGE, payload: Buffer.from(`${n}`), timestamp: n, publisher: 'p' }))
    return world.resolve(Promise.all(messages.map((message) => inbox().deadLetters.add(key, message, letter))))
  }
  const list = (payload = true) => world.resolve(admin().list(source, { after: 0, limit: 1_000 }, payload))
  return {
    world,
    inbox,
    add,
    list,
    stored: async () => (await list()).deadLetters.map(({ message }) => Number(message.payload)),
    retry: (sequence: number | null, redeliver: Redeliver) =>
      world.resolve(admin().retry({ ...source, redeliver }, sequence)),
    remove: (sequence: number | null) => world.resolve(admin().delete(source, sequence)),
    problems: async () => (await world.resolve(inbox().queues.problems(null))).queues.map(({ queue }) => queue),
    damage: async () => {
      await trial.wait(1_000)
      return trial.it.up.flatMap((machine) => checkDisk(machine) ?? [])
    },
  }
}

test('dead letters are listed, reported as a problem, retried in order and deleted', async () => {
  const { add, list, stored, retry, remove, problems, damage } = await setUp()
  expect(await list()).toEqual({ deadLetters: [], total: 0, next: null, purgeMark: '' })
  await add(upTo(600))
  expect((await list()).deadLetters[0]).toMatchObject({
    sequence: 1,
    reason: 'rule-failed',
    error: 'It failed: secret',
  })
  expect(JSON.stringify(await list(false))).not.toContain('secret')
  expect(await problems()).toMatchObject([{ kind: 'dead-letters', name: '$rule/split', deadLetters: 600 }])
  expect(await damage()).toEqual([])

  const seen: number[] = []
  const redeliver: Redeliver = async ({ message, failure }) => {
    if (message.timestamp % 300 === 7) throw new BrokerError('INVALID_ARGUMENT', 'Still bad')
    expect(failure.extension?.context).toBe('c')
    seen.push(message.timestamp)
  }
  expect(await retry(2, redeliver)).toEqual({ retried: 1, warnings: [] })
  await expect(retry(2, redeliver)).rejects.toThrow('Rule "split" has no dead letter 2')
  await expect(retry(0, redeliver)).rejects.toThrow('has no dead letter 0')
  expect(await retry(null, redeliver)).toEqual({ retried: 597, warnings: [expect.stringContaining('Still bad')] })
  expect(seen).toEqual([1, ...upTo(600).filter((n) => n !== 1 && n % 300 !== 7)])
  expect(await stored()).toEqual([7, 307])
  await expect(retry(null, () => Promise.reject(new Error('Down')))).rejects.toThrow('were kept: Down')

  expect(await remove(8)).toEqual({ deleted: 1 })
  expect(await remove(null)).toEqual({ deleted: 1 })
  expect(await problems()).toEqual([])
  await add([1])
  expect((await list()).deadLetters).toMatchObject([{ sequence: 601 }])
  expect(await damage()).toEqual([])
})

test('a queue takes an id once, and can be removed', async () => {
  const { world, inbox, add, stored, problems, damage } = await setUp()
  await add([1, 2], { id: 'a' })
  expect(await stored()).toEqual([1])
  expect(await damage()).toEqual([])
  await world.resolve(inbox().deadLetters.remove(key))
  expect([await stored(), await problems(), await damage()]).toEqual([[], [], []])
})

import { expect, test } from 'vitest'
import { problemOfError } from '../../../src/api/problems.ts'
import { BrokerError, UnfinishedError } from '../../../src/base/errors.ts'
import { NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { withRetries } from '../../../src/features/backup/cli/batch-sender.ts'
import { InboxRestorer, type RestorePart } from '../../../src/inbox/backup/restore.ts'
import type { RestoredEntry } from '../../../src/inbox/backup/store/types.ts'
import { PAGES_PER_STEP } from '../../../src/inbox/backup/stored-messages.ts'
import type { InboxKey } from '../../../src/inbox/contract.ts'
import { encodeEntry, isReleased } from '../../../src/inbox/queue/store/queue-entry-codec.ts'
import type { InboxRanges } from '../../../src/inbox/ranges.ts'

test("a retry of a session's last part joins the attempt in flight, and starts again after a failure", async () => {
  const commands: string[] = []
  const mutate = async (_key: Uint8Array, { type }: { type: string }) => {
    commands.push(type)
    return { outcome: 'restored', incarnation: 1, unrouted: [{ filter: 'a' }] }
  }
  const restorer = new InboxRestorer({ mutate } as unknown as InboxRanges)
  const key = { tenant: 'acme', inbox: 'sensor' } as InboxKey
  const part = { backup: 'b1', replace: false, isFirst: false, isLast: true } as RestorePart
  const twice = (addRoutes: () => Promise<void>) =>
    Promise.allSettled([restorer.restore(key, part, addRoutes), restorer.restore(key, part, addRoutes)])

  const failed = await twice(() => Promise.reject(new Error('no quorum')))
  expect(failed.map(({ status }) => status)).toEqual(['rejected', 'rejected'])
  expect(commands).toEqual(['restore'])

  expect(await twice(async () => {})).toMatchObject([{ value: 'restored' }, { value: 'restored' }])
  expect(commands).toEqual(['restore', 'restore', 'finish-restore'])
})

const GROUP = { tenant: 'acme', inbox: '\u0001sg/jobs' } as InboxKey

/** Returns the entry of the job that was published at this time. */
function job(timestamp: number, sequence = timestamp): RestoredEntry {
  const content = { topic: 'jobs', payload: Buffer.from(`job ${timestamp}`), publisher: 'p', properties: NO_BYTES }
  const message = { ...content, qos: 1, retain: false, expirySeconds: NO_EXPIRY, timestamp } as const
  const value = encodeEntry(message, { qos: 1, retain: false, standing: false, subscriptionIds: [] })
  return { sequence, packetId: 0, member: '', value }
}

/** A queue with the jobs of these times, numbered from 1, which is read in pages of ten. */
function queueOf(timestamps: number[], firstSequence = 0) {
  const seen = { reads: 0, restored: [] as number[] }
  const query = async (_key: Uint8Array, { type, from, to }: { type: string; from: number; to: number }) => {
    if (type === 'report') return { queues: [{ incarnation: 1, firstSequence, appended: timestamps.length }] }
    seen.reads++
    const values = timestamps.slice(from - 1, Math.min(to, from + 9)).map((timestamp) => job(timestamp).value)
    return { sequences: values.map((_, at) => from + at), values, examined: from + values.length - 1 }
  }
  const mutate = async (_key: Uint8Array, { entries }: RestorePart) => {
    seen.restored.push(...entries.flatMap(({ sequence, value }) => (isReleased(value) ? [] : sequence)))
    return { outcome: 'restored', unrouted: [] }
  }
  const restorer = new InboxRestorer({ query, mutate } as unknown as InboxRanges)
  const merge = (entries: RestoredEntry[], isFirst: boolean, isLast = false) =>
    restorer.merge(GROUP, { backup: 'b1', isFirst, isLast, entries } as unknown as RestorePart)
  return { seen, merge }
}

const range = (first: number, count: number) => Array.from({ length: count }, (_, at) => first + at)

test('a long queue is indexed by several requests, and each continues the one before', async () => {
  const pages = 2 * PAGES_PER_STEP + 1
  const { seen, merge } = queueOf(range(2, 10 * pages))
  const request = () => merge([job(1), job(2), job(10 * pages)], true, true)
  for (const steps of [1, 2]) {
    await expect(request()).rejects.toThrow(UnfinishedError)
    expect(seen).toEqual({ reads: steps * PAGES_PER_STEP, restored: [] })
  }
  expect(await request()).toEqual({ outcome: 'restored', present: 2 })
  expect(seen).toEqual({ reads: pages + 2, restored: [1] })
})

test('a part reads only the pages that cover its times, even if each page mixes old and new jobs', async () => {
  const { seen, merge } = queueOf(range(1, 500).flatMap((old) => [old, 10_000 + old]))
  for (let first = 1; first <= 600; first += 50) {
    const entries = range(first, 50).map((timestamp) => job(timestamp))
    await merge(entries, first === 1)
  }
  expect(seen).toEqual({ reads: 200, restored: range(501, 100) })
})

test('the delivered part of a queue is not read', async () => {
  const { seen, merge } = queueOf(range(1, 1_000), 991)
  expect(await merge([job(990), job(991)], true, true)).toMatchObject({ present: 1 })
  expect(seen).toEqual({ reads: 2, restored: [990] })
})

test('a stored message matches one copy in the backup, and a repeated part gets the same result', async () => {
  const { seen, merge } = queueOf([5, 7, 7])
  expect(await merge([job(5, 1), job(5, 2)], true)).toMatchObject({ present: 1 })
  const second = [job(5, 3), job(7, 4)]
  expect(await Promise.all([merge(second, false), merge(second, false)])).toMatchObject([
    { present: 1 },
    { present: 1 },
  ])
  expect(await merge([job(7, 5), job(7, 6)], false, true)).toMatchObject({ present: 1 })
  expect(seen.restored).toEqual([2, 3, 3, 6])
})

test('the command repeats an unfinished request beyond its timeout, but no other', async () => {
  const attempts = (error: BrokerError) => {
    let left = 3
    return withRetries({ retryMsMax: 0, onRetry: () => {}, wasReached: () => true }, async () => {
      if (left-- > 0) throw new Error(error.message, { cause: problemOfError(error) })
      return 'done'
    })
  }
  expect(await attempts(new UnfinishedError('comparing'))).toBe('done')
  await expect(attempts(new BrokerError('UNAVAILABLE', 'down'))).rejects.toThrow('No progress')
})

import { expect, test } from 'vitest'
import { InboxRestorer, type RestorePart } from '../../../src/inbox/backup/restore.ts'
import type { InboxKey } from '../../../src/inbox/contract.ts'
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

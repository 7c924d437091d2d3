import { expect, test } from 'vitest'
import type { InboxId, TenantId } from '../../../../src/domain/ids.ts'
import type { Inbox, InboxHead, InboxKey } from '../../../../src/inbox/index.ts'
import { DeferredCleanStarts } from '../../../../src/mqtt/lifecycle/deferred-clean-start.ts'
import { START_MS, TestClock } from '../../inbox/harness.ts'

const key: InboxKey = { tenant: 't' as TenantId, inbox: 'c' as InboxId }

function setup() {
  const clock = new TestClock()
  const it = { removed: [] as number[], head: null as Partial<InboxHead> | null, fails: false, asked: 0 }
  const inbox = {
    head: async () => {
      it.asked++
      if (it.fails) throw new Error('no quorum')
      return it.head
    },
    will: async () => null,
    expire: async (_key: InboxKey, incarnation: number) => it.removed.push(incarnation) > 0,
  }
  const pass = async () => {
    clock.advance(5_000)
    for (let i = 0; i < 10; i++) await Promise.resolve()
  }
  return { it, pass, leftovers: new DeferredCleanStarts(inbox as unknown as Inbox, clock) }
}

test('the old session of a Clean Start client is deleted once its range is available', async () => {
  const { it, pass, leftovers } = setup()
  it.head = { incarnation: 7, connection: null, detachedAtMs: START_MS - 1 }
  it.fails = true
  leftovers.add(key, () => false)
  await pass()
  expect(it.removed).toEqual([])
  it.fails = false
  await pass()
  expect(it.removed).toEqual([7])
  const { asked } = it
  await pass()
  expect(it.asked).toBe(asked)
})

test.each([
  ['that is attached', { incarnation: 7, connection: 'x', detachedAtMs: null }],
  ['that the client has come back to since', { incarnation: 7, connection: null, detachedAtMs: START_MS + 1 }],
  ['that is bound to another user', { incarnation: 7, connection: null, detachedAtMs: START_MS - 1, user: 'owner' }],
  ['that does not exist', null],
])('a session %s is not deleted', async (_what, head) => {
  const { it, pass, leftovers } = setup()
  it.head = head
  leftovers.add(key, ({ user }) => user === 'owner')
  await pass()
  expect([it.asked, it.removed]).toEqual([1, []])
})

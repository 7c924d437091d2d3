import { setImmediate as settle } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { type AdminParts, RuleAdmin } from '../../../../src/features/rules/admin.ts'
import { CompileTime } from '../../../../src/features/rules/compile-time.ts'
import { rulesOf } from '../../rules/core.ts'

test("a tenant's requests compile for a tenth of the time, also if they fail, and do not delay another tenant", async () => {
  let nowMs = 0
  const timers: { atMs: number; fire: () => void }[] = []
  const time = new CompileTime({
    now: () => nowMs,
    monotonic: () => nowMs,
    after: (ms, fire) => {
      timers.push({ atMs: nowMs + ms, fire })
      return () => {}
    },
  })
  const began: string[] = []
  const compile = (tenant: string, ms: number) => {
    const work = () => {
      began.push(`${tenant} ${nowMs}`)
      nowMs += ms
      throw new Error('a mistake')
    }
    return time.run(tenant, work).catch((error: Error) => error.message)
  }
  const results = Promise.all([compile('a', 200), compile('a', 200), compile('a', 200), compile('b', 0)])
  for (await settle(); timers.length > 0; await settle()) {
    const { atMs, fire } = timers.shift()!
    nowMs = atMs
    fire()
  }
  expect(began).toEqual(['a 0', 'b 200', 'a 2000', 'a 4000'])
  expect(await results).toEqual(Array(4).fill('a mistake'))
})

test('a test of the stored rules waits until the previous one is paid for', async () => {
  let nowMs = 0
  const timers: [ms: number, fire: () => void][] = []
  const admin = new RuleAdmin({
    clock: {
      now: () => nowMs,
      monotonic: () => nowMs,
      after: (ms: number, fire: () => void) => timers.push([ms, fire]),
    },
    catalog: { of: () => ({ set: rulesOf({ publish: { topic: 'b' } }) }) },
    hostOf: () => ({ topicProblem: () => null }),
    check: () => {
      nowMs += 40
      return null
    },
  } as unknown as AdminParts)
  // The payload is in the request once and in the response three times, which counts as 4 ms.
  const sample = { topic: 'a', payload: 'x'.repeat(100_000) }
  const results = Promise.all([1, 2].map(() => admin.test('a' as TenantId, sample, undefined, async () => {})))
  await settle()
  expect([nowMs, timers.map(([ms]) => ms)]).toEqual([40, [396]])
  timers[0]![1]()
  expect(await results).toMatchObject([{ outcome: 'passed' }, { outcome: 'passed' }])
})

import { setImmediate as settle } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { CompileTime } from '../../../src/rules/service/compile-time.ts'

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

import { afterEach, expect, test, vi } from 'vitest'
import { until, WAIT_MS_MAX } from './wait.ts'

afterEach(() => void vi.useRealTimers())

/** Returns a function that returns the values in turn, and throws those that are errors. */
function yielding(...values: unknown[]): () => unknown {
  return () => {
    const value = values.shift()
    if (value instanceof Error) throw value
    return value
  }
}

/** Returns the error with which a wait ends after its first check. */
async function timeoutOf(wait: () => Promise<unknown>): Promise<Error> {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  const failure = wait().catch((error) => error)
  await vi.advanceTimersByTimeAsync(WAIT_MS_MAX)
  return (await failure) as Error
}

test('a condition is checked until it is truthy, and its value is returned', async () => {
  expect(await until('found', yielding(false, undefined, null, 0, Promise.resolve(false), 'it'))).toBe('it')
})

test('an error of a condition ends the wait', async () => {
  await expect(until('found', yielding(false, new Error('status 500'), true))).rejects.toThrow('status 500')
})

test('assertions are repeated while they throw or return false, null or 0', async () => {
  expect(await until(yielding(new Error('not yet'), false, null, 0, 'it'))).toBe('it')
  expect(await until(yielding(new Error('not yet'), undefined, 'too late'))).toBeUndefined()
})

test('a timeout says what was awaited, what was last seen, and where', async () => {
  const named = await timeoutOf(() => until('n1 is ready', () => null))
  expect(named.message).toBe('Timed out waiting until n1 is ready\nLast seen: null')
  expect(named.stack).toMatch(/n1 is ready.*wait\.test\.ts/s)

  const asserted = await timeoutOf(() => until(() => expect(1 + 1).toBe(3)))
  expect(asserted.message).toMatch(/toBe\(3\)\nLast seen: AssertionError: expected 2 to be 3/)
  expect(asserted.cause).toMatchObject({ actual: 2, expected: 3 })
})

test('a check that never returns times out too', async () => {
  const what = () => '3 voters, now 2'
  const error = await timeoutOf(() => until(what, () => new Promise(() => {})))
  expect(error.message).toBe('Timed out waiting until 3 voters, now 2\nLast seen: the first check has not returned')
})

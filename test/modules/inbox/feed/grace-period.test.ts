import { expect, test } from 'vitest'
import { Isolation } from '../../../../src/inbox/feed/core/isolation.ts'
import { Attempts } from '../../../../src/inbox/feed/core/member-attempts.ts'

const TIMEOUT_MS = 10_000
const SUSPECT = 1

/** A worker of an ordered group that holds three jobs. The first is a suspect, whose grace period began at 20 s. */
function workerInGracePeriod() {
  const inFlight = new Map<number, number>()
  const attempts = new Attempts(new Isolation(), { inFlight } as never, 0)
  attempts.timeoutMs = TIMEOUT_MS
  const send = (sequence: number, nowMs: number, failure?: object) => {
    const stamp = attempts.send({ sequence, qos: 1, dup: false, failure } as never, nowMs)
    if (stamp !== null) inFlight.set(sequence, stamp)
  }
  const acknowledge = (sequence: number, nowMs: number) => {
    const stamp = inFlight.get(sequence)
    inFlight.delete(sequence)
    attempts.acknowledged(sequence, stamp, false, nowMs)
  }
  const actionAt = (nowMs: number) => attempts.takeOverdue(true, 100, nowMs)?.action
  send(SUSPECT, 0, { deliveries: 1, stalls: 1, attempts: 0 })
  send(2, 0)
  expect(actionAt(10_000)).toBeUndefined()
  for (const sequence of [2, 3]) send(sequence, 10_000)
  expect([actionAt(20_000), inFlight.size]).toEqual(['keep', 3])
  return { attempts, acknowledge, actionAt }
}

test('a silent worker has the whole grace period to finish a dead letter', () => {
  const { attempts, actionAt } = workerInGracePeriod()
  attempts.abandon(SUSPECT)
  expect([actionAt(99_999), actionAt(100_000)]).toEqual([undefined, 'disconnect'])
})

test('a skipped job does not wait for the grace period of a dead letter', () => {
  const { attempts, acknowledge, actionAt } = workerInGracePeriod()
  attempts.abandon(SUSPECT)
  acknowledge(3, 25_000)
  expect([actionAt(34_999), actionAt(35_000)]).toEqual([undefined, 'disconnect'])
})

test('a skipped job does not end the grace period of a suspect that has attempts left', () => {
  const { acknowledge, actionAt } = workerInGracePeriod()
  acknowledge(3, 25_000)
  expect(actionAt(35_000)).toBe('keep')
})

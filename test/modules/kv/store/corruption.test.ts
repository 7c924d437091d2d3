import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { type Logger, silentLogger } from '../../../../src/base/logging.ts'
import { readFailed } from '../../../../src/kv/engine/disk/errors.ts'
import { LoadStats } from '../../../../src/kv/store/replica/load-stats.ts'
import { Queries } from '../../../../src/kv/store/replica/queries.ts'

const RETRYABLE = new BrokerError('REPLICA_GONE', 'halted')

function replica(singleVoter: boolean) {
  const reported: string[] = []
  const halted: string[] = []
  const log = { ...silentLogger, error: (_fields: object, text: string) => void reported.push(text) } as Logger
  const range = {
    latest: { id: 'r' },
    haltUnreadable: ({ message }: Error) => void halted.push(message),
    check: () => RETRYABLE,
    checkQuery: () => null,
    query: (cause: unknown) => {
      throw cause
    },
  }
  const queries = new Queries(
    range as never,
    { singleVoter } as never,
    { closedMs: (nowMs) => nowMs },
    new LoadStats(),
    log,
  )
  const fail = (cause: unknown) => {
    let failure: BrokerError | null = null
    queries.execute({ query: cause } as never, 0, (error) => (failure = error))
    return failure
  }
  return { reported, halted, fail }
}

test('a replica with corrupt data is halted, unless it is the only voter', () => {
  const damaged = readFailed(new Error('Corruption: block checksum mismatch'))
  for (const sole of [true, false]) {
    const { reported, halted, fail } = replica(sole)
    for (let i = 0; i < 3; i++) expect(fail(damaged)).toBe(sole ? damaged : RETRYABLE)
    expect(reported).toEqual([expect.stringMatching(/^Cannot read stored data of range "r": .*Corruption/)])
    expect(new Set(halted).size).toBe(sole ? 0 : 1)
  }
})

test('any other query error affects only its caller', () => {
  const { reported, halted, fail } = replica(false)
  const refused = new BrokerError('STORAGE_FAILED', 'Cannot read a record')
  expect(fail(refused)).toBe(refused)
  expect(fail(new Error('no such key'))).toMatchObject({ code: 'INVALID_ARGUMENT' })
  expect([reported, halted]).toEqual([[], []])
})

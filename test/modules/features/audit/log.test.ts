import { expect, test, vi } from 'vitest'
import { readAudit } from '../../../../src/features/audit/reader.ts'
import { AUDIT_LIMITS, AuditWriter } from '../../../../src/features/audit/writer.ts'
import type { AuditedCall } from '../../../../src/rpc/access/audit.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { until } from '../../../support/wait.ts'
import { ManualClock, recordingLogger, tenant } from '../../plugin/helpers.ts'

const ROOT = { name: 'root', role: 'admin', tenant: null } as const
const ACME = { name: 'ci', role: 'admin', tenant: tenant('acme') } as const
const REFUSED = { outcome: 'refused', error: 'NOT_AUTHORIZED' } as const

function setUp() {
  const records = new MemoryRecords()
  const clock = new ManualClock()
  const log = recordingLogger()
  const writer = new AuditWriter({ records, node: 'n1', clock, log })
  const record = (operation: string, fields: Partial<AuditedCall> = {}) => {
    const call = { caller: ROOT, address: '::1', tenant: null, target: {}, error: null }
    writer.record({ ...call, protocol: 'http', outcome: 'ok', operation, ...fields })
  }
  const operations = async (name: string | null = null, limit = 1_000) => {
    await writer.flushed(1_000)
    const found: string[] = []
    let after: string | undefined
    do {
      const page = readAudit(records, { tenant: name, after, limit })
      found.push(...page.entries.map(({ operation }) => operation))
      after = page.next ?? undefined
    } while (after !== undefined)
    return found
  }
  return { records, clock, log, writer, record, operations }
}

test('the cluster sees every entry in order, and a tenant only its own', async () => {
  const { records, clock, record, operations } = setUp()
  const calls: Partial<AuditedCall>[] = [
    {},
    { tenant: 'acme' },
    { caller: ACME, tenant: 'acme' },
    { caller: ACME, tenant: 'other', ...REFUSED },
    { caller: null, tenant: 'acme', ...REFUSED },
    { tenant: '*', outcome: 'failed', error: 'INVALID_ARGUMENT' },
  ]
  for (const [i, call] of calls.entries()) {
    clock.advance(1)
    record(String(i), call)
  }
  for (const limit of [1, 2, 100]) expect(await operations(null, limit)).toEqual(['5', '4', '3', '2', '1', '0'])
  expect(await operations('acme', 2)).toEqual(['3', '2', '1'])
  expect(await operations('other')).toEqual([])
  expect(() => readAudit(records, { tenant: null, after: 'x', limit: 1 })).toThrow('Invalid cursor')
})

test('entries wait for a quorum, and refused calls cannot displace those of operators', async () => {
  const { records, clock, log, writer, record, operations } = setUp()
  const append = vi.spyOn(records, 'append').mockRejectedValue(new Error('no quorum'))
  for (let i = 0; i <= AUDIT_LIMITS.pendingMax; i++) record('flood', REFUSED)
  record('change')
  await writer.flushed(1_000)
  expect(log.lines.map(({ fields }) => Object.keys(fields))).toEqual([['entry'], ['error']])
  append.mockRestore()
  clock.advance(1_000)
  await until('the pending entries are stored', () => records.count('audit') === AUDIT_LIMITS.pendingMax + 1)
  expect(await operations()).toContain('change')
  await writer.stop(1_000)
  expect(clock.pending).toBe(0)
})

test("one tenant's pending entries leave room for those of another tenant", async () => {
  const { records, clock, writer, record, operations } = setUp()
  const append = vi.spyOn(records, 'append').mockRejectedValue(new Error('no quorum'))
  for (let i = 0; i < AUDIT_LIMITS.pendingMax; i++) record('flood', { caller: ACME, tenant: 'acme' })
  record('change', { caller: { ...ACME, tenant: 'other' as typeof ACME.tenant }, tenant: 'other' })
  await writer.flushed(1_000)
  append.mockRestore()
  clock.advance(1_000)
  expect(await operations('other')).toEqual(['change'])
  expect(await operations()).toContain('change')
})

test('failed authentications are rate limited, and later pages of a download are recorded once a minute', async () => {
  const { clock, record, operations } = setUp()
  for (let i = 0; i < 100; i++) record('guess', { caller: null, ...REFUSED })
  for (const isContinuation of [true, true, false, true]) record('page', { isContinuation })
  clock.advance(60_000)
  record('page', { isContinuation: true })
  const found = await operations()
  expect(['guess', 'page'].map((name) => found.filter((each) => each === name).length)).toEqual([10, 3])
})

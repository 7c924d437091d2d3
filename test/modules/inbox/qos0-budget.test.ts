import { afterEach, expect, test } from 'vitest'
import { setCapacityShares } from '../../../src/base/collections/capacity.ts'
import { AMPLE_PLAN, planMemory } from '../../../src/config/memory-plan.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import type { Insert } from '../../../src/inbox/contract.ts'
import { Qos0Budget } from '../../../src/inbox/queue/qos0-budget.ts'
import { message } from './harness.ts'

const MIB = 1024 * 1024

afterEach(() => setCapacityShares(AMPLE_PLAN.shares))

test.each([
  { sessions: 200, payloadBytes: 4, copies: 268_000 },
  { sessions: 2, payloadBytes: 4, copies: 268_000 },
  { sessions: 1, payloadBytes: 1_000, copies: 54_000 },
  { sessions: 1, payloadBytes: MIB, copies: 64 },
])(
  'a node with 512 MiB lets $copies copies of $payloadBytes bytes wait, at $sessions per message',
  ({ sessions, payloadBytes, copies }) => {
    setCapacityShares(planMemory({ memoryBytes: 512 * MIB, cores: 2 }).shares)
    const budget = new Qos0Budget()
    const insert: Insert = {
      message: message('', { qos: 0, payload: Buffer.alloc(payloadBytes) }),
      targets: new Array(sessions),
      dedup: null,
    }
    const bytes = budget.weightOf(insert)
    let taken = 0
    while (budget.take('busy' as TenantId, bytes)) taken++
    expect(taken).toBeGreaterThanOrEqual(copies)
    expect(budget.take('other' as TenantId, bytes)).toBe(true)
  },
)

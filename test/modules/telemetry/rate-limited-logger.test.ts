import { expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { rateLimitedLogger } from '../../../src/telemetry/rate-limited-logger.ts'
import { ManualClock } from '../plugin/helpers.ts'

test('repeated warnings are rate limited, and the suppressed ones are counted', () => {
  const lines: [object, string][] = []
  let nowMs = 0
  const warn = (fields: object, message: string) => void lines.push([fields, message])
  const log = rateLimitedLogger({ ...silentLogger, warn }, { monotonic: () => nowMs })
  for (let client = 0; client < 1_000; client++) log.warn({ client }, 'Could not attach a session')
  log.warn({}, 'Something else')
  expect(lines).toHaveLength(11)
  nowMs = 10_000
  log.warn({ client: 'x' }, 'Could not attach a session')
  log.warn({ client: 'y' }, 'Could not attach a session')
  expect(lines.slice(11).map(([fields]) => fields)).toEqual([{ client: 'x', leftOut: 990 }, { client: 'y' }])
})

test('a noisy reason hides no other, and its count is logged when the storm is over', () => {
  const lines: object[] = []
  const clock = new ManualClock()
  const log = rateLimitedLogger({ ...silentLogger, warn: (fields) => void lines.push(fields) }, clock)
  for (let i = 0; i < 50; i++) log.warn({ reason: 'noisy' }, 'Handshake failed')
  log.warn({ reason: 'rare' }, 'Handshake failed')
  clock.advance(10_000)
  expect(lines.slice(10)).toEqual([{ reason: 'rare' }, { reason: 'noisy', warning: 'Handshake failed', leftOut: 40 }])
})

test('warnings for thousands of tenants are bounded', () => {
  let lines = 0
  const log = rateLimitedLogger({ ...silentLogger, warn: () => void lines++ }, new ManualClock())
  for (let i = 0; i < 5_000; i++) log.warn({ tenant: `t${i}` }, 'Could not attach a session')
  expect(lines).toBe(110)
})

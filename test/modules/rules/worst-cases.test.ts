import { describe, expect, test } from 'vitest'
import { RULE_LIMITS } from '../../../src/rules/contract.ts'
import { CONTEXT, messageOf, rulesOf } from './core.ts'
import { WORST_CASES } from './worst-cases.ts'

// Each case is built outside of its test, so `--reporter=verbose` shows the time of the evaluation alone.
describe.each(Object.entries(WORST_CASES))('%s', (_name, build) => {
  const [definitions, message] = build()
  const rules = rulesOf(...definitions)
  test('pays for its work, and stops at the limit', () => {
    const { work } = rules.evaluate(message, CONTEXT)
    expect(work).toBeGreaterThan(RULE_LIMITS.workPerMessage / 4)
    expect(work).toBeLessThan(RULE_LIMITS.workPerMessage * 1.5)
  })
})

test('an ordinary payload of the largest size is within the budget', () => {
  const reading = '{"id":"sensor-123","temp":21.5}'
  const payload = `[${Array(Math.floor(RULE_LIMITS.payloadBytes / (reading.length + 1)) - 1).fill(reading)}]`
  const result = rulesOf({ require: 'payload[8000].temp > 0' }).evaluate(messageOf('t', payload), CONTEXT)
  expect(result.verdict).toBe('pass')
})

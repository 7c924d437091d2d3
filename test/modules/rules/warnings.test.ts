import { expect, test } from 'vitest'
import { CONTEXT, messageOf, rulesOf, textOf } from './core.ts'

const INPUT = messageOf('a/b', '{"t":"100.5","s":"1","n":1,"n-1":7,"on":"ON","id":9007199254740993,"l":[{"k":"1"}]}')

const only = (text: string | null) => (text === null ? [] : [{ message: expect.stringContaining(text) }])

test.each([
  ["payload.t > '37'", 'false', 'compared as text'],
  ['payload.s == 1', 'false', 'text never equals a number'],
  ["payload.n != '1'", 'true', 'text never equals a number'],
  ["payload.s in [1, 'n/a']", 'false', 'text never equals a number'],
  ["payload.l == [{'k': 1}]", 'false', 'text never equals a number'],
  ["has(payload.l.find('k', 1))", 'false', 'text never equals a number'],
  ['payload.n == true', 'false', 'a number never equals true'],
  ['payload.on == true', 'false', 'text never equals true'],
  ["payload.s == b'1'", 'false', 'never equals bytes'],
  ['payload.s + payload.t', '1100.5', 'are joined'],
  ['payload.id + 0.5', '9007199254740992', 'last digits'],
  ['double(payload.id)', '9007199254740992', 'last digits'],
  ["{'a': 1, 'a': 2}", '{"a":2}', 'twice'],
  ['payload.n-1', '0', "['n-1']"],
  ['payload.n - 1', '0', null],
  ['double(payload.t) > 37', 'true', null],
  ["payload.n == 'unknown' || payload.s == null || payload.s in [2, '2']", 'false', null],
  ["'2026-01-02' > '2026-01-01'", 'true', null],
  ['string(payload.s) + payload.t', '1100.5', null],
])('%s gives %s, with the warning %j', (payload, value, warning) => {
  const rules = rulesOf({ set: { payload } }, { set: { retain: false } })
  expect(rules.trace(INPUT, CONTEXT).steps).toMatchObject([{ warnings: only(warning) }, { warnings: [] }])
  expect(textOf(rules.evaluate(INPUT, CONTEXT).message)).toBe(value)
  expect(rules.counters).toMatchObject([{ warnings: only(warning).length, errors: 0 }, { warnings: 0 }])
})

test.each([
  [{ publish: { topic: '$SYS/{clientId}' } }, 'reserved'],
  [{ set: { topic: '$SYS/{topic[1:]}' } }, 'reserved'],
  [{ require: 'retain', otherwise: { topic: '$SYS/{topic}' } }, 'reserved'],
  [{ publish: { topic: '$share/g/{topic}' } }, 'for subscribing'],
  [{ filter: '$SYS/#', drop: true }, 'meet no rule'],
  [{ set: { payload: '9 / 5 * payload.c' } }, '9 / 5 is 1'],
  [{ set: { payload: '0012345678' } }, 'leading zeros'],
  [{ set: { payload: '2026-12-31' } }, 'a calculation'],
  [{ set: { payload: 'payload.s // 60' } }, 'a comment'],
  [{ require: "type(payload) in ['int', 'string']" }, 'unknown type'],
  [{ require: "text.test('\\bon')" }, 'backspace'],
  [{ filter: '$aws/#', publish: { topic: '$aws/{topic[1]}' } }, null],
  [{ set: { payload: "[payload.c * 9 / 5, 1.05, 1e-05, 0x01, '007 // 2'] // 2 readings at 08:00" } }, null],
])('%j is accepted with the warning %j', (rule, warning) => {
  expect(rulesOf(rule).warnings).toMatchObject([only(warning)])
})

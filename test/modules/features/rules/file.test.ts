import { expect, test } from 'vitest'
import { parseYaml } from '../../../../src/base/io/yaml-document.ts'
import { escapeLines } from '../../../../src/base/text/escape.ts'
import { formatCaret } from '../../../../src/features/rules/cli/caret.ts'
import { formatYaml } from '../../../../src/features/rules/cli/export.ts'
import { RuleFile } from '../../../../src/features/rules/cli/file.ts'
import { planApply } from '../../../../src/features/rules/cli/plan.ts'
import { parseRules } from '../../../../src/rules/compile.ts'

const RULE = { name: 'a', filter: 'x/#', enabled: true, drop: true } as const

function read(text: string, tenant: string | null = null): RuleFile {
  return new RuleFile(text, 'f.yml', { tenant: tenant ?? 'default', hasTenant: tenant !== null })
}

test.each([
  'rules:\n  - { name: a, filter: x/#, drop: true }',
  '- name: a\r\n  filter: x/#\r\n  drop: yes\r\n',
  'name: a\nfilter: x/#\ndrop: true',
  'log: { level: debug }\nrules: [{ name: a, filter: x/#, drop: true }]',
  JSON.stringify([RULE]),
  JSON.stringify({ rules: [RULE] }, null, '\t'),
])('reads %j', (text) => {
  expect(read(text).rules).toEqual([RULE])
})

test('a number keeps its digits', () => {
  const { rules } = read('- { name: 007, filter: 1.10, set: { expirySeconds: 60, userProperties: { v: 2.0 } } }')
  expect(rules).toMatchObject([
    { name: '007', filter: '1.10', set: { expirySeconds: 60, userProperties: { v: '2.0' } } },
  ])
})

test.each(['', '# nothing', 'rules:', 'rule:\n- name: a', 'hello'])(
  '%j is not an empty list, which would prune all',
  (text) => {
    expect(() => read(text)).toThrow(/^f\.yml:1:1: expected a list of rules/)
  },
)

test.each([
  ['plain', 'when: qos > 0 && oops'],
  ['double quotes', 'when: "text == \\"\\u00e4\\\\\\\\\\"\\n && oops"'],
  ['single quotes', "when: 'text == ''a b'' && oops'"],
  ['a folded line', 'when: qos > 0\n    && oops'],
  ['a block', 'when: | # why\n    qos > 0 &&\n      oops\n'],
  ['a template', 'set: { userProperties: { a.b: "😀 {oops}" } }'],
])('a mistake has its line, column and caret in %s', (_style, field) => {
  const text = `rules:\n- name: a\n  filter: x\n  require: "true"\n  ${field}`
  const before = text.slice(0, text.indexOf('oops')).split('\n')
  const place = `f.yml:${before.length}:${[...before.at(-1)!].length + 1}`
  expect(() => read(text)).toThrow(new RegExp(`^${place}: Rule "a", .*unknown variable oops.*\\n.*oops.*\\n +\\^$`))
})

test('other mistakes point at their key, or at their rule', () => {
  expect(() => read('- name: a\n  filter: x\n  publish: { topik: y }')).toThrow(/^f\.yml:3:14: .*did you mean topic/)
  expect(() => read('- { name: a, filter: x, drop: true }\n- name: b\n  drop: true')).toThrow(
    /^f\.yml:2:3: .*filter: is missing/,
  )
  expect(() => read('- name: a\n  filter: x\n  set: { topic: y/{topic} }')).toThrow(
    /^f\.yml:3: not valid YAML.*in quotes/s,
  )
})

test.each([
  ['when:', 'when: must not be empty'],
  ['require: # later', 'require: must not be empty'],
  ['\n// later', 'a comment begins with #'],
  ['when: ! has(payload.a)', 'YAML reads a leading ! as a tag'],
  ['publish: { topic: y, payload: too hot }', 'unexpected hot; put text in straight quotes'],
])('the slip %j is refused with its cause', (line, cause) => {
  expect(() => read(`- name: a\n  filter: x\n  drop: true\n  ${line}`)).toThrow(cause)
})

test('the caret allows for escapes and long lines', () => {
  expect(formatCaret('a\x1bb', 2)).toBe('  a\\u{1b}b\n         ^')
  const [line, caret] = formatCaret(`${'a'.repeat(500)}X${'b'.repeat(500)}`, 500).split('\n')
  expect([line![caret!.indexOf('^')], line!.length]).toEqual(['X', 108])
})

test('a file may name one tenant, and never stores its rules in another', () => {
  const of = (...tenants: (string | undefined)[]) =>
    JSON.stringify(tenants.map((tenant, i) => ({ ...RULE, name: `r${i}`, tenant })))
  expect(read(of('acme', 'acme')).tenant).toBe('acme')
  expect(read(of(undefined), 'acme').tenant).toBe('acme')
  expect(() => read(of('acme'), 'other')).toThrow('tenant: is "acme", but --tenant is "other"')
  expect(() => read(of('acme', undefined))).toThrow(`Rule 2, tenant: is "default", but the first rule's is "acme"`)
})

test('an export reads back unchanged, and has no control characters', () => {
  const texts = ['\x1b[2J', '\u009b\u202e', '\u{e0001}', '“a', '\ufffd', ' a ', '#', `\${HOME}`, ': ', '\t']
  const rules = parseRules([
    ...texts.map((text, i) => ({ name: `${i}`, filter: '#', when: `text ==\n'${text}'\n`, drop: true })),
    { name: '1e3', filter: '1.0', enabled: false, changed: 'payload', orEvery: '1h', publish: { topic: 'null' } },
    { name: 'no', filter: '“a', set: { payload: '1.0', retain: false, userProperties: { '<<': '', '1.0': '~' } } },
  ])
  const text = formatYaml(rules)
  expect(escapeLines(text)).toBe(text)
  expect(read(text).rules).toEqual(rules)
  expect(read(formatYaml([])).rules).toEqual([])
})

test.each([
  ['abc', 'd', false, 'abcd', false],
  ['abc', 'db', false, 'adbc', false],
  ['abc', 'ca', false, 'cba', true],
  ['abc', 'adc', false, 'abdc', false],
  ['abc', 'cda', true, 'cda', true],
  ['abc', '', true, '', false],
])('applying to %s the rules %s (prune: %s) gives %s', (stored, given, prune, order, reordered) => {
  const rulesOf = (names: string) => [...names].map((name) => ({ ...RULE, name }))
  const plan = planApply(rulesOf(stored), rulesOf(given), prune)
  expect([plan.rules, plan.reordered]).toEqual([rulesOf(order), reordered])
})

test('outside a condition, a leading ! still marks a value as text', () => {
  const { document, problems } = parseYaml('name: ! 123')
  expect([document.toJS(), problems]).toEqual([{ name: '123' }, []])
})

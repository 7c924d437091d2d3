import { describe, expect, test } from 'vitest'
import { parseConfigText } from '../../../src/config/config-file.ts'
import { checkRuleList } from '../../../src/config/schema-rules.ts'
import { RuleFile } from '../../../src/features/rules/cli/file.ts'
import { parseRules } from '../../../src/rules/compile.ts'

const READERS = {
  'a file of rules'(text: string) {
    const file = new RuleFile(text, 'f.yml', { tenant: 'default', hasTenant: false })
    return { rules: file.rules, warnings: file.warnings() }
  },
  'the configuration file'(text: string) {
    const file = parseConfigText(text, 'f.yml')
    if (Array.isArray(file)) throw new Error(file.join('\n'))
    return { rules: parseRules((file.content as { rules: unknown }).rules), warnings: file.warnings }
  },
}

describe.each(Object.entries(READERS))('in %s', (_name, reader) => {
  const read = (line: string, head = '') =>
    reader(`${head}rules:\n- name: a\n  filter: x\n  set:\n    retain: true\n    ${line}\n`)

  test.each([
    ['payload: ! payload.shut', ''],
    ['payload: ! "payload.shut"', ''],
    ['payload: ! (payload.a || payload.b)', ''],
    ['payload:\n      ! true', ''],
    ['payload: !payload.shut', ''],
    ['payload: !!payload.shut', ''],
    ['\n  when: ! "has(payload.a)"', ''],
    ['payload: *open', 'x-open: &open ! payload.shut\n'],
    ['<<: *open', 'x-open: &open { payload: ! payload.shut }\n'],
  ])('%j is refused, because it would lose its !', (line, head) => {
    expect(() => read(line, head)).toThrow(/^f\.yml:\d: .*tag.*quotes/)
  })

  test.each([
    ['payload: "! payload.shut"', { payload: '! payload.shut' }],
    ['payload: !!str payload.shut', { payload: 'payload.shut' }],
    ['payload: -9007199254740993', { payload: '-9007199254740993' }],
    ['payload: True', { payload: 'true' }],
    ['topic: 1.10 # a comment', { topic: '1.10' }],
    [
      'userProperties: { 1.0: TRUE, id: 4512E19, when: 0x1F }',
      { userProperties: { '1.0': 'TRUE', id: '4512E19', when: '0x1F' } },
    ],
  ])('%j is read as %j', (line, set) => {
    expect(read(line)).toMatchObject({ rules: [{ set }], warnings: [] })
  })

  test.each([
    ['payload: null', 'stays as it is'],
    ['payload: #ff0000', 'stays as it is'],
    ['payload: ! 123', 'as a tag'],
    ['topic:', 'is ignored'],
    ['topic: room #1', 'as a comment'],
    ['userProperties: { note: ! urgent }', 'as a tag'],
    ['userProperties: { note: &more to come }', 'as an anchor'],
  ])('%j gets a warning', (line, warning) => {
    expect(read(line).warnings).toEqual([expect.stringMatching(`f.yml:6.*${warning}`)])
  })
})

test('the configuration warns of a rule that can only write to a reserved topic', () => {
  const topics = ['$SYS/broker/connection/{clientId}/state', '$events/{topic}']
  const rules = topics.map((topic, index) => ({ name: `r${index}`, filter: 'a', publish: { topic } }))
  expect(checkRuleList(rules, () => 'f.yml')).toEqual({
    problems: [],
    warnings: [expect.stringContaining('Rule "r1", publish.topic: the topic is reserved')],
  })
})

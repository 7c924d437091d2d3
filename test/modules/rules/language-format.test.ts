import { parseRules } from '../../../src/rules/compile.ts'
import { RULE_LANGUAGE_VERSION } from '../../../src/rules/contract.ts'
import { frozen } from '../../support/formats.ts'

const fields = {
  topic: 'x/{topic[1]}',
  payload: 'text',
  retain: true,
  expirySeconds: 5,
  userProperties: { by: '{user}' },
}
const rules = [
  {
    name: 'a',
    filter: 'a/+',
    enabled: true,
    when: 'retain',
    require: 'qos > 0',
    otherwise: { topic: 'y' },
    set: fields,
  },
  {
    name: 'b',
    filter: '#',
    enabled: false,
    changed: 'text',
    orEvery: 60,
    forEach: '[1]',
    publish: { topic: '{item}' },
  },
  { name: 'c', filter: '#', enabled: true, drop: true },
]

frozen<{ language: number; rules: unknown }>(
  'definitions of rules',
  {
    encode: (value) => Buffer.from(JSON.stringify({ language: RULE_LANGUAGE_VERSION, rules: parseRules(value.rules) })),
    decode(bytes) {
      const stored = JSON.parse(Buffer.from(bytes).toString())
      return { ...stored, rules: parseRules(stored.rules) }
    },
  },
  {
    'every field of version 1': [
      { language: 1, rules },
      '{"language":1,"rules":[{"name":"a","filter":"a/+","enabled":true,"when":"retain","require":"qos > 0","otherwise":{"topic":"y"},"set":{"topic":"x/{topic[1]}","payload":"text","retain":true,"expirySeconds":5,"userProperties":{"by":"{user}"}}},{"name":"b","filter":"#","enabled":false,"changed":"text","orEvery":60,"forEach":"[1]","publish":{"topic":"{item}"}},{"name":"c","filter":"#","enabled":true,"drop":true}]}',
    ],
  },
)

import { asCivil } from '../../../src/base/time/civil-time.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { compileRules, parseRules } from '../../../src/rules/compile.ts'
import type { RuleContext, RuleHost, RuleSet } from '../../../src/rules/contract.ts'

/** The example of docs/applications/rules.md. */
export const EXAMPLE = [
  { name: 'legacy', filter: 'old/+/+/data', set: { topic: 'site/{topic[2]}/{topic[1]}/state' } },
  { name: 'stamp', filter: 'site/#', set: { userProperties: { sender: '{clientId}' }, expirySeconds: 3600 } },
  {
    name: 'valid',
    filter: 'site/+/+/state',
    require: 'has(payload.temp) && payload.temp > -60',
    otherwise: { topic: 'invalid/{topic}' },
  },
  {
    name: 'hot',
    filter: 'site/+/+/state',
    when: 'payload.temp > 30',
    publish: { topic: 'alerts/{topic[2]}', payload: "{'celsius': payload.temp, 'at': time}" },
  },
  {
    name: 'changes',
    filter: 'site/+/+/state',
    changed: 'payload.temp',
    orEvery: '60s',
    publish: { topic: 'changes/{topic}' },
  },
]

const HOST: RuleHost = {
  tenant: 'acme',
  topicProblem: (topic) => (topic.startsWith('$SYS') ? 'the topic is reserved' : null),
}

export const CONTEXT: RuleContext = { user: 'alice', time: asCivil(1_800_000_000_000) }

/** Compiles rules. The name defaults to `r0`, `r1` and so on, and the filter to `#`. */
export function rulesOf(...rules: object[]): RuleSet {
  return compileRules(parseRules(rules.map((rule, index) => ({ name: `r${index}`, filter: '#', ...rule }))), HOST)
}

export function messageOf(topic: string, payload: string | Uint8Array, rest: Partial<Message> = {}): Message {
  return {
    topic,
    payload: typeof payload === 'string' ? Buffer.from(payload) : payload,
    qos: 1,
    retain: false,
    properties: NO_BYTES,
    expirySeconds: NO_EXPIRY,
    timestamp: 7,
    publisher: 'dev-1',
    ...rest,
  }
}

export function textOf({ payload }: Message): string {
  return Buffer.from(payload).toString()
}

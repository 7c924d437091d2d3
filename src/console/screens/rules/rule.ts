/** The types of the rules API, and the conversions between a rule and the text of the editor's fields. */
import type { Result } from '../../api/index.ts'

export type RuleList = Result<'GET /tenants/{tenant}/rules'>
export type Entry = RuleList['rules'][number]
/** A rule as it is written. A stored one always has `enabled`, and its `orEvery` is in seconds. */
export type Rule = Omit<Entry['rule'], 'enabled' | 'orEvery'> & { enabled?: boolean; orEvery?: number | string }
export type Action = NonNullable<Rule['set']>

export interface ActionDraft {
  isOn: boolean
  topic: string
  payload: string
  retain: '' | 'true' | 'false'
  expirySeconds: string
  userProperties: readonly { name: string; value: string }[]
}

export type TextKey = 'name' | 'filter' | 'when' | 'changed' | 'orEvery' | 'require' | 'forEach'
export type ActionKey = 'otherwise' | 'set' | 'publish'
export type Draft = Record<TextKey, string> & Record<ActionKey, ActionDraft> & { enabled: boolean; drop: boolean }

export function draftOf(rule: Partial<Rule>): Draft {
  const { name = '', filter = '', when = '', changed = '', orEvery = '', require = '', forEach = '' } = rule
  return {
    name,
    filter,
    when,
    changed,
    require,
    forEach,
    orEvery: typeof orEvery === 'number' ? `${orEvery}s` : orEvery,
    enabled: rule.enabled !== false,
    drop: rule.drop === true,
    otherwise: actionDraftOf(rule.otherwise),
    set: actionDraftOf(rule.set),
    publish: actionDraftOf(rule.publish),
  }
}

function actionDraftOf(action: Action | undefined): ActionDraft {
  const { topic = '', payload = '', retain, expirySeconds = '', userProperties = {} } = action ?? {}
  return {
    isOn: action !== undefined,
    topic,
    payload,
    retain: retain === undefined ? '' : `${retain}`,
    expirySeconds: String(expirySeconds),
    userProperties: Object.entries(userProperties).map(([name, value]) => ({ name, value })),
  }
}

/** Leaves out the fields that are empty, and those that the editor hides because they depend on an empty one. */
export function ruleOf(draft: Draft): Rule {
  const { name, filter, when, changed, require } = draft
  const action = (key: ActionKey) => (draft[key].isOn ? actionOf(key, draft[key]) : '')
  const optional = withoutBlanks({
    when,
    changed,
    orEvery: changed && (/^\d+$/.test(draft.orEvery) ? `${draft.orEvery}s` : draft.orEvery),
    require,
    otherwise: require && action('otherwise'),
    set: action('set'),
    forEach: draft.publish.isOn ? draft.forEach : '',
    publish: action('publish'),
    drop: draft.drop || '',
  })
  return { name, filter, enabled: draft.enabled, ...optional }
}

function actionOf(key: ActionKey, { topic, payload, retain, expirySeconds, userProperties }: ActionDraft): Action {
  const byName = Object.fromEntries(userProperties.map(({ name, value }) => [name, value]))
  if (Object.keys(byName).length < userProperties.length) {
    throw new Error(`Rule 1, ${key}.userProperties: two properties have the same name`)
  }
  return withoutBlanks({
    topic,
    payload,
    retain: retain && retain === 'true',
    expirySeconds: expirySeconds && Number(expirySeconds),
    userProperties: userProperties.length > 0 ? byName : '',
  })
}

function withoutBlanks(fields: object): object {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== ''))
}

/** The fields of a rule as pairs of a path and its text, such as `publish.topic` and `alerts/{topic}`. */
export function fieldsOf(value: unknown, path = ''): [string, string][] {
  if (typeof value !== 'object' || value === null) return [[path, String(value)]]
  return Object.entries(value).flatMap(([key, child]) => fieldsOf(child, path === '' ? key : `${path}.${key}`))
}

/** The everyday tasks that a new rule can start from. */
export const STARTERS: readonly { title: string; description: string; rule: Rule }[] = [
  {
    title: 'Raise an alert',
    description: 'Publish a second message when a value passes a threshold.',
    rule: {
      name: 'alert',
      filter: 'sensors/+',
      when: 'payload.temp > 30',
      publish: { topic: 'alerts/{topic[1]}', payload: "{'celsius': payload.temp, 'at': time}" },
    },
  },
  {
    title: 'Forward only changes',
    description: 'Copy a message to another topic when its value differs from the last one.',
    rule: {
      name: 'changes',
      filter: 'sensors/+',
      changed: 'payload.temp',
      orEvery: '60s',
      publish: { topic: 'changes/{topic}' },
    },
  },
  {
    title: 'Map a topic',
    description: 'Move the messages of a legacy topic into your topic tree.',
    rule: { name: 'map', filter: 'old/+/data', set: { topic: 'sensors/{topic[1]}' } },
  },
  {
    title: 'Set malformed payloads aside',
    description: 'Send messages that fail a check to another topic.',
    rule: {
      name: 'valid',
      filter: 'sensors/+',
      require: 'has(payload.temp) && payload.temp > -60',
      otherwise: { topic: 'invalid/{topic}' },
    },
  },
  {
    title: 'Stamp messages',
    description: 'Add the sender and the time of arrival as user properties.',
    rule: { name: 'stamp', filter: 'sensors/#', set: { userProperties: { sender: '{clientId}', at: '{time}' } } },
  },
]

import type { ComponentChildren, VNode } from 'preact'
import { Card, Checkbox, Select, TextField } from '../../ui/index.ts'
import { UserProperties } from '../topics/publish.tsx'
import type { ActionDraft, ActionKey, Draft, TextKey } from './rule.ts'

const RETAIN = [
  ['', 'Unchanged'],
  ['true', 'Yes'],
  ['false', 'No'],
] as const

/** Matches the mistakes in one field, such as `when, position 7: ...`. */
function mistakesIn(path: string): RegExp {
  return new RegExp(`^${path.replaceAll(/\W/g, '\\$&')}(, position \\d+)?: `)
}

interface FieldsProps {
  draft: Draft
  onChange(draft: Draft): void
}

/** The fields of a rule, in the order in which its parts run. `children` are shown beside the name. */
export function RuleFields(props: FieldsProps & { isNew: boolean; children: ComponentChildren }): VNode {
  const { draft, onChange, isNew, children } = props
  const text = (key: TextKey) => ({
    mono: true,
    errors: mistakesIn(key),
    value: draft[key],
    onChange: (value: string) => onChange({ ...draft, [key]: value }),
  })
  return (
    <>
      <Card title="Which messages">
        {isNew && (
          <div class="fields">
            <TextField label="Name" required {...text('name')} errors={/^name: |^"name"/} />
            {children}
          </div>
        )}
        <TextField label="Topic filter" required holds="filters" placeholder="sensors/+" {...text('filter')} />
        <TextField label="When" rows={1} hint="Optional. A condition, such as payload.temp > 30." {...text('when')} />
        <TextField
          label="Only on a change of"
          rows={1}
          hint="Optional. A value, such as payload.temp. The rule then publishes only if it differs from the last one."
          {...text('changed')}
        />
        {draft.changed !== '' && (
          <TextField
            label="Or every"
            hint="Also passes an unchanged value after this time, such as 60s."
            {...text('orEvery')}
          />
        )}
        <Checkbox label="Enabled" value={draft.enabled} onChange={(enabled) => onChange({ ...draft, enabled })} />
      </Card>
      <Card title="What to do">
        <TextField
          label="Require"
          rows={1}
          hint="Optional. A message that does not meet this condition is refused, or set aside."
          {...text('require')}
        />
        {draft.require !== '' && (
          <ActionFields
            draft={draft}
            onChange={onChange}
            action="otherwise"
            label="Set it aside instead of refusing it"
          />
        )}
        <ActionFields draft={draft} onChange={onChange} action="set" label="Change the message" />
        <ActionFields draft={draft} onChange={onChange} action="publish" label="Publish another message">
          <TextField
            label="For each"
            rows={1}
            hint="Optional. A list: one message is published for each item."
            {...text('forEach')}
          />
        </ActionFields>
        <Checkbox
          label="Drop the message"
          errors={mistakesIn('drop')}
          value={draft.drop}
          onChange={(drop) => onChange({ ...draft, drop })}
        />
      </Card>
    </>
  )
}

function ActionFields(props: FieldsProps & { action: ActionKey; label: string; children?: ComponentChildren }): VNode {
  const { draft, onChange, action, label, children } = props
  const change = (fields: Partial<ActionDraft>) => onChange({ ...draft, [action]: { ...draft[action], ...fields } })
  const field = <Key extends 'topic' | 'payload' | 'retain' | 'expirySeconds'>(key: Key) => ({
    errors: mistakesIn(`${action}.${key}`),
    value: draft[action][key],
    onChange: (value: string) => change({ [key]: value }),
  })
  const { isOn, userProperties } = draft[action]
  return (
    <>
      <Checkbox label={label} errors={mistakesIn(action)} value={isOn} onChange={(next) => change({ isOn: next })} />
      {isOn && (
        <fieldset class="rules-action" aria-label={label}>
          <TextField
            label="Topic"
            mono
            holds="name"
            placeholder={action === 'set' ? 'Unchanged' : ''}
            hint="A template, such as site/{topic[1]}/{clientId}."
            {...field('topic')}
          />
          <TextField
            label="Payload"
            mono
            rows={1}
            placeholder="Unchanged"
            hint="An expression, such as {'celsius': payload.temp}."
            {...field('payload')}
          />
          <div class="fields">
            <Select<string> label="Retain" options={RETAIN} {...field('retain')} />
            <TextField
              label="Expiry (seconds)"
              type="number"
              min={1}
              placeholder="Unchanged"
              {...field('expirySeconds')}
            />
          </div>
          {children}
          <UserProperties
            properties={userProperties}
            nameErrors={mistakesIn(`${action}.userProperties`)}
            valueErrors={(name) => mistakesIn(`${action}.userProperties.${name}`)}
            onChange={(next) => change({ userProperties: next })}
          />
        </fieldset>
      )}
    </>
  )
}

const HELP = [
  ['topic, topic[1]', 'The topic, and one of its levels, counted from 0'],
  ['payload, payload.temp', 'The payload as JSON, and one of its fields'],
  ['text, bytes', 'The payload as text or as bytes'],
  ['clientId, user, tenant', 'The publisher'],
  ['qos, retain, properties', 'As in properties.userProperties.unit'],
  ['time, isoTime', 'The time of arrival, in Unix milliseconds or as text'],
  ['item, index', 'The list item of “For each”, and its position'],
  ['has(payload.temp)', 'Whether a field exists. Reading a missing one is an error.'],
  ['payload.?temp.orValue(0)', 'A field, or a default'],
  ["payload.find('n', 'temp').v", 'A list’s item, picked by a field'],
  ['text.fromHex().int16be(0)', 'A number from bytes. Also fromBase64, uint8 and uint32le.'],
  ['new/{topic[1:]}', 'In a template: all levels from 1 on'],
  ["merge(payload, {'at': time})", 'The payload with further fields'],
  ["text.startsWith('a'), size(text)", 'Also contains and endsWith'],
  ["text.test('^[0-9]+$')", 'Whether an RE2 pattern matches'],
  ['round(x, 1), abs(x), min(x, y)', 'Also floor, ceil and max'],
  ['double(x), int(x), string(x), json(x)', 'Conversions'],
] as const

export function Help(): VNode {
  return (
    <Card
      title="Variables and functions"
      description="Expressions are a subset of CEL. A template takes one in braces."
    >
      <dl class="rules-pairs rules-help">
        {HELP.map(([code, meaning]) => (
          <div key={code}>
            <dt class="mono">{code}</dt>
            <dd>{meaning}</dd>
          </div>
        ))}
      </dl>
    </Card>
  )
}

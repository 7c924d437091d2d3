/** The form of each connector type. The API supplies the options, and this file only arranges and labels them. */
import type { VNode } from 'preact'
import { formatOption } from '../../options.ts'
import { Button, Card, Checkbox, naming, Select, TextField } from '../../ui/index.ts'
import { type Definition, type Kind, type Option, valueAt, withValue } from './definition.ts'

interface FieldsProps {
  kind: Kind
  definition: Definition
  onChange(definition: Definition): void
}

/**
 * The sections of the form, each with a pattern for option keys. An option is shown in the first section whose pattern
 * matches.
 */
const SECTIONS: readonly (readonly [string, RegExp])[] = [
  ['TLS', /^tls\./],
  ['Broker events', /^events\./],
  [
    'Backlog, retries and rate limits',
    /^(partitions|backlog|retry|rate|timeoutMs|deadLetterTopic|deadLetterPause|attemptsMax)\b/,
  ],
  ['Other options', /./],
]
const RULE_TITLES: Readonly<Record<string, string>> = { out: 'Outbound messages', in: 'Inbound messages' }
const LABELS: Readonly<Record<string, string>> = {
  url: 'URL',
  username: 'User name',
  'tls.enabled': 'Use TLS',
  'tls.ca': 'CA file',
  'tls.cert': 'Certificate file',
  'tls.key': 'Key file',
  'tls.serverName': 'Server name',
  'tls.verify': 'Verify the server',
  'backlog.messagesMax': 'Maximum backlog messages',
  'backlog.bytesMax': 'Maximum backlog size',
  'backlog.whenFull': 'When the backlog is full',
  deadLetterPause: 'Pause if every message is rejected',
  'retry.delayMsMin': 'First retry delay (ms)',
  'retry.delayMsMax': 'Maximum retry delay (ms)',
  'rate.messagesPerSecond': 'Messages per second',
  'rate.bytesPerSecond': 'Bytes per second',
  'batch.messagesMax': 'Maximum batch messages',
  'batch.bytesMax': 'Maximum batch size',
  'events.types': 'Event types',
  timeoutMs: 'Timeout (ms)',
  filter: 'Topic filter',
  qos: 'QoS',
}

function labelOf({ key }: Option, { optionLabels }: Kind): string {
  const name = key.replace(/^.*\*\./, '')
  const words = name.replaceAll(/\.|(?=[A-Z])/g, ' ').toLowerCase()
  return optionLabels[name] ?? LABELS[name] ?? words[0]!.toUpperCase() + words.slice(1)
}

export function DefinitionFields(props: FieldsProps): VNode {
  const { options, connectionKeys: main } = props.kind
  const isOther = ({ key, type }: Option) =>
    type !== 'records' && !key.includes('*') && ![...main, 'type', 'tenant'].includes(key)
  const fieldsOf = (shown: readonly Option[]) => (
    <div class="connectors-fields">
      {shown.map((option) => (
        <OptionField key={option.key} {...props} option={option} path={option.key} />
      ))}
    </div>
  )
  return (
    <>
      <Card title="Connection">{fieldsOf(main.flatMap((key) => options.filter((option) => option.key === key)))}</Card>
      {options
        .filter(({ type }) => type === 'records')
        .map((option) => (
          <Rules key={option.key} {...props} option={option} />
        ))}
      <Card title="Advanced">
        {SECTIONS.map((section) => {
          const shown = options.filter(
            (option) => isOther(option) && SECTIONS.find(([, keys]) => keys.test(option.key)) === section,
          )
          return (
            shown.length > 0 && (
              <details key={section[0]} class="connectors-more">
                <summary>{section[0]}</summary>
                {fieldsOf(shown)}
              </details>
            )
          )
        })}
      </Card>
    </>
  )
}

function Rules({ option: { key, sentence, max }, ...props }: FieldsProps & { option: Option }): VNode {
  const { kind, definition, onChange } = props
  const value = valueAt(definition, key)
  const rules: unknown[] = Array.isArray(value) ? value : []
  const setRules = (next: unknown[]) => onChange(withValue(definition, key, next))
  const title = RULE_TITLES[key] ?? key
  const add = (
    <Button
      small
      icon="plus"
      label={`Add mapping for ${title.toLowerCase()}`}
      disabled={rules.length >= max!}
      onClick={() => setRules([...rules, {}])}
    >
      Add mapping
    </Button>
  )
  return (
    <Card title={title} description={sentence} actions={add}>
      {rules.length === 0 && <span class="muted">No mappings.</span>}
      {rules.map((_, index) => (
        <fieldset key={index} class="connectors-rule" aria-label={`${title}, mapping ${index + 1}`}>
          <div class="connectors-fields">
            {kind.options
              .filter((each) => each.key.startsWith(`${key}.*.`))
              .map((each) => (
                <OptionField
                  key={each.key}
                  {...props}
                  option={each}
                  path={each.key.replace('*', `${index}`)}
                  isBrief={index > 0}
                />
              ))}
          </div>
          <Button
            small
            variant="ghost"
            icon="trash"
            label="Remove mapping"
            onClick={() => setRules(rules.toSpliced(index, 1))}
          />
        </fieldset>
      ))}
    </Card>
  )
}

/**
 * The form field for one connector option. Leaving it empty selects the option's default. Any other input is validated
 * by the API.
 */
function OptionField(props: FieldsProps & { option: Option; path: string; isBrief?: boolean }): VNode {
  const { kind, option, path, definition, onChange, isBrief } = props
  const { type, choices, required = false } = option
  const value = valueAt(definition, path)
  const set = (next: unknown) => onChange(withValue(definition, path, next))
  const isList = type === 'list'
  const hasLines = isList || type === 'mapping'
  const notes = [option.sentence, hasLines && 'One per line.', option.absent && `Default: ${option.absent}.`]
  const common = {
    errors: naming(path),
    label: labelOf(option, kind),
    hint: !isBrief && notes.filter(Boolean).join(' ').replaceAll('`', ''),
  }
  if (type === 'boolean') return <Checkbox {...common} value={(value ?? option.default) === true} onChange={set} />
  if (type === 'choice') {
    const texts = choices!.map(String)
    return (
      <Select
        {...common}
        value={formatOption(option, value ?? option.default)}
        options={option.default === null ? [['', 'None'], ...texts] : texts}
        onChange={(text) => set(choices![texts.indexOf(text)] ?? null)}
      />
    )
  }
  const text = type === 'mapping' ? linesOf(value) : formatOption(option, value)
  const fallback = formatOption(option, option.default).replaceAll('\n', ', ')
  return (
    <TextField
      {...common}
      mono
      required={required}
      {...(/(?:topic|prefix|clientId|username)$/i.test(path) && { holds: 'name' })}
      {...(path.endsWith('.filter') && { holds: 'filters' })}
      type={type === 'secret' ? 'password' : 'text'}
      placeholder={path === kind.connectionKeys[0] ? kind.addressExample : fallback}
      {...(hasLines && { rows: Math.min(text.split('\n').length, isList ? 6 : 12) })}
      value={text}
      // If the user clears this form field, send null instead of omitting the key. The API removes a stored secret that
      // is set to null, but keeps one whose key is missing.
      onChange={(next) => set(next === '' ? null : isList ? next.split('\n') : next)}
    />
  )
}

/** Formats a mapping as `name: value` lines. Once edited, it stays in that form, which the API accepts too. */
function linesOf(mapping: unknown): string {
  if (typeof mapping === 'string') return mapping
  return Object.entries(mapping ?? {})
    .map(([name, value]) => `${name}: ${value}`)
    .join('\n')
}

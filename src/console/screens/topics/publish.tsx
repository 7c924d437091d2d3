import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, useTenant } from '../../api/index.ts'
import { Button, Checkbox, FormDialog, naming, Select, TextField, toast } from '../../ui/index.ts'

const FORMATS = [
  ['text', 'Text'],
  ['json', 'JSON'],
  ['hex', 'Hex'],
] as const
const NO_MATCHING_SUBSCRIBERS = 16
const PROPERTIES_MAX = 32

interface Property {
  name: string
  value: string
}

export function PublishDialog(props: { topic: string; onClose(): void }): VNode {
  const tenant = useTenant()
  const [topic, setTopic] = useState(props.topic)
  const [text, setText] = useState('')
  const [format, setFormat] = useState('text')
  const [qos, setQos] = useState('1')
  const [expiry, setExpiry] = useState('')
  const [retain, setRetain] = useState(false)
  const [properties, setProperties] = useState<readonly Property[]>([])
  const publish = async () => {
    const body = {
      topic,
      qos: Number(qos) as 0 | 1 | 2,
      retain,
      ...(format === 'hex' ? { payloadBase64: hexToBase64(text) } : { payload: text }),
      ...(format === 'json' && { payload: checkJson(text), contentType: 'application/json' }),
      ...(expiry !== '' && { expirySeconds: Number(expiry) }),
      ...(properties.length > 0 && { userProperties: groupByName(properties) }),
    }
    const { reasonCode, note } = await call('POST /tenants/{tenant}/publish', { params: { tenant }, body })
    const unmatched = reasonCode === NO_MATCHING_SUBSCRIBERS && 'Published. No subscription matches the topic.'
    toast(note ?? (unmatched || 'Published'))
  }
  const clears = retain && (format === 'hex' ? text.trim() : text) === ''
  return (
    <FormDialog
      title="Publish a message"
      action={clears ? 'Publish and clear retained' : 'Publish'}
      danger={clears}
      onSubmit={publish}
      onClose={props.onClose}
    >
      <TextField
        label="Topic"
        errors={/^Cannot publish to|^"topic"/}
        holds="name"
        mono
        required
        value={topic}
        onChange={setTopic}
        placeholder="factory/line-1/command"
      />
      <TextField
        label="Payload"
        errors={/^The payload|"payload|body is too large/}
        mono
        rows={6}
        value={text}
        onChange={setText}
      />
      <div class="topics-options">
        <Select label="Format" value={format} onChange={setFormat} options={FORMATS} />
        <Select label="QoS" value={qos} onChange={setQos} options={['0', '1', '2']} />
        <TextField
          label="Expiry (seconds)"
          errors={naming('expirySeconds')}
          type="number"
          min={0}
          placeholder="Never"
          value={expiry}
          onChange={setExpiry}
        />
      </div>
      <UserProperties properties={properties} onChange={setProperties} />
      <Checkbox
        label="Retain"
        hint="Replaces the topic’s retained message. An empty payload deletes it."
        value={retain}
        onChange={setRetain}
      />
    </FormDialog>
  )
}

interface PropertiesProps {
  properties: readonly Property[]
  /** The patterns of the form's errors that are about the names, and about the value of one name. */
  nameErrors?: RegExp
  valueErrors?(name: string): RegExp
  onChange(next: readonly Property[]): void
}

export function UserProperties(props: PropertiesProps): VNode {
  const { properties, nameErrors = naming('userProperties'), valueErrors, onChange } = props
  const change = (index: number, fields: Partial<Property>) =>
    onChange(properties.with(index, { ...properties[index]!, ...fields }))
  return (
    <>
      {properties.map(({ name, value }, index) => (
        <fieldset key={index} class="topics-property" aria-label={`User property ${index + 1}`}>
          <TextField
            label="Property name"
            hideLabel={index > 0}
            mono
            required
            errors={nameErrors}
            value={name}
            onChange={(next) => change(index, { name: next })}
          />
          <TextField
            label="Property value"
            hideLabel={index > 0}
            mono
            {...(valueErrors && { errors: valueErrors(name) })}
            value={value}
            onChange={(next) => change(index, { value: next })}
          />
          <Button
            small
            variant="ghost"
            icon="trash"
            label="Remove property"
            onClick={() => onChange(properties.toSpliced(index, 1))}
          />
        </fieldset>
      ))}
      <div>
        <Button
          small
          icon="plus"
          disabled={properties.length >= PROPERTIES_MAX}
          onClick={() => onChange([...properties, { name: '', value: '' }])}
        >
          Add user property
        </Button>
      </div>
    </>
  )
}

/** MQTT allows a name more than once. The API takes its values as a list. */
function groupByName(properties: readonly Property[]): Record<string, string[]> {
  const values = new Map<string, string[]>()
  for (const { name, value } of properties) values.set(name, [...(values.get(name) ?? []), value])
  return Object.fromEntries(values)
}

function hexToBase64(text: string): string {
  const digits = text.replaceAll(/\s/g, '')
  if (digits.length % 2 !== 0 || /[^\da-f]/i.test(digits)) {
    throw new Error('The payload is not hexadecimal. Write two digits for each byte, such as 01 ff.')
  }
  return btoa(digits.replaceAll(/../g, (pair) => String.fromCharCode(Number.parseInt(pair, 16))))
}

function checkJson(text: string): string {
  try {
    JSON.parse(text)
    return text
  } catch (cause) {
    throw new Error(`The payload is not valid JSON: ${(cause as Error).message}`)
  }
}

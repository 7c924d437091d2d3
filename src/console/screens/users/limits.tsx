import type { VNode } from 'preact'
import type { Result } from '../../api/index.ts'
import { Select, TextField } from '../../ui/index.ts'

type Limits = NonNullable<Result<'GET /tenants/{tenant}/roles/{name}'>['limits']>
type Name = keyof Limits
/** Limits as they are typed. The API reads their units and validates them. */
export type LimitTexts = Partial<Record<Name, string>>

const LABELS: Record<Name, string> = {
  queueMessagesMax: 'Queued messages',
  queueBytesMax: 'Queued bytes',
  queueDropPolicy: 'When the queue is full',
  sendWindow: 'Send window',
  publishesPerSecondMax: 'Publishes per second',
  connectionsMax: 'Connections',
  networks: 'Source networks',
}
const HINTS = {
  queueMessagesMax: 'Per session; 0 is no limit.',
  queueBytesMax: 'Per session, such as 1GiB; 0 is no limit.',
  sendWindow: 'Unacknowledged messages, from the next connection; 0 is automatic.',
  publishesPerSecondMax: 'Per connection; 0 is no limit.',
  connectionsMax: 'Per user, on all nodes.',
  networks: 'Such as 10.0.0.0/8, fd00::/8 or unix. Clients elsewhere are disconnected.',
} as const

export function limitTexts(limits: Limits = {}): LimitTexts {
  const texts: LimitTexts = Object.fromEntries(Object.entries(limits).map(([name, value]) => [name, String(value)]))
  const { queueBytesMax: bytes, networks } = limits
  if (networks !== undefined) texts.networks = networks.join(', ')
  for (const [at, unit] of ['KiB', 'MiB', 'GiB'].entries()) {
    const factor = 1024 ** (at + 1)
    if (bytes && bytes % factor === 0) texts.queueBytesMax = `${bytes / factor}${unit}`
  }
  return texts
}

export function LimitList({ of: { limits } }: { of: { limits?: Limits } }): VNode | null {
  if (limits === undefined) return null
  const items = Object.entries(limitTexts(limits)).map(([name, text]) => `${LABELS[name as Name]}: ${text}`)
  return <small>{items.join(' · ')}</small>
}

export function LimitFields({ value, onChange }: { value: LimitTexts; onChange(limits: LimitTexts): void }): VNode {
  const change = (name: Name) => (text: string) => {
    const { [name]: _, ...others } = value
    onChange(text.trim() === '' ? others : { ...others, [name]: text })
  }
  return (
    <fieldset class="users-limits">
      <legend>Limits</legend>
      {(Object.keys(HINTS) as (keyof typeof HINTS)[]).map((name) => (
        <TextField
          key={name}
          label={LABELS[name]}
          errors={new RegExp(`limit "${name}"`)}
          placeholder="Inherited"
          hint={HINTS[name]}
          value={value[name] ?? ''}
          onChange={change(name)}
        />
      ))}
      <Select
        label={LABELS.queueDropPolicy}
        value={value.queueDropPolicy ?? ''}
        onChange={change('queueDropPolicy')}
        options={[
          ['', 'Inherited'],
          ['auto', 'Drop the oldest, but disconnect a clean session'],
          ['oldest', 'Drop the oldest'],
          ['newest', 'Drop the newest'],
          ['refuse', 'Refuse publishers'],
        ]}
      />
    </fieldset>
  )
}

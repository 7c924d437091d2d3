/** The dialogs that create and change a stream. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { NO_SIZE_LIMIT } from '../../../domain/stream-size-limit.ts'
import { call, useTenant } from '../../api/index.ts'
import { formatBytes, plural } from '../../format.ts'
import { confirmAction, FormDialog, naming, Select, Text, TextField, toast, useDraft } from '../../ui/index.ts'
import type { Stream } from './common.tsx'

/** The factor of each unit, largest first. */
type Units = Readonly<Record<string, number>>

const AGE_UNITS: Units = { days: 86_400_000, hours: 3_600_000, minutes: 60_000, seconds: 1000 }
const SIZE_UNITS: Units = { TiB: 1024 ** 4, GiB: 1024 ** 3, MiB: 1024 ** 2, KiB: 1024 }
const DEFAULTS = { retentionMs: 7 * AGE_UNITS.days!, retentionBytes: NO_SIZE_LIMIT }

/** A list, so that a merge never combines one user's amount with another's unit. */
type Quantity = readonly [amount: string, unit: string]

interface Draft {
  filters: string
  age: Quantity
  size: Quantity
}

type Options = Pick<Stream, 'filters' | 'retentionMs' | 'retentionBytes'>

function draftOf({ filters, retentionMs, retentionBytes }: Options): Draft {
  const age = quantityOf(retentionMs, AGE_UNITS)
  const size = retentionBytes < NO_SIZE_LIMIT ? quantityOf(retentionBytes, SIZE_UNITS) : (['', 'GiB'] as const)
  return { filters: filters.join('\n'), age, size }
}

/** Expresses a value in the largest unit that divides it, so that saving an unchanged form rounds nothing. */
function quantityOf(value: number, units: Units): Quantity {
  const names = Object.keys(units)
  const unit = names.find((each) => value % units[each]! === 0) ?? names.at(-1)!
  return [String(value / units[unit]!), unit]
}

function optionsOf({ filters, age, size }: Draft): Options {
  const numberOf = (key: string, [amount, unit]: Quantity, units: Units) => {
    if (!(Number(amount) > 0)) throw new Error(`${key}: must be a number above 0, such as 7 or 1.5`)
    return Math.round(Number(amount) * units[unit]!)
  }
  return {
    filters: filters.split('\n').filter((line) => line.trim() !== ''),
    retentionMs: numberOf('retentionMs', age, AGE_UNITS),
    retentionBytes: size[0].trim() === '' ? NO_SIZE_LIMIT : numberOf('retentionBytes', size, SIZE_UNITS),
  }
}

interface CreateDialogProps {
  /** The name and filter that the form starts with. */
  name?: string
  filter?: string
  onCreated?(name: string): void
  onClose(): void
}

export function CreateDialog({ name: proposed = '', filter = '', onCreated, onClose }: CreateDialogProps): VNode {
  const tenant = useTenant()
  const [name, setName] = useState(proposed)
  const [partitions, setPartitions] = useState('1')
  const [draft, setDraft] = useState(draftOf({ ...DEFAULTS, filters: [filter] }))
  const create = async () => {
    const body = { name, ...optionsOf(draft), partitions: Number(partitions) }
    await call('POST /tenants/{tenant}/streams', { params: { tenant }, body })
    toast('Stream created')
    onCreated?.(name)
  }
  return (
    <FormDialog title="Create a stream" action="Create" onSubmit={create} onClose={onClose}>
      <TextField
        label="Name"
        required
        mono
        hint="Letters, digits, _, - and ."
        errors={/stream name|"name"|already/}
        value={name}
        onChange={setName}
      />
      <Fields draft={draft} onChange={setDraft} />
      <TextField
        label="Partitions"
        type="number"
        required
        min={1}
        hint="More partitions spread a busy stream over the nodes. The number cannot be changed later."
        errors={naming('partitions')}
        value={partitions}
        onChange={setPartitions}
      />
    </FormDialog>
  )
}

export function EditDialog({ stream, onClose }: { stream: Stream; onClose(): void }): VNode {
  const { draft, setDraft, save: saveDraft, notice } = useDraft('stream', draftOf(stream))
  const { tenant, name } = stream
  const params = { tenant, name }
  const read = async () => {
    const stored = await call('GET /tenants/{tenant}/streams/{name}', { params })
    return { draft: draftOf(stored), version: stored.version }
  }
  const write = async (version: number) => {
    const input = { params, body: { ...optionsOf(draft), version } }
    const run = () => call('PUT /tenants/{tenant}/streams/{name}', input)
    const { expiring } = await call('PUT /tenants/{tenant}/streams/{name}', { ...input, query: { dryRun: true } })
    if (expiring.messages === 0) return void (await run().then(() => toast('Stream saved')))
    confirmAction({
      title: 'Shorten the retention?',
      message: `This deletes about ${plural(expiring.messages, 'message')} (${formatBytes(expiring.bytes)}). It cannot be undone.`,
      action: 'Save and delete',
      run,
      done: 'Stream saved',
    })
  }
  const title = (
    <>
      Edit <Text value={name} />
    </>
  )
  return (
    <FormDialog title={title} action="Save" onSubmit={() => saveDraft(read, write)} onClose={onClose}>
      <Fields draft={draft} onChange={setDraft} />
      {notice}
    </FormDialog>
  )
}

function Fields({ draft, onChange }: { draft: Draft; onChange(draft: Draft): void }): VNode {
  const quantity = (key: 'age' | 'size', label: string, units: Units, errors: RegExp) => {
    const change = (...next: Quantity) => onChange({ ...draft, [key]: next })
    const [amount, unit] = draft[key]
    return (
      <div class="fields">
        <TextField
          label={label}
          required={key === 'age'}
          placeholder={key === 'size' ? 'No limit' : ''}
          errors={errors}
          value={amount}
          onChange={(amount) => change(amount, unit)}
        />
        <Select
          label={`Unit of ${key}`}
          options={Object.keys(units)}
          value={unit}
          onChange={(unit) => change(amount, unit)}
        />
      </div>
    )
  }
  return (
    <>
      <TextField
        label="Topic filters"
        required
        mono
        rows={3}
        holds="filters"
        placeholder="sensors/#"
        hint="One per line. They apply to messages that are published from now on."
        errors={naming('filters')}
        value={draft.filters}
        onChange={(filters) => onChange({ ...draft, filters })}
      />
      {quantity('age', 'Maximum age', AGE_UNITS, naming('retentionMs'))}
      {quantity('size', 'Maximum size', SIZE_UNITS, naming('retentionBytes'))}
    </>
  )
}

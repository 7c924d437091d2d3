import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { usePoll } from '../api/index.ts'
import { tenantProblem } from '../name-problems.ts'
import { Icon } from './icon.tsx'
import { Picker, type PickerOption } from './picker.tsx'
import { Text, visible } from './text.tsx'

const LISTED_MAX = 50
const ALL_TENANTS = 'All tenants'
const STATE_NOTES = { active: '', suspended: 'Suspended', deleting: 'Being deleted' }

interface TenantPickerProps {
  label: string
  value: string
  /** Also offers "All tenants", whose value is the empty string. */
  withAll?: boolean
  onChange(tenant: string): void
}

/** A button that opens a search among the tenants. It loads one page of matches, and only while it is open. */
export function TenantPicker(props: TenantPickerProps): VNode {
  const [isOpen, setOpen] = useState(false)
  const shown = visible(props.value || ALL_TENANTS)
  return (
    <>
      <button
        type="button"
        class="button picker-button"
        aria-label={`${props.label}: ${shown}`}
        aria-haspopup="dialog"
        onClick={() => setOpen(true)}
      >
        <span>{shown}</span>
        <Icon name="down" />
      </button>
      {isOpen && <TenantSearch {...props} onClose={() => setOpen(false)} />}
    </>
  )
}

function TenantSearch({ value, withAll, onChange, onClose }: TenantPickerProps & { onClose(): void }): VNode {
  const [text, setText] = useState('')
  const prefix = text.trim()
  const problem = tenantProblem(prefix)
  const input = problem === null ? { query: { prefix, limit: LISTED_MAX } } : null
  const { data, error } = usePoll('GET /tenants', input, { everyMs: null, keep: true })
  // The page of the previous search stays until the next one arrives, so it is filtered here too.
  const listed = (data?.tenants ?? []).filter(({ tenant }) => tenant.startsWith(prefix))
  const names = new Set([
    ...[...(withAll ? [''] : []), 'default'].filter((name) => name.startsWith(prefix)),
    ...listed.map(({ tenant }) => tenant),
  ])
  const optionOf = (name: string, note?: string): PickerOption => ({
    value: name,
    label: <Text value={name || ALL_TENANTS} />,
    note,
    isChosen: name === value,
  })
  const notes = new Map(listed.map(({ tenant, state }) => [tenant, STATE_NOTES[state]]))
  const options = [...names].sort().map((name) => optionOf(name, notes.get(name)))
  // A tenant needs no record, so every valid name can be opened.
  if (prefix !== '' && problem === null && !names.has(prefix)) options.push(optionOf(prefix, 'Open by name'))
  const pick = (name: string) => {
    onClose()
    onChange(name)
  }
  return (
    <Picker
      title="Choose a tenant"
      search="Name starts with"
      text={text}
      options={options}
      onSearch={setText}
      onPick={pick}
      onClose={onClose}
    >
      {problem ?? error?.message ?? (data?.next && 'There are more tenants. Type the start of a name.')}
    </Picker>
  )
}

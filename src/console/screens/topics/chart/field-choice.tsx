import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { setQuery } from '../../../router.ts'
import { Button, Icon, Picker, Text } from '../../../ui/index.ts'
import { splitFields } from './fields.ts'
import { FIELDS_MAX, fieldsQuery, toggled } from './link.ts'

const CHIPS_MAX = 4
const LISTED_MAX = 100

/** Switches for the first few fields, and a picker for all of them. */
export function FieldChoice({ fields, known }: { fields: readonly string[]; known: readonly string[] }): VNode {
  const [isOpen, setOpen] = useState(false)
  const all = [...new Set([...known, ...fields])]
  const spare = all.filter((name) => !fields.includes(name)).slice(0, Math.max(0, CHIPS_MAX - fields.length))
  return (
    <fieldset class="history-chips" aria-label="Fields">
      {all
        .filter((name) => fields.includes(name) || spare.includes(name))
        .map((name) => (
          <button
            key={name}
            type="button"
            class="history-chip"
            aria-pressed={fields.includes(name)}
            onClick={() => toggle(fields, name)}
          >
            <Icon name={fields.includes(name) ? 'check' : 'plus'} />
            <Text value={name} max={40} />
          </button>
        ))}
      <Button small variant="ghost" icon="search" onClick={() => setOpen(true)}>
        Fields
      </Button>
      {isOpen && <FieldPicker fields={fields} all={all} onClose={() => setOpen(false)} />}
    </fieldset>
  )
}

/** The last field stays, because a link without fields means the default ones. */
function toggle(fields: readonly string[], name: string): void {
  const next = toggled(fields, name)
  if (next.length > 0 && next.length <= FIELDS_MAX) setQuery(fieldsQuery(next))
}

function FieldPicker({
  fields,
  all,
  onClose,
}: {
  fields: readonly string[]
  all: readonly string[]
  onClose(): void
}): VNode {
  const [text, setText] = useState('')
  const found = all.filter((name) => name.toLowerCase().includes(text.trim().toLowerCase())).slice(0, LISTED_MAX)
  const typed = splitFields(text).filter((name) => !all.includes(name))
  const options = [...found, ...typed].map((name) => ({
    value: name,
    label: <Text mono value={name} />,
    note: typed.includes(name) && 'As typed',
    isChosen: fields.includes(name),
    disabled: fields.length >= FIELDS_MAX && !fields.includes(name),
  }))
  return (
    <Picker
      multiple
      title="Fields"
      search="Search, or type a name such as a.b[0]"
      text={text}
      options={options}
      onClose={onClose}
      onSearch={setText}
      onPick={(name) => toggle(fields, name)}
    >
      {fields.length} of at most {FIELDS_MAX} fields. The list comes from a sample of the messages.
    </Picker>
  )
}

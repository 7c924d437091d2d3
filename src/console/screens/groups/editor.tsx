/** The dialogs that declare and change a group. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, type Result, useTenant } from '../../api/index.ts'
import { formatOption } from '../../options.ts'
import { navigate } from '../../router.ts'
import { Checkbox, FormDialog, naming, Select, Text, TextField, toast } from '../../ui/index.ts'

export type Group = Result<'GET /tenants/{tenant}/declared-groups'>['groups'][number]

type TextKey = 'orderKey' | 'window' | 'attemptsMax' | 'ackTimeoutSeconds' | 'messagesMax' | 'bytesMax'
/** The settings that the user has entered. The API parses their units, and supplies or keeps the others. */
type Changes = { [Key in TextKey]?: string } & {
  dropPolicy?: Group['dropPolicy']
  requireAcks?: boolean
  deadLetterPause?: boolean
}

export const DROP_POLICIES = {
  oldest: 'Drop the oldest',
  newest: 'Drop the newest',
  refuse: 'Refuse publishers',
} as const
const ORDER_KEYS = ['none', 'publisher', 'topic', 'level1', 'level2', 'level3']
const OF_TENANT = 'Tenant’s setting'

function withoutBlanks(changes: Changes): Changes {
  return Object.fromEntries(Object.entries(changes).filter(([, value]) => String(value).trim() !== ''))
}

export function CreateDialog({
  existing,
  onClose,
}: {
  existing?: Pick<Group, 'name' | 'filter'>
  onClose(): void
}): VNode {
  const tenant = useTenant()
  const [name, setName] = useState(existing?.name ?? '')
  const [filter, setFilter] = useState(existing?.filter ?? '')
  const [changes, setChanges] = useState<Changes>({ requireAcks: true })
  const create = async () => {
    const body = { name, filter, ...withoutBlanks(changes) }
    await call('POST /tenants/{tenant}/declared-groups', { params: { tenant }, body })
    toast('Group declared')
    navigate(['groups', name])
  }
  const hint = (
    <>
      Workers subscribe to <Text mono value={`$share/${name || 'NAME'}/${filter || 'FILTER'}`} />. If that group exists,
      it keeps its backlog.
    </>
  )
  return (
    <FormDialog title="Declare a group" action="Declare" onSubmit={create} onClose={onClose}>
      <TextField label="Name" required mono errors={/group name|"name"|already/} value={name} onChange={setName} />
      <TextField
        label="Topic filter"
        required
        mono
        holds="filters"
        placeholder="jobs/#"
        hint={hint}
        errors={naming('filter')}
        value={filter}
        onChange={setFilter}
      />
      <Fields group={null} changes={changes} onChange={setChanges} />
    </FormDialog>
  )
}

export function EditDialog({ group, onClose }: { group: Group; onClose(): void }): VNode {
  const [changes, setChanges] = useState<Changes>({})
  const { tenant, name } = group
  const save = async () => {
    await call('PUT /tenants/{tenant}/declared-groups/{name}', { params: { tenant, name }, body: changes })
    toast('Group saved')
  }
  const title = (
    <>
      Edit <Text value={name} />
    </>
  )
  return (
    <FormDialog title={title} action="Save" onSubmit={save} onClose={onClose}>
      <Fields group={group} changes={changes} onChange={setChanges} />
    </FormDialog>
  )
}

function Fields({
  group,
  changes,
  onChange,
}: {
  group: Group | null
  changes: Changes
  onChange(changes: Changes): void
}): VNode {
  const dropPolicy = changes.dropPolicy ?? group?.dropPolicy ?? 'refuse'
  const bind = (key: TextKey, unit = '') => ({
    required: group !== null,
    errors: naming(key),
    value: changes[key] ?? formatOption({ unit }, group?.[key]),
    onChange: (text: string) => onChange({ ...changes, [key]: text }),
  })
  return (
    <>
      <div class="fields">
        <TextField
          label="Ordering key"
          placeholder={OF_TENANT}
          suggestions={ORDER_KEYS}
          hint="none, publisher, topic, or a topic level such as level2."
          {...bind('orderKey')}
        />
        <TextField label="Window" placeholder="32" hint="Unacknowledged messages per worker." {...bind('window')} />
      </div>
      <div class="fields">
        <TextField
          label="Attempts"
          placeholder="5"
          hint="Then a message becomes a dead letter. 0 is no limit."
          {...bind('attemptsMax')}
        />
        <TextField
          label="Acknowledgement timeout"
          placeholder="0"
          hint="Seconds, or such as 2m. Set it above your longest job. 0 is no limit."
          {...bind('ackTimeoutSeconds')}
        />
      </div>
      <div class="fields">
        <TextField label="Maximum messages" placeholder={OF_TENANT} hint="0 is no limit." {...bind('messagesMax')} />
        <TextField
          label="Maximum size"
          placeholder={OF_TENANT}
          hint="Such as 512MiB. 0 is no limit."
          {...bind('bytesMax', 'bytes')}
        />
      </div>
      <Checkbox
        label="Require acknowledgements"
        hint="Refuses workers that subscribe with QoS 0, and sends every message with QoS 1."
        value={changes.requireAcks ?? group?.requireAcks ?? false}
        onChange={(requireAcks) => onChange({ ...changes, requireAcks })}
      />
      <Checkbox
        label="Pause between dead letters"
        hint="An outage of the workers then causes only a few dead letters."
        value={changes.deadLetterPause ?? group?.deadLetterPause ?? true}
        onChange={(deadLetterPause) => onChange({ ...changes, deadLetterPause })}
      />
      <Select<string>
        label="When full"
        options={Object.entries(DROP_POLICIES)}
        errors={naming('dropPolicy')}
        value={dropPolicy}
        onChange={(value) => onChange({ ...changes, dropPolicy: value as Group['dropPolicy'] })}
      />
    </>
  )
}

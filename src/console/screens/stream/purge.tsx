import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, type Input, usePoll } from '../../api/index.ts'
import { plural } from '../../format.ts'
import { filterProblem } from '../../name-problems.ts'
import { useRoute } from '../../router.ts'
import { FormDialog, naming, TextField, toast } from '../../ui/index.ts'
import type { Stream } from './common.tsx'
import { parseRange, problemOf, type TimeRange } from './range.ts'
import { TimeFields } from './time-range.tsx'

export function PurgeDialog({ stream: { tenant, name }, onClose }: { stream: Stream; onClose(): void }): VNode {
  const [filter, setFilter] = useState('')
  const [bounds, setBounds] = useState<TimeRange['bounds']>({ from: null, to: null })
  const [typed, setTyped] = useState('')
  const { zone } = parseRange(useRoute().query, 'all')
  const problem = problemOf(bounds)
  const purge = async () => {
    let total = 0
    let after: string | null = null
    do {
      const query: TimeRange['bounds'] & { filter: string; after: string | null } = { filter, ...bounds, after }
      const step = await call('DELETE /tenants/{tenant}/streams/{name}/messages', { params: { tenant, name }, query })
      total += step.purged
      after = step.next
    } while (after !== null)
    toast(`Purged ${plural(total, 'message')}`)
  }
  return (
    <FormDialog
      title="Purge messages"
      action="Purge messages"
      danger
      disabled={typed !== name || problem !== null}
      onSubmit={purge}
      onClose={onClose}
    >
      <p>
        This deletes the stored messages that match the filter and the times. An empty time sets no bound. It cannot be
        undone. Keep this tab open until it has finished.
      </p>
      <TextField
        label="Topic filter"
        required
        mono
        hint="# selects all messages."
        error={filterProblem(filter)}
        errors={naming('filter')}
        value={filter}
        onChange={setFilter}
      />
      <TimeFields bounds={bounds} problem={problem} zone={zone} onChange={setBounds} />
      {filter !== '' && filterProblem(filter) === null && problem === null && (
        <SelectedCount params={{ tenant, name }} query={{ filter, ...bounds }} />
      )}
      <TextField label={`Type ${name} to confirm`} mono value={typed} onChange={setTyped} />
    </FormDialog>
  )
}

/** Shows how many messages the purge would delete. One request counts for at most 2 s. */
function SelectedCount(input: Input<'GET /tenants/{tenant}/streams/{name}/count'>): VNode {
  const { data, error } = usePoll('GET /tenants/{tenant}/streams/{name}/count', input, { everyMs: null })
  const found = data && `This deletes ${data.next === null ? '' : 'at least '}${plural(data.messages, 'message')}.`
  return <p role="status">{error ? 'The messages could not be counted.' : (found ?? 'Counting…')}</p>
}

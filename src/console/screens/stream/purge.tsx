import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { endOfStored } from '../../../features/stream/stream-end.ts'
import { call, useLoad } from '../../api/index.ts'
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
  const params = { tenant, name }
  const isComplete = filter !== '' && filterProblem(filter) === null && problem === null
  /** Counts for at most 2 s. The selection ends after the newest message, so the purge keeps those that arrive later. */
  const count = async (signal: AbortSignal) => {
    const stream = await call('GET /tenants/{tenant}/streams/{name}', { params }, signal)
    if (stream.error !== undefined) throw new Error(stream.error)
    const end = endOfStored(stream)
    const selection = {
      filter,
      from: bounds.from,
      to: bounds.to !== null && end !== null && bounds.to < end ? bounds.to : end,
    }
    if (end === null || problemOf(selection) !== null) return { selection, messages: 0, next: null }
    return {
      selection,
      ...(await call('GET /tenants/{tenant}/streams/{name}/count', { params, query: selection }, signal)),
    }
  }
  const { data: counted, error } = useLoad(isComplete ? JSON.stringify([filter, bounds]) : null, count, {
    everyMs: null,
  })
  const found =
    counted && `This deletes ${counted.next === null ? '' : 'at least '}${plural(counted.messages, 'message')}.`
  const purge = async () => {
    let total = 0
    let after: string | null = null
    do {
      const query: TimeRange['bounds'] & { filter: string; after: string | null } = { ...counted!.selection, after }
      const step = await call('DELETE /tenants/{tenant}/streams/{name}/messages', { params, query })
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
      disabled={typed !== name || counted === undefined || (counted.messages === 0 && counted.next === null)}
      onSubmit={purge}
      onClose={onClose}
    >
      <p>
        This deletes the stored messages that match the filter and the times. An empty date sets no bound. It cannot be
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
      {isComplete && <p role="status">{error ? 'The messages could not be counted.' : (found ?? 'Counting…')}</p>}
      <TextField label={`Type ${name} to confirm`} mono value={typed} onChange={setTyped} />
    </FormDialog>
  )
}

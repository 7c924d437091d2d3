import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, type Result, usePoll } from '../../api/index.ts'
import { UNKNOWN } from '../../format.ts'
import { useRoute } from '../../router.ts'
import {
  Button,
  Card,
  Checkbox,
  type Column,
  confirmAction,
  Empty,
  FormDialog,
  Loaded,
  Pager,
  Select,
  Table,
  Text,
  TextField,
  toast,
} from '../../ui/index.ts'
import type { ClientKey } from './session.tsx'

type Subscription = Result<'POST /tenants/{tenant}/sessions/{client}/subscriptions'>
type Draft = Subscription & { qos: 0 | 1 | 2; retainHandling: 0 | 2 }

const NEW: Subscription = { filter: '', qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 }
/** The values of the Retain Handling option (MQTT 5.0 3.8.3.1). */
const SEND_RETAINED = 0
const SKIP_RETAINED = 2

export function Subscriptions({ of }: { of: ClientKey }): VNode {
  const { after } = useRoute().query
  const query = { limit: 50, ...(after !== undefined && { after }) }
  const page = usePoll('GET /tenants/{tenant}/sessions/{client}/subscriptions', { params: of, query }, { keep: true })
  const [edited, setEdited] = useState<Subscription | null>(null)
  const mayEdit = can('POST /tenants/{tenant}/sessions/{client}/subscriptions')
  const remove = (filter: string) =>
    confirmAction({
      title: 'Remove this subscription?',
      message: (
        <>
          The client no longer receives messages for <Text value={filter} mono />, and is not notified.
        </>
      ),
      action: 'Remove',
      run: () => call('DELETE /tenants/{tenant}/sessions/{client}/subscriptions', { params: of, query: { filter } }),
      done: 'Subscription removed',
    })
  const columns: (Column<Subscription> | false)[] = [
    { header: 'Topic filter', cell: ({ filter }) => <Text value={filter} mono /> },
    { header: 'QoS', cell: ({ qos }) => qos },
    { header: 'Options', wide: true, cell: (row) => optionsOf(row) || <span class="muted">{UNKNOWN}</span> },
    mayEdit && {
      header: 'Actions',
      kind: 'actions',
      cell: (row) => (
        <>
          <Button small variant="ghost" icon="edit" label="Edit subscription" onClick={() => setEdited(row)} />
          <Button small variant="ghost" icon="trash" label="Remove subscription" onClick={() => remove(row.filter)} />
        </>
      ),
    },
  ]
  const add = mayEdit && (
    <Button variant="primary" icon="plus" onClick={() => setEdited(NEW)}>
      Add subscription
    </Button>
  )
  return (
    <Card flush title="Subscriptions" description="Changes act as if the client had sent them." actions={add}>
      <Loaded resource={page}>
        {({ subscriptions, next }) => (
          <>
            <Table
              label="Subscriptions"
              rows={subscriptions}
              rowKey={({ filter }) => filter}
              columns={columns}
              empty={
                <Empty icon="topics" title="No subscriptions">
                  This client receives no messages until it has one.
                </Empty>
              }
            />
            <Pager rows={subscriptions} next={next} />
          </>
        )}
      </Loaded>
      {edited && <SubscriptionDialog of={of} initial={edited} onClose={() => setEdited(null)} />}
    </Card>
  )
}

function optionsOf({ noLocal, retainAsPublished, subscriptionId }: Subscription): string {
  const options = [
    noLocal && 'No Local',
    retainAsPublished && 'Retain As Published',
    subscriptionId > 0 && `Identifier ${subscriptionId}`,
  ]
  return options.filter(Boolean).join(', ')
}

function SubscriptionDialog({
  of,
  initial,
  onClose,
}: {
  of: ClientKey
  initial: Subscription
  onClose(): void
}): VNode {
  const isNew = initial === NEW
  const [draft, setDraft] = useState<Draft>({
    ...initial,
    qos: initial.qos as Draft['qos'],
    retainHandling: isNew ? SEND_RETAINED : SKIP_RETAINED,
  })
  const change = (changes: Partial<typeof draft>) => setDraft({ ...draft, ...changes })
  const save = async () => {
    const { qos } = await call('POST /tenants/{tenant}/sessions/{client}/subscriptions', { params: of, body: draft })
    toast(qos === draft.qos ? 'Subscription saved' : `Subscription saved with QoS ${qos}, the highest allowed`)
  }
  return (
    <FormDialog
      title={isNew ? 'Add subscription' : 'Edit subscription'}
      action="Save"
      onSubmit={save}
      onClose={onClose}
    >
      {isNew ? (
        <TextField
          label="Topic filter"
          errors={/"filter"|^Cannot subscribe/}
          holds="filters"
          mono
          required
          placeholder="sensors/+/temperature"
          value={draft.filter}
          onChange={(filter) => change({ filter })}
        />
      ) : (
        <Text value={draft.filter} mono />
      )}
      <Select
        label="QoS"
        value={String(draft.qos)}
        options={[
          ['0', '0: at most once'],
          ['1', '1: at least once'],
          ['2', '2: exactly once'],
        ]}
        onChange={(qos) => change({ qos: Number(qos) as Draft['qos'] })}
      />
      <Checkbox
        label="No Local"
        hint="Skip the client’s own messages."
        value={draft.noLocal}
        onChange={(noLocal) => change({ noLocal })}
      />
      <Checkbox
        label="Retain As Published"
        hint="Keep the RETAIN flag of live messages."
        value={draft.retainAsPublished}
        onChange={(retainAsPublished) => change({ retainAsPublished })}
      />
      <Checkbox
        label="Send retained messages now"
        hint="Only if the client is connected."
        value={draft.retainHandling === SEND_RETAINED}
        onChange={(send) => change({ retainHandling: send ? SEND_RETAINED : SKIP_RETAINED })}
      />
    </FormDialog>
  )
}

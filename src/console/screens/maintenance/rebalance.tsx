import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, refreshAll, usePoll } from '../../api/index.ts'
import { formatCount, plural } from '../../format.ts'
import { Button, FormDialog, Loaded, Notice, naming, Table, Text, TextField, toast } from '../../ui/index.ts'

const total = (values: readonly number[]) => values.reduce((sum, value) => sum + value, 0)
const numberOf = (text: string) => (text === '' ? undefined : Number(text))

/**
 * The dialog that starts a rebalance of client connections. It previews how many clients would be moved off each node.
 */
export function RebalanceDialog({ onClose }: { onClose(): void }): VNode {
  const [spread, setSpread] = useState('')
  const [rate, setRate] = useState('')
  const spreadPercent = numberOf(spread)
  const preview = usePoll('GET /rebalance', { query: { spreadPercent } }, { keep: true })
  const excess = total(preview.data?.nodes.map((node) => node.excess) ?? [])
  const submit = async () => {
    const { nodes } = await call('POST /rebalance', { body: { spreadPercent, perSecond: numberOf(rate) } })
    toast(`Moving ${plural(total(nodes.map((node) => node.excess)), 'client')}`)
  }
  return (
    <FormDialog
      title="Rebalance clients?"
      action="Rebalance"
      disabled={excess === 0}
      onSubmit={submit}
      onClose={onClose}
    >
      <p>Nodes with too many clients disconnect the excess, so that those clients reconnect to other nodes.</p>
      <div class="fields">
        <TextField
          label="Allowed excess, in %"
          errors={naming('spreadPercent')}
          type="number"
          min={0}
          max={10_000}
          placeholder={String(preview.data?.spreadPercent ?? '')}
          value={spread}
          onChange={setSpread}
        />
        <TextField
          label="Clients per second"
          errors={naming('perSecond')}
          type="number"
          min={1}
          max={100_000}
          placeholder={String(preview.data?.perSecond ?? '')}
          value={rate}
          onChange={setRate}
        />
      </div>
      <Loaded resource={preview}>
        {({ nodes }) => (
          <>
            <Table
              label="Clients to move"
              rows={nodes}
              rowKey={({ id }) => id}
              empty={null}
              columns={[
                { header: 'Node', cell: ({ name, error }) => <Text value={error ? `${name} (${error})` : name} /> },
                { header: 'Clients', kind: 'number', cell: ({ connections }) => formatCount(connections) },
                { header: 'To move', kind: 'number', cell: (node) => formatCount(node.excess) },
              ]}
            />
            {excess === 0 && <Notice tone="ok">The clients are balanced. There is nothing to move.</Notice>}
          </>
        )}
      </Loaded>
    </FormDialog>
  )
}

/** Shows the progress of a rebalance of client connections. Renders nothing if none is running. */
export function RebalanceProgress(): VNode | null {
  const { data } = usePoll('GET /rebalance')
  const moving = data?.nodes.filter((node) => node.error === null).map((node) => node.moving) ?? []
  const left = total(moving.map((each) => each.left))
  if (left === 0) return null
  const cancel = async () => {
    await call('DELETE /rebalance')
    refreshAll()
  }
  const action = can('DELETE /rebalance') && (
    <Button small onClick={cancel}>
      Cancel rebalance
    </Button>
  )
  return (
    <Notice title="Rebalancing." action={action}>
      {plural(total(moving.map((each) => each.moved)), 'client')} moved, {formatCount(left)} to go.
    </Notice>
  )
}

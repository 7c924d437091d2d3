import type { VNode } from 'preact'
import { Badge, Card, Notice, Table, Text } from '../../ui/index.ts'
import type { Overview } from './health.tsx'

export function WaitingChanges({ overview: { settings } }: { overview: Overview }): VNode | null {
  const waiting = settings?.stored?.filter(({ waitsFor }) => waitsFor.length > 0) ?? []
  if (waiting.length === 0) return null
  return (
    <Notice tone="warn" title="A change of the configuration waits for other nodes.">
      {waiting.map(({ key, message }) => (
        <p key={key}>
          <Text value={message} max={1000} />
        </p>
      ))}
    </Notice>
  )
}

/** The values that the cluster has stored from configuration files. */
export function StoredValues({ overview: { settings } }: { overview: Overview }): VNode | null {
  if (!settings?.storedCount) return null
  const { stored, storedCount } = settings
  const part = storedCount > stored.length && <Badge tone="info">{`${stored.length} of ${storedCount}`}</Badge>
  return (
    <Card title="Configuration in force" actions={part} flush>
      <Table
        label="Configuration in force"
        rows={stored}
        rowKey={({ key }) => key}
        empty={null}
        columns={[
          { header: 'Key', cell: ({ key }) => <Text value={key} /> },
          { header: 'Value', cell: ({ value }) => <Text value={value || 'not shown'} /> },
          { header: 'Source', cell: ({ source, origin }) => <Text value={origin ? `file of ${origin}` : source} /> },
          { header: 'File differs on', cell: ({ differing }) => <Text value={differing.join(', ') || 'no node'} /> },
        ]}
      />
    </Card>
  )
}

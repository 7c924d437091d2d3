import type { VNode } from 'preact'
import { can, type Result, usePoll } from '../../api/index.ts'
import { formatBytes, formatCompact, formatCount, UNKNOWN } from '../../format.ts'
import { href } from '../../router.ts'
import { Card, type Column, Icon, Loaded, Meter, Notice, SilentNodes, Table, visible } from '../../ui/index.ts'

export type Quota = Result<'GET /tenants/{tenant}/quotas'>['quotas'][number]

/**
 * A quota is reported as nearly used up once this fraction of it is used. Its usage bar turns amber at the same point.
 */
const NEARLY_FULL = 0.8

const LABELS: Readonly<Record<string, string>> = {
  connections: 'Connections',
  sessionMemoryBytes: 'Connection memory',
  persistentSessions: 'Persistent sessions',
  persistentSessionBytes: 'Queued bytes',
  transientSubscriptions: 'Transient subscriptions',
  persistentSubscriptions: 'Persistent subscriptions',
  sharedSubscriptions: 'Shared group members',
  retainTopics: 'Retained topics',
  retainBytes: 'Retained bytes',
  streamBytes: 'Stream bytes',
  streams: 'Streams',
  partitionsPerStream: 'Partitions of the largest stream',
  declaredGroups: 'Declared groups',
  connectors: 'Connectors',
  rules: 'Message rules',
  ruleBytes: 'Size of the message rules',
  users: 'Users',
  roles: 'User roles',
  tokens: 'API tokens',
  bans: 'Bans',
  connectsPerSecond: 'Connects',
  inboundBytesPerSecond: 'Bytes in',
  inboundMessagesPerSecond: 'Messages in',
  transientSubscribesPerSecond: 'Transient subscribes',
  persistentSubscribesPerSecond: 'Persistent subscribes',
  transientUnsubscribesPerSecond: 'Transient unsubscribes',
  persistentUnsubscribesPerSecond: 'Persistent unsubscribes',
  transientFanoutBytesPerSecond: 'Bytes to transient sessions',
  persistentFanoutBytesPerSecond: 'Bytes to persistent sessions',
  retainSetsPerSecond: 'Retained messages stored',
  retainSetBytesPerSecond: 'Retained bytes stored',
  retainMatchesPerSecond: 'Retained messages sent',
  retainMatchBytesPerSecond: 'Retained bytes sent',
}

export function labelOf({ name }: Quota): string {
  return LABELS[name] ?? name
}

/**
 * Returns the fraction of a quota that is used, or null if there is no limit or the usage is unknown. A quota with a
 * limit of 0 counts as fully used.
 */
function shareOf({ used, limit }: Quota): number | null {
  if (used === null || limit === null) return null
  return limit === 0 ? 1 : used / limit
}

/** A limit of 0 turns a feature off, as in a plan without streams. That needs no attention while nothing is in use. */
function isTurnedOff({ used, limit }: Quota): boolean {
  return limit === 0 && used === 0
}

export function fullestOf(quotas: readonly Quota[]): Quota | undefined {
  return quotas
    .filter((quota) => shareOf(quota) !== null && !isTurnedOff(quota))
    .sort((a, b) => shareOf(b)! - shareOf(a)!)[0]
}

function formatAmount({ name, kind }: Quota, amount: number | null): string {
  if (amount === null) return UNKNOWN
  const format = name.includes('Bytes') ? formatBytes : amount >= 1e6 ? formatCompact : formatCount
  return `${format(amount)}${kind === 'rate' ? '/s' : ''}`
}

/** Shows a quota's usage and limit, such as `8 / 10`. Shows only the usage if there is no limit. */
export function QuotaUsage({ quota }: { quota: Quota }): VNode {
  return (
    <>
      {formatAmount(quota, quota.used)}
      {quota.limit !== null && <span class="muted"> / {formatAmount(quota, quota.limit)}</span>}
    </>
  )
}

export function QuotaShare({ quota }: { quota: Quota }): VNode {
  if (isTurnedOff(quota)) return <span class="muted">Not allowed</span>
  const share = shareOf(quota)
  if (share === null) return <span class="muted">{quota.limit === null ? 'No limit' : 'Unknown'}</span>
  return (
    <div class="tenants-share">
      <Meter label={labelOf(quota)} value={share} max={1} />
      <span>{share > 0 && share < 0.01 ? '<1' : Math.floor(share * 100)} %</span>
    </div>
  )
}

export function Quotas({ tenant }: { tenant: string }): VNode {
  const usage = usePoll('GET /tenants/{tenant}/quotas', { params: { tenant } })
  const columns: (Column<Quota> | false)[] = [
    { header: 'Resource', cell: labelOf },
    { header: 'Used', kind: 'number', cell: (quota) => <QuotaUsage quota={quota} /> },
    { header: 'Quota', cell: (quota) => <QuotaShare quota={quota} /> },
    can('PUT /tenants/{tenant}/settings') && {
      header: 'Actions',
      kind: 'actions',
      wide: true,
      cell: (quota) => (
        <a
          class="button ghost small"
          aria-label={`Change the limit of ${visible(labelOf(quota))}`}
          title="Change the limit"
          href={href(['tenants', tenant, 'settings'], { search: `${quota.name}Max` })}
        >
          <Icon name="edit" />
        </a>
      ),
    },
  ]
  return (
    <Loaded resource={usage}>
      {({ quotas, silent }) => {
        const full = quotas.filter((quota) => (shareOf(quota) ?? 0) >= NEARLY_FULL && !isTurnedOff(quota))
        const card = (kind: Quota['kind'], title: string, description: string) => (
          <Card flush title={title} description={description}>
            <Table
              label={title}
              rows={quotas.filter((quota) => quota.kind === kind)}
              rowKey={(row) => row.name}
              columns={columns}
              empty={null}
            />
          </Card>
        )
        return (
          <>
            <SilentNodes nodes={silent} />
            {full.length > 0 && (
              <Notice tone="warn" title={`At or near the limit: ${full.map(labelOf).join(', ')}.`}>
                Above a quota, requests are refused or delayed. Raise the limit, or reduce the load.
              </Notice>
            )}
            <div class="grid tenants-usage">
              {card('total', 'Totals', 'In use now')}
              {card('rate', 'Rates', 'Over the last second')}
            </div>
          </>
        )
      }}
    </Loaded>
  )
}

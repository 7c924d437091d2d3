import type { VNode } from 'preact'
import { isConnectorDown } from '../../../domain/connector-health.ts'
import { call, useLoad } from '../../api/index.ts'
import { plural } from '../../format.ts'
import { href } from '../../router.ts'
import { Notice, Text } from '../../ui/index.ts'
import { type Connector, State } from './status.tsx'

const EVERY_MS = 10_000
const LISTED_MAX = 5

/** Loads the connectors of one tenant, or of all if `tenant` is null. */
export function useConnectors(tenant: string | null): readonly Connector[] {
  const load = (signal: AbortSignal) => call('GET /connectors', { scope: tenant }, signal)
  return useLoad(JSON.stringify(['connector-problems', tenant]), load, { everyMs: EVERY_MS }).data?.connectors ?? []
}

/** Names the connectors that are down. */
export function ConnectorProblems({
  connectors,
  withTenant,
}: {
  connectors: readonly Connector[]
  withTenant: boolean
}): VNode | null {
  const down = connectors.filter(isConnectorDown)
  if (down.length === 0) return null
  return (
    <Notice tone="warn" title="Connectors are not delivering.">
      {down.slice(0, LISTED_MAX).map(({ tenant: owner, name, state, backlog, refusal }) => (
        <p key={`${owner} ${name}`}>
          <a href={href(['connectors', name], { tenant: owner })}>
            <Text mono value={name} />
          </a>{' '}
          {withTenant && <Text value={`of ${owner}`} />} <State state={state} />{' '}
          {backlog !== null && `${plural(backlog.messages, 'message')} queued`}
          {refusal && <Text value={` ${refusal}`} max={200} />}
        </p>
      ))}
      {down.length > LISTED_MAX && <p>Further connectors are not shown.</p>}
    </Notice>
  )
}

import type { VNode } from 'preact'
import { isConnectorDown } from '../../../model/connector-health.ts'
import { call, useLoad } from '../../api/index.ts'
import { plural } from '../../format.ts'
import { href } from '../../router.ts'
import { Notice, Text } from '../../ui/index.ts'
import { State } from './status.tsx'

const EVERY_MS = 10_000
const LISTED_MAX = 5

/** Names the connectors that are down, of one tenant or of all if `tenant` is null. */
export function ConnectorProblems({ tenant }: { tenant: string | null }): VNode | null {
  const load = (signal: AbortSignal) => call('GET /connectors', { scope: tenant }, signal)
  const { data } = useLoad(JSON.stringify(['connector-problems', tenant]), load, { everyMs: EVERY_MS })
  const down = data?.connectors.filter(isConnectorDown) ?? []
  if (down.length === 0) return null
  return (
    <Notice tone="warn" title="Connectors are not delivering.">
      {down.slice(0, LISTED_MAX).map(({ tenant: owner, name, state, backlog }) => (
        <p key={`${owner} ${name}`}>
          <a href={href(['connectors', name], { tenant: owner })}>
            <Text mono value={name} />
          </a>{' '}
          {tenant === null && <Text value={`of ${owner}`} />} <State state={state} />{' '}
          {backlog !== null && `${plural(backlog.messages, 'message')} queued`}
        </p>
      ))}
      {down.length > LISTED_MAX && <p>Further connectors are not shown.</p>}
    </Notice>
  )
}

/**
 * Components that show a connector's state and actions. Both the connector list and a connector's own page use them.
 */
import type { VNode } from 'preact'
import { call, can, type Result, refreshAll } from '../../api/index.ts'
import { Badge, Button, confirmAction, Text, type Tone, toast, visible } from '../../ui/index.ts'

export type Connector = Result<'GET /connectors'>['connectors'][number]

const TONES: Readonly<Record<Connector['state'], Tone>> = {
  connected: 'ok',
  starting: 'info',
  connecting: 'info',
  paused: 'neutral',
  stalled: 'warn',
  unknown: 'warn',
  retrying: 'bad',
  unassigned: 'bad',
}

export function State({ state }: Pick<Connector, 'state'>): VNode {
  return <Badge tone={TONES[state]}>{state[0]!.toUpperCase() + state.slice(1)}</Badge>
}

export function isFailing({ state, refusal }: Connector): boolean {
  return Boolean(refusal) || TONES[state] === 'bad' || TONES[state] === 'warn'
}

export function PauseButton({ connector, small = false }: { connector: Connector; small?: boolean }): VNode | null {
  if (!can('POST /tenants/{tenant}/connectors/{name}/pause')) return null
  const { tenant, name, paused } = connector
  const input = { params: { tenant, name } }
  const resume = async () => {
    await call('POST /tenants/{tenant}/connectors/{name}/resume', input)
    toast('Connector resumed')
    refreshAll()
  }
  const pause = () =>
    confirmAction({
      title: (
        <>
          Pause <Text value={name} />?
        </>
      ),
      message: 'It disconnects from the external system. Outbound messages are queued until its backlog is full.',
      action: 'Pause connector',
      run: () => call('POST /tenants/{tenant}/connectors/{name}/pause', input),
      done: 'Connector paused',
    })
  const verb = paused ? 'Resume' : 'Pause'
  return (
    <Button
      small={small}
      icon={paused ? 'play' : 'pause'}
      label={`${verb} ${visible(name)}`}
      onClick={paused ? resume : pause}
    >
      <span class={small ? 'wide' : undefined}>{verb}</span>
    </Button>
  )
}

/** The loading, empty, error and stale states that all screens share. */
import type { ComponentChildren, VNode } from 'preact'
import type { Resource } from '../api/index.ts'
import { plural } from '../format.ts'
import { Button } from './button.tsx'
import { Icon, type IconName } from './icon.tsx'
import type { Tone } from './layout.tsx'
import { Text, Time } from './text.tsx'

interface NoticeProps {
  tone?: Exclude<Tone, 'neutral'>
  title?: ComponentChildren
  action?: ComponentChildren
  children?: ComponentChildren
}

export function Notice({ tone = 'info', title, action, children }: NoticeProps): VNode {
  return (
    <div class={`notice tone-${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <Icon name={tone} />
      <div>
        {title && <strong>{title} </strong>}
        {children}
      </div>
      {action}
    </div>
  )
}

/** The placeholder for a view that has no data. `children` is a hint on what the user can do next. */
export function Empty(props: Omit<NoticeProps, 'tone'> & { icon?: IconName }): VNode {
  return (
    <div class="empty">
      <Icon name={props.icon ?? 'search'} />
      <strong>{props.title}</strong>
      {props.children && <p>{props.children}</p>}
      {props.action}
    </div>
  )
}

export function Loading(): VNode {
  return (
    <div class="empty loading" role="status">
      <span class="spinner" />
      Loading…
    </div>
  )
}

interface LoadedProps<Data> {
  resource: Resource<Data>
  children: (data: Data) => ComponentChildren
}

/**
 * Shows data from an API request once it has arrived. If a later refresh fails, the old data stays visible and is
 * marked with its age.
 */
export function Loaded<Data>({ resource, children }: LoadedProps<Data>): VNode {
  const { data, error, updatedAt, refresh } = resource
  const reason = error && <Text value={error.message} max={1000} />
  if (data === undefined) {
    if (error === null) return <Loading />
    const retry = (
      <Button small onClick={refresh}>
        Retry
      </Button>
    )
    return (
      <Notice tone="bad" title={error.status === 404 ? 'Not found.' : 'Could not load this.'} action={retry}>
        {reason}
      </Notice>
    )
  }
  return (
    <>
      {error && (
        <Notice tone="warn" title="Stale data.">
          Last updated <Time at={updatedAt} />. {error.code !== 'UNREACHABLE' && reason}
        </Notice>
      )}
      {children(data)}
    </>
  )
}

/** Names the nodes whose data is missing from a cluster-wide response. */
export function SilentNodes({ nodes }: { nodes: readonly (string | { node: string })[] | undefined }): VNode | null {
  if (nodes === undefined || nodes.length === 0) return null
  const names = nodes.map((each) => (typeof each === 'string' ? each : each.node))
  return (
    <Notice tone="warn" title={`${plural(names.length, 'node')} did not respond.`}>
      Data from <Text value={names.join(', ')} /> is missing here.
    </Notice>
  )
}

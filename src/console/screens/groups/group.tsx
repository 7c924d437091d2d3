import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, usePoll, useTenant } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration, plural } from '../../format.ts'
import { href, navigate } from '../../router.ts'
import {
  Badge,
  Button,
  Card,
  CopyButton,
  confirmAction,
  Details,
  Loaded,
  Notice,
  Page,
  Text,
  Time,
} from '../../ui/index.ts'
import { DeadLetters } from '../dead-letters/dead-letters.tsx'
import { ProblemBadges, ProblemNotices } from '../queues/problems.tsx'
import { Consumers, Statistics } from '../queues/queue.tsx'
import { DROP_POLICIES, EditDialog, type Group } from './editor.tsx'

export function GroupPage({ name }: { name: string }): VNode {
  const details = usePoll('GET /tenants/{tenant}/declared-groups/{name}', { params: { tenant: useTenant(), name } })
  const { data } = details
  const description = data && (
    <>
      Workers subscribe to <Text mono value={data.subscription} /> <CopyButton value={data.subscription} />
    </>
  )
  return (
    <Page
      back={{ href: href(['groups']), label: 'Groups' }}
      title={<Text value={name} />}
      description={description}
      actions={data && <Actions group={data} />}
    >
      <Loaded resource={details}>
        {(group) => (
          <>
            {group.queue === null ? (
              <Notice tone="bad" title="The queue cannot be read.">
                <Text value={group.error ?? ''} max={1000} />
              </Notice>
            ) : (
              <>
                <ProblemNotices queue={group.queue} />
                <Statistics queue={group.queue} />
                <DeadLetters
                  path="/tenants/{tenant}/declared-groups/{name}/dead-letters"
                  tenant={group.tenant}
                  name={group.name}
                  description="Messages that have used up their attempts. Later jobs have overtaken them, so a retry runs them out of order. Where order matters most, set the attempts to 0."
                />
              </>
            )}
            <Settings group={group} />
            {group.queue && <Consumers members={group.queue.members} />}
          </>
        )}
      </Loaded>
    </Page>
  )
}

export function State({ group: { state, queue } }: { group: Group }): VNode {
  if (state === 'starting') return <Badge tone="info">Starting</Badge>
  if (queue === null) return <Badge tone="bad">Unavailable</Badge>
  if (queue.stuck || queue.pausedUntil || queue.refusing || queue.usesQos0 || queue.deadLetters > 0)
    return <ProblemBadges queue={queue} />
  return <Badge tone="ok">Collecting</Badge>
}

function Actions({ group }: { group: Group }): VNode {
  const [isEditing, setEditing] = useState(false)
  const isEditable = group.declaredBy.length === 0
  return (
    <>
      <State group={group} />
      <a class="button" href={href(['queues', group.subscription], { kind: 'group' })}>
        Queued messages
      </a>
      {isEditable && can('PUT /tenants/{tenant}/declared-groups/{name}') && (
        <Button icon="edit" onClick={() => setEditing(true)}>
          Edit
        </Button>
      )}
      {isEditable && can('DELETE /tenants/{tenant}/declared-groups/{name}') && (
        <Button variant="danger" icon="trash" onClick={() => confirmDelete(group)}>
          Delete
        </Button>
      )}
      {isEditing && <EditDialog group={group} onClose={() => setEditing(false)} />}
    </>
  )
}

function Settings({ group }: { group: Group }): VNode {
  const { declaredBy, attemptsMax, ackTimeoutSeconds } = group
  const source = declaredBy.length > 0 && (
    <>
      The configuration file of <Text value={declaredBy.join(', ')} /> defines this group. Change it there.
    </>
  )
  return (
    <Card title="Settings" description={source}>
      <Details
        items={[
          ['Ordering key', group.orderKey],
          ['Window', formatCount(group.window)],
          ['Attempts', attemptsMax || 'Unlimited'],
          ['Acknowledgement timeout', ackTimeoutSeconds === 0 ? 'None' : formatDuration(ackTimeoutSeconds * 1_000)],
          ['Acknowledgements', group.requireAcks ? 'Required' : 'Optional'],
          ['Pause between dead letters', group.deadLetterPause ? 'On' : 'Off'],
          ['Limit', formatLimits(group)],
          ['When full', DROP_POLICIES[group.dropPolicy]],
          ['Created', <Time at={group.createdAt} />],
        ]}
      />
    </Card>
  )
}

function confirmDelete({ tenant, name, queue }: Group): void {
  const contents = queue
    ? `${plural(queue.messages, 'message')} and ${plural(queue.deadLetters, 'dead letter')}`
    : 'messages and dead letters'
  confirmAction({
    title: 'Delete this group?',
    message: `Its ${contents} are deleted. This cannot be undone.`,
    action: 'Delete group',
    typed: name,
    run: async () => {
      await call('DELETE /tenants/{tenant}/declared-groups/{name}', { params: { tenant, name } })
      navigate(['groups'])
    },
    done: 'Group deleted',
  })
}

function formatLimits({ messagesMax, bytesMax }: { messagesMax: number; bytesMax: number }): string {
  const limits = [messagesMax > 0 && plural(messagesMax, 'message'), bytesMax > 0 && formatBytes(bytesMax)]
  return limits.filter(Boolean).join(' or ') || 'None'
}

import type { ComponentChildren, VNode } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { describeEffect } from '../../../domain/rule-effects.ts'
import { type Result, usePoll, useTenant } from '../../api/index.ts'
import { formatCount, plural } from '../../format.ts'
import { topicProblem } from '../../name-problems.ts'
import { href, useQueryParam } from '../../router.ts'
import { Badge, Button, Card, Empty, Loaded, Notice, SilentNodes, Table, Text, TextField } from '../../ui/index.ts'

type Explanation = Result<'GET /tenants/{tenant}/explain'>
type Receiver = Explanation['receivers'][number]
type Withheld = Explanation['withheld'][number]
type NearMiss = Explanation['nearMisses'][number]

const KINDS = {
  clients: 'Clean session',
  session: 'Persistent session',
  group: 'Shared group',
  connector: 'Connector',
  stream: 'Stream',
  plugin: 'Plugin',
}

const DIFFERENCES = { tenant: 'Tenant', 'leading-slash': 'Leading slash', 'letter-case': 'Letter case' }

export function ReceiverSearch(): VNode {
  const [topic, setTopic] = useQueryParam('topic')
  const [draft, setDraft] = useState(topic)
  // A deferred effect would erase what is typed before it runs.
  useLayoutEffect(() => setDraft(topic), [topic])
  const submit = (event: Event) => {
    event.preventDefault()
    if (topicProblem(draft) === null) setTopic(draft)
  }
  return (
    <Card flush>
      <form class="toolbar topics-form" onSubmit={submit}>
        <TextField
          label="Topic"
          error={topicProblem(draft)}
          holds="name"
          hideLabel
          mono
          required
          placeholder="Topic"
          value={draft}
          onChange={setDraft}
        />
        <Button submit icon="search">
          Find receivers
        </Button>
      </form>
      {topic === '' ? (
        <Empty title="Who receives this topic?">
          Enter a topic without wildcards to see the clients, groups, connectors and streams that a message would reach.
        </Empty>
      ) : (
        <Receivers topic={topic} />
      )}
    </Card>
  )
}

export function Receivers({ topic }: { topic: string }): VNode {
  const tenant = useTenant()
  const explanation = usePoll('GET /tenants/{tenant}/explain', { params: { tenant }, query: { topic } })
  return (
    <Loaded resource={explanation}>
      {({
        receivers,
        complete,
        more,
        silent,
        notes = [],
        rules = [],
        withheld = [],
        unchecked = 0,
        nearMisses = [],
        nearMissesComplete = true,
      }) => (
        <>
          <SilentNodes nodes={silent} />
          {!complete && (
            <Notice tone="warn">
              The node cannot confirm that it knows all subscriptions, so some may be missing.
            </Notice>
          )}
          {[...notes.map((note) => `${note}.`), ...rules.map(describeEffect)].map((step) => (
            <Notice key={step} tone="info">
              <Text value={step} max={1000} />
            </Notice>
          ))}
          <Table<Receiver>
            label="Receivers"
            rows={receivers}
            rowKey={(_, index) => index}
            empty={
              <Empty title="No receivers">
                {notes.length + rules.length === 0 &&
                  'No subscription matches this topic. Check its spelling and the tenant.'}
              </Empty>
            }
            columns={[
              {
                header: 'Receiver',
                cell: (row) => (
                  <>
                    {nameOf(row, withheld)}
                    <small>
                      {KINDS[row.kind]}
                      {row.conditional && ', some messages'}
                      {row.topic !== undefined && (
                        <>
                          , on <Text mono value={row.topic} />
                        </>
                      )}
                    </small>
                  </>
                ),
              },
              { header: 'Filter', cell: (row) => <Text mono value={row.filter} /> },
              { header: 'Node', wide: true, cell: nodeOf },
              {
                header: 'Backlog',
                kind: 'number',
                cell: (row) => formatCount('queuedMessages' in row ? row.queuedMessages : null),
              },
            ]}
          />
          {more > 0 && <div class="pager muted">{plural(more, 'further receiver')} not listed.</div>}
          {unchecked > 0 && (
            <div class="pager muted">The permissions of {plural(unchecked, 'client')} could not be checked.</div>
          )}
          {withheld.length > 0 && <WithheldClients rows={withheld} />}
          {nearMisses.length > 0 && <NearMisses rows={nearMisses} />}
          {!nearMissesComplete && <div class="pager muted">The search for near misses was incomplete.</div>}
        </>
      )}
    </Loaded>
  )
}

function WithheldClients({ rows }: { rows: readonly Withheld[] }): VNode {
  return (
    <Table<Withheld>
      label="Withheld"
      empty={null}
      rows={rows}
      rowKey={(_, index) => index}
      columns={[
        { header: 'Withheld from', cell: ({ client }) => <ClientLink client={client} /> },
        { header: 'Reason', cell: ({ rule }) => <Text value={rule} /> },
      ]}
    />
  )
}

function NearMisses({ rows }: { rows: readonly NearMiss[] }): VNode {
  return (
    <Table<NearMiss>
      label="Near misses"
      empty={null}
      rows={rows}
      rowKey={(_, index) => index}
      columns={[
        {
          header: 'Near miss',
          cell: ({ kind, name }) => (
            <>
              <Text mono value={name || 'HTTP subscriber'} />
              <small>{kind === 'client' ? 'Client' : KINDS[kind]}</small>
            </>
          ),
        },
        { header: 'Filter', cell: ({ filter }) => <Text mono value={filter} /> },
        { header: 'Tenant', cell: ({ tenant }) => <Text value={tenant} /> },
        { header: 'Differs in', cell: ({ differences }) => differences.map((each) => DIFFERENCES[each]).join(', ') },
      ]}
    />
  )
}

export function ClientLink({ client }: { client: string }): VNode {
  return (
    <a class="topics-link" href={href(['clients', client])}>
      <Text mono value={client} />
    </a>
  )
}

function nameOf(receiver: Receiver, withheld: readonly Withheld[]): ComponentChildren {
  const linkTo = (client: string) => (
    <span key={client}>
      <ClientLink client={client} />{' '}
      {withheld.some((each) => each.client === client && each.topic === receiver.topic) && (
        <Badge tone="warn">Withheld</Badge>
      )}
    </span>
  )
  switch (receiver.kind) {
    case 'clients': {
      const { clients, total } = receiver
      const unnamed = (total ?? 0) - clients.length
      return (
        <div class="topics-names">
          {clients.filter(Boolean).map(linkTo)}
          {clients.includes('') && <span>HTTP subscriber</span>}
          {unnamed > 0 && <span class="muted">and {formatCount(unnamed)} more</span>}
        </div>
      )
    }
    case 'session':
      return linkTo(receiver.client)
    case 'group':
      return (
        <a href={href(['topics', 'groups'])}>
          <Text mono value={receiver.group} />
        </a>
      )
    case 'connector':
      return (
        <a href={href(['connectors', receiver.connector])}>
          <Text mono value={receiver.connector} />
        </a>
      )
    case 'stream':
      return (
        <a href={href(['streams', receiver.stream])}>
          <Text mono value={receiver.stream} />
        </a>
      )
    case 'plugin':
      return <Text mono value={`${receiver.broker}: ${receiver.receiver}`} />
  }
}

function nodeOf(receiver: Receiver): ComponentChildren {
  if (!('node' in receiver)) return <span class="muted">Any</span>
  if (receiver.kind === 'session' && receiver.queuedMessages === null) return <span class="muted">Unknown</span>
  return receiver.node === null ? <Badge tone="warn">Offline</Badge> : <Text value={receiver.node} />
}

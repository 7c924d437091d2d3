import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { type Result, usePoll, useTenant } from '../../api/index.ts'
import { filterProblem, topicProblem } from '../../name-problems.ts'
import { href, setQuery, useRoute } from '../../router.ts'
import {
  Button,
  Card,
  type Column,
  Empty,
  Form,
  Loaded,
  Notice,
  Select,
  Table,
  Text,
  TextField,
} from '../../ui/index.ts'
import { Effect } from './common.tsx'

type Match = Result<'GET /tenants/{tenant}/users/{name}/access'>['matches'][number]

interface Question {
  user: string
  action: 'publish' | 'subscribe'
  topic: string
  client: string
}

const SUGGESTIONS_MAX = 20
const COLUMNS: Column<Match>[] = [
  {
    header: 'Role',
    cell: ({ role }) => (
      <a href={href(['users', 'roles'], { prefix: role })}>
        <Text value={role} />
      </a>
    ),
  },
  { header: 'ACL entry', cell: ({ rule }) => rule },
  { header: 'Effect', cell: ({ effect }) => <Effect effect={effect} /> },
  { header: 'Topic filter', cell: ({ pattern }) => <Text mono value={pattern} /> },
]

/**
 * A form that tests whether a user is allowed to publish or subscribe to a topic. Its inputs are kept in the page's
 * URL, so that the test can be shared as a link.
 */
export function AccessTester(): VNode {
  const { user = '', action, topic = '', client = '' } = useRoute().query
  const question: Question = { user, action: action === 'subscribe' ? action : 'publish', topic, client }
  return (
    <>
      <Card
        title="May this user publish or subscribe here?"
        description="Checks the stored user and its roles, as a connection would. Bans are not checked, and nothing is sent."
      >
        <QuestionForm asked={question} />
      </Card>
      {user !== '' && topic !== '' ? (
        <Answer {...question} />
      ) : (
        <Card>
          <Empty icon="key" title="Enter a user and a topic">
            The result shows the decision and every ACL entry that matches.
          </Empty>
        </Card>
      )}
    </>
  )
}

function QuestionForm({ asked }: { asked: Question }): VNode {
  const [edits, setEdits] = useState<Partial<Question>>({})
  const question = { ...asked, ...edits }
  const edit = (fields: Partial<Question>) => setEdits({ ...edits, ...fields })
  const query = { prefix: question.user.slice(0, 64) || undefined, limit: SUGGESTIONS_MAX }
  const users = usePoll(
    'GET /tenants/{tenant}/users',
    { params: { tenant: useTenant() }, query },
    { everyMs: null, keep: true },
  )
  const problem = (question.action === 'publish' ? topicProblem : filterProblem)(question.topic)
  const submit = () => {
    if (problem !== null) return
    setQuery({ ...question })
    setEdits({})
  }
  return (
    <Form
      onSubmit={submit}
      footer={
        <Button submit variant="primary">
          Test
        </Button>
      }
    >
      <div class="fields">
        <TextField
          label="User"
          required
          mono
          suggestions={users.data?.users.map(({ name }) => name) ?? []}
          value={question.user}
          onChange={(user) => edit({ user })}
        />
        <Select
          label="Action"
          value={question.action}
          onChange={(action) => edit({ action })}
          options={[
            ['publish', 'Publish'],
            ['subscribe', 'Subscribe'],
          ]}
        />
        <TextField
          label={question.action === 'publish' ? 'Topic' : 'Topic filter'}
          holds="name"
          required
          mono
          error={problem}
          value={question.topic}
          onChange={(topic) => edit({ topic })}
        />
        <TextField
          label="Client id"
          holds="name"
          mono
          placeholder="Optional"
          value={question.client}
          onChange={(client) => edit({ client })}
        />
      </div>
    </Form>
  )
}

function Answer({ user, action, topic, client }: Question): VNode {
  const input = { params: { tenant: useTenant(), name: user }, query: { action, topic, clientId: client || undefined } }
  const answer = usePoll('GET /tenants/{tenant}/users/{name}/access', input)
  if (answer.error?.status === 400 || answer.error?.status === 404) {
    return (
      <Notice tone="warn" title="Cannot test this.">
        <Text value={answer.error.message} max={1000} />
      </Notice>
    )
  }
  return (
    <Loaded resource={answer}>
      {({ allowed, reason, clientId, matches, notes = [] }) => (
        <>
          <Notice tone={allowed ? 'ok' : 'bad'} title={allowed ? 'Allowed.' : 'Denied.'}>
            <Text mono value={user} /> as client <Text mono value={clientId} /> may {!allowed && 'not '}
            {action} to <Text mono value={topic} />. <Text value={reason} max={1000} />
          </Notice>
          {notes.map((note) => (
            <Notice key={note} tone="warn">
              <Text value={note} max={1000} />
            </Notice>
          ))}
          {matches.length > 0 && (
            <Card
              flush
              title="Matching ACL entries"
              description="In the order of checking. The first one that matches a topic decides."
            >
              <Table
                label="Matching ACL entries"
                rows={matches}
                rowKey={(_, index) => index}
                columns={COLUMNS}
                empty={null}
              />
            </Card>
          )}
        </>
      )}
    </Loaded>
  )
}
